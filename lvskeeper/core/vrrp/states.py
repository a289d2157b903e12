"""Names of the VRRP state machine: states, faults, causes, occasions."""

from collections.abc import Iterable
from enum import Enum
from typing import Final, final

from msgspec import Struct


class IllegalTransitionError(RuntimeError):
    """The state does not allow this input: a bug in the caller. Nothing was changed."""


@final
class State(Enum):
    """State of an instance or of a sync group; the values are keepalived's names."""

    INIT = "INIT"
    """Not started, stopped, or waiting for the first result of a script."""
    BACKUP = "BACKUP"
    MASTER = "MASTER"
    FAULT = "FAULT"
    """The instance cannot work because something is missing; :class:`Fault` names it."""

    __hash__ = object.__hash__
    """Members are singletons. The hash of an Enum is slow Python code, and the tables use it often.
    """


@final
class FaultKind(Enum):
    """Why an instance is in FAULT, or impaired (:data:`IMPAIRMENTS`)."""

    INTERFACE_DOWN = "interface down"
    INTERFACE_MISSING = "interface missing"
    BASE_INTERFACE_DOWN = "base interface down"
    NO_SOURCE = "no source address"
    DUPLICATE_VRID = "duplicate VRID"
    NO_PEER = "no unicast peer"
    NO_SOCKET = "no socket for adverts"
    NO_IPV6 = "no IPv6 on interface"
    REFUSED = "refused by the kernel"
    """The kernel accepts none of the addresses."""
    PARTLY_REFUSED = "partly refused by the kernel"
    """The kernel accepts some of the addresses, but not everything."""
    CONFIGURATION = "configuration"
    TRACKED_INTERFACE = "tracked interface down"
    SCRIPT = "script failed"
    CHECK = "check failed"
    NOT_PRIMARY = "not the primary"
    """No failure: a check or a script with ``primary_only`` gets the answer of a replica."""
    FILE = "tracked file"
    PROCESS = "too few or too many processes"
    BFD = "BFD session down"
    REVERSED = "success counts as a failure, by `reverse`"
    RESOURCE = "resource does not start"
    SERVICE = "a peer serves more virtual servers"
    GROUP = "member of sync group in fault"
    GROUP_IMPAIRED = "member of sync group impaired"
    DIRECTOR = "the IPVS process does not answer"
    MAINTENANCE = "maintenance"
    MUTE = "adverts cannot be sent"
    """Set only once another master advertises: it took over because this router's adverts failed.
    """
    SILENT_LINK = "silent link"
    """It fails its test, and a healthy peer passes."""
    HANDOVER = "handed over"
    """No fault: a master offers its role at an operator's order."""
    UNUSABLE_LINK = "silent link beside an impaired peer"
    NO_IP = "no answer over IP"
    """Its adverts do not arrive, and a peer has better evidence that it can serve."""

    @classmethod
    def _missing_(cls, value: object) -> FaultKind | None:
        """Read the words that recordings of earlier versions have."""
        return cls.DIRECTOR if value == "director does not answer" else None


IMPAIRMENTS: Final = frozenset({
    FaultKind.PARTLY_REFUSED, FaultKind.NO_IPV6, FaultKind.DIRECTOR, FaultKind.GROUP_IMPAIRED,
    FaultKind.MUTE, FaultKind.SILENT_LINK, FaultKind.HANDOVER, FaultKind.NO_IP, FaultKind.RESOURCE,
})  # fmt: skip
"""Faults that all routers may have at once, for example because of the same configuration.

They do not cause FAULT. The instance is impaired: it leaves the addresses to a healthy router, but
serves as well as it can while there is none.
"""


@final
class Fault(Struct, frozen=True):
    """One reason for FAULT or for an impairment."""

    kind: FaultKind
    name: str = ""
    """The interface, script, ...; empty if the instance has only one of this kind."""

    def __str__(self) -> str:
        return f"{self.kind.value} ({self.name})" if self.name else self.kind.value


HANDOVER: Final = Fault(FaultKind.HANDOVER)
MUTE: Final = Fault(FaultKind.MUTE)


def fault_names(faults: Iterable[Fault]) -> tuple[str, ...]:
    """Return *faults* as text, without a handover: that is an order, and no fault."""
    return tuple(sorted(str(fault) for fault in faults if fault != HANDOVER))


@final
class Cause(Enum):
    """Why a state changed."""

    START = "start"
    STOP = "stop"
    SILENCE = "no advert within the master-down time"
    PREEMPTION = "preempted a master that ranks lower"
    NO_BFD = "no BFD packet from the master"
    PRIORITY_ZERO = "the master resigned"
    HIGHER_PRIORITY = "a higher priority was heard"
    HIGHER_ADDRESS = "an equal priority from a higher address was heard"
    FALSE_ALARM = "the master that BFD found dead is alive"
    FAULT = "fault"
    HEALED = "all faults healed"
    GROUP = "sync group"
    HANDOVER = "handed over"
    STALLED = "the router process was stalled for too long"
    RESUMED = "the machine was suspended"

    @classmethod
    def _missing_(cls, value: object) -> Cause | None:
        """Read the words that recordings of earlier versions have."""
        return cls.STALLED if value == "our own process stood still for too long" else None


MASTER_DOWN: Final = frozenset({Cause.SILENCE, Cause.PREEMPTION})
"""The master-down timer has expired: no advert came, or the backup has discarded them."""


@final
class Occasion(Enum):
    """Why addresses are announced."""

    MASTER = "became master"
    SUCCESSION = "replaced a master that may still have the addresses"
    LOWER_PRIORITY = "another router claimed the addresses"
    CONTENTION = "another master does not yield"
    STALL = "stood still for more than an advert interval"
    LINK = "link came back"
    MAC = "MAC address changed"
    RESTORED = "addresses were put back"
