"""The rule for servers in doubt: they get no new clients while a better server can take them."""

from collections.abc import Collection, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.core.ipvs.types import DestKey


class Doubt(IntEnum):
    """Why a server that is up may not serve; the gravest reason comes first."""

    FAILS = 0
    """It fails probes at its own address."""
    NOT_AT_VIP = 1
    CERTIFICATE = 2
    UNTESTED = 3


class ProbeFailure(NamedTuple):
    """How a real server fails its probes, or why else it is in doubt."""

    since: float
    reason: str
    refuses: bool = False
    """Whether it refuses them, and is not silent."""
    is_lasting: bool = False
    """Whether it has refused them for longer than the retries of its checks take."""
    ports: frozenset[int] = frozenset()
    """The ports of the virtual server that it concerns; empty for all."""
    doubt: Doubt = Doubt.FAILS


UNTESTED: Final = ProbeFailure(0.0, "it waits for its first check", doubt=Doubt.UNTESTED)

type Refusing = Mapping[str, Mapping[DestKey, ProbeFailure]]
"""By virtual server: the real servers that are in doubt although they answer probes."""


class Scheduling(NamedTuple):
    """How the kernel chooses a server."""

    scheduler: str
    persistent: bool = False
    full: Collection[DestKey] = frozenset()
    """The servers that the kernel may soon pass over, because of their connections."""


def joined(known: ProbeFailure | None, new: ProbeFailure, port: int) -> ProbeFailure:
    """Return the suspicion of a server that fails at *port* too; 0 stands for all ports."""
    if known is not None and (not known.ports or port in known.ports):
        return known
    if not port:
        return new
    reason = f"port {port}: {new.reason}"
    if known is None:
        return new._replace(reason=reason, ports=frozenset({port}))
    return known._replace(reason=f"{known.reason}; {reason}", ports=known.ports | {port})


def suspects_in(
    serving: Serving[DestKey],
    unresponsive: Mapping[DestKey, ProbeFailure],
    scheduling: Scheduling,
    port: int = 0,
) -> frozenset[DestKey]:
    """Return the *unresponsive* servers that get weight 0 at *port*; with 0, at all ports.

    A server keeps its weight unless one with a lighter doubt, or none, can take its clients.
    """
    weights = {share.key: share.weight for share in serving.servers if share.live and share.weight}
    doubts = {
        key: suspicion.doubt
        for key, suspicion in unresponsive.items()
        if key in weights and (not suspicion.ports or port in suspicion.ports)
    }
    for lightest in sorted(set(doubts.values()), reverse=True):
        failing = frozenset(key for key, doubt in doubts.items() if doubt <= lightest)
        if found := _dispensable(failing, weights, scheduling):
            return found
    return frozenset()


def _dispensable(
    failing: frozenset[DestKey], weights: Mapping[DestKey, int], scheduling: Scheduling
) -> frozenset[DestKey]:
    """Return the *failing* servers whose weight 0 harms no client of the others."""
    others = weights.keys() - failing
    if not others.difference(scheduling.full):
        return frozenset()
    if len(others) == 1 or scheduling.persistent:
        return failing  # the clients of the other servers cannot change their server
    if scheduling.scheduler == "dh":
        return frozenset()  # weight 0 needs another scheduler, which may move all clients
    if scheduling.scheduler == "sh":
        # The kernel deals out as many buckets in a row as a server's weight, and at least one.
        return frozenset(key for key in failing if weights[key] == 1)
    return failing


def without_suspects(
    serving: Serving[DestKey],
    unresponsive: Mapping[DestKey, ProbeFailure],
    scheduling: Scheduling,
    port: int = 0,
) -> Serving[DestKey]:
    """Return *serving* with weight 0 for its suspects, which keep their connections.

    Persistent clients ignore the weight, so there a lasting refusal takes a suspect off the table.
    """
    suspects = suspects_in(serving, unresponsive, scheduling, port)
    shares = (
        Share(share.key, not (scheduling.persistent and unresponsive[share.key].is_lasting), 0)
        if share.key in suspects
        else share
        for share in serving.servers
    )
    return Serving(tuple(shares), serving.sorry)


def all_refuse(serving: Serving[DestKey], unresponsive: Mapping[DestKey, ProbeFailure]) -> bool:
    """Return whether each server with a weight refuses the clients of all ports."""
    suspicions = [unresponsive.get(share.key) for share in serving.servers if share.weight]
    return all(
        suspicion is not None and suspicion.refuses and not suspicion.ports
        for suspicion in suspicions
    )


def is_nearly_full(active: int, inactive: int, *, upper: int, lower: int, max_active: int) -> bool:
    """Return whether a server should not be counted on for the clients of another one.

    The kernel passes over a server from *upper* connections on, until they fall below *lower*, or
    without that below three quarters of *upper*. It does not show that state. The scheduler ``ovf``
    passes over a server above *max_active*. 0 means no limit.
    """
    if max_active and 4 * active >= 3 * max_active:
        return True
    return upper > 0 and active + inactive >= min(lower or upper, 3 * upper / 4)
