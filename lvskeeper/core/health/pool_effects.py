"""The effects that a pool returns: changes of its servers, its quorum and its backup servers."""

from collections.abc import Hashable
from typing import assert_never, final

import msgspec

from lvskeeper.core.health.checker import (
    CheckBroken,
    CheckDown,
    CheckEffect,
    CheckFailed,
    CheckHeld,
    CheckUp,
)
from lvskeeper.core.health.spec import CheckSpec, ProbeResult


@final
class ServerUp[K: Hashable](msgspec.Struct, frozen=True):
    """A real server may serve from now on; without a *result*, a reload has dropped its check."""

    key: K
    check: CheckSpec | None = None
    result: ProbeResult | None = None


@final
class ServerDown[K: Hashable](msgspec.Struct, frozen=True):
    """A real server must stop serving; *result* is the reason, *attempts* the number of probes."""

    key: K
    check: CheckSpec
    result: ProbeResult
    attempts: int


@final
class ProbeFailed[K: Hashable](msgspec.Struct, frozen=True):
    """A failure that does not decide yet: number *attempt* of the *attempts* that are needed."""

    key: K
    check: CheckSpec
    result: ProbeResult
    attempt: int
    attempts: int


@final
class ProbeBroken[K: Hashable](msgspec.Struct, frozen=True):
    """The director could not probe, so nothing is known about the server."""

    key: K
    check: CheckSpec
    result: ProbeResult


@final
class ServerHeld[K: Hashable](msgspec.Struct, frozen=True):
    """A server would be up, but it flaps: its check must succeed for *seconds* more."""

    key: K
    check: CheckSpec
    seconds: float


@final
class CheckUnknown[K: Hashable](msgspec.Struct, frozen=True):
    """A check had no result for *seconds*; its server stays as it is."""

    key: K
    check: CheckSpec
    seconds: float


@final
class WeightChanged[K: Hashable](msgspec.Struct, frozen=True):
    """A check has given its server another weight."""

    key: K
    check: CheckSpec
    before: int
    weight: int


@final
class WaitEnded[K: Hashable](msgspec.Struct, frozen=True):
    """A new server has the first results of its checks."""

    key: K


@final
class QuorumGained(msgspec.Struct, frozen=True):
    """The live *weight* has reached the *needed* one."""

    weight: int
    needed: int
    sorry: bool = True
    """Whether the sorry server, if there is one, stops serving because of this."""


@final
class QuorumLost(msgspec.Struct, frozen=True):
    """The live *weight* is 0 or below *needed*."""

    weight: int
    needed: int
    sorry: bool = True
    """Whether the sorry server takes over, if there is one, and not the backup servers."""


@final
class QuorumPresent(msgspec.Struct, frozen=True):
    """The pool starts with its quorum: its servers count as up until a check fails.

    This is not a transition, but it is reported like one, as in keepalived.
    """

    weight: int
    needed: int


@final
class QuorumMissing(msgspec.Struct, frozen=True):
    """The pool starts below the *needed* weight, so the sorry server serves from the start.

    This is not a transition, but with a sorry server it is reported like one, as in keepalived.
    """

    weight: int
    needed: int
    known: bool = False
    """Whether an earlier IPVS process had already recorded this state."""


@final
class BackupsServe(msgspec.Struct, frozen=True):
    """Backup servers replace the others: *down* of *servers* are down, or the quorum is lost."""

    down: int
    servers: int


@final
class BackupsRest(msgspec.Struct, frozen=True):
    """The other servers serve again, or no backup server is up (then *up* is false)."""

    up: bool


type PoolEffect[K: Hashable] = (
    ServerUp[K]
    | ServerDown[K]
    | ProbeFailed[K]
    | ProbeBroken[K]
    | ServerHeld[K]
    | CheckUnknown[K]
    | WeightChanged[K]
    | WaitEnded[K]
    | QuorumGained
    | QuorumLost
    | QuorumPresent
    | QuorumMissing
    | BackupsServe
    | BackupsRest
)


def server_effect[K: Hashable](key: K, spec: CheckSpec, effect: CheckEffect) -> PoolEffect[K]:
    """Return the effect on the server for an effect of its check."""
    match effect:
        case CheckFailed(result=result, attempt=attempt, attempts=attempts):
            return ProbeFailed(key, spec, result, attempt, attempts)
        case CheckBroken(result=result):
            return ProbeBroken(key, spec, result)
        case CheckHeld(seconds=seconds):
            return ServerHeld(key, spec, seconds)
        case CheckUp(result=result):
            return ServerUp(key, spec, result)
        case CheckDown(result=result, attempts=attempts):
            return ServerDown(key, spec, result, attempts)
        case _:
            assert_never(effect)
