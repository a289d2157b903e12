"""Whether this director is well: the one answer that its condition and all its messages have."""

from collections.abc import Iterable, Sequence
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import Fault, FaultKind, State, fault_names

FULL: Final = "its conntrack table is full"
HANDED_OVER: Final = "is handed over itself; run `lvskeeper handover --cancel` there"

_DERIVED: Final = frozenset({
    FaultKind.SILENT_LINK, FaultKind.UNUSABLE_LINK, FaultKind.NO_IP, FaultKind.HANDOVER,
    FaultKind.GROUP, FaultKind.GROUP_IMPAIRED,
})  # fmt: skip
"""Faults that follow from the order, or repeat the fault of another member."""


@final
class Facts(NamedTuple):
    """What the machine and the IPVS process say of this director."""

    conntrack_full: bool = False
    problems: tuple[str, ...] = ()
    """Further reasons not to replace a master that works, as clauses such as :data:`FULL`."""
    lacks_connections: bool = False
    orders_at: float | None = inf
    """When it last compared the operators' orders with its peers.

    ``None`` if it has not yet. Infinite if it needs none: then no fault makes them too old.
    """

    @property
    def problem(self) -> str:
        """Why it should not replace a master that works, however long that takes."""
        if self.conntrack_full:
            return FULL
        return self.problems[0] if self.problems else ""

    def lacking(self, recovered_at: float) -> tuple[str, ...]:
        """Return what it lacks of the master; orders may have been given during a fault."""
        lacking = []
        if self.lacks_connections:
            lacking.append("connections")
        if self.orders_at is None or self.orders_at < recovered_at:
            lacking.append("orders")
        return tuple(lacking)


@final
class Health(NamedTuple):
    """The state of a unit, apart from its links, waits and orders."""

    able: bool
    impaired: bool
    starting: bool
    lowered: int
    failures: tuple[str, ...]
    """The tracked objects that lower its priority."""

    @classmethod
    def of(cls, members: Sequence[Instance], ignored: FaultKind | None = None) -> Health:
        """Return the health of the unit with *members*, apart from an *ignored* impairment."""
        faults = (fault for member in members for fault in member.impairments)
        impaired = _has_own(fault for fault in faults if fault.kind is not ignored)
        # A group is also in FAULT if the kernel refuses the addresses of all members.
        is_stuck = all(map(_is_stuck, members))
        able = not is_stuck and not any(map(_is_unable, members))
        losses = {term.id: term.value for member in members for term in member.tracking.losses}
        starting = any(member.tracking.waiting for member in members)
        names = tuple(dict.fromkeys(map(str, losses)))
        return cls(able, impaired, starting, sum(losses.values()), names)


@final
class Fall:
    """How far a master's priority has just fallen, also by a reload or by a number in a file.

    That is no failure that lasts, but it means that a peer should take over now.
    """

    def __init__(self) -> None:
        self._highest = 0
        self._fell_at: float | None = None

    def of(self, instance: Instance, now: float) -> int:
        """Return the fall of *instance*; it counts for two master-down times."""
        priority = instance.tracking.priority.total
        has_fallen = instance.state is State.MASTER and priority < self._highest
        is_over = self._fell_at is not None and now - self._fell_at > 2 * instance.master_down
        if is_over or not has_fallen:
            self._highest = priority
            self._fell_at = None
        elif self._fell_at is None:
            self._fell_at = now
        return self._highest - priority


def problem_of(instance: Instance, wait: str, *, handed_over: bool) -> str:
    """Return why *instance* should not be master, as a clause without subject."""
    if instance.state is State.INIT or instance.tracking.waiting:
        return "is still starting"
    if names := fault_names(instance.blocking or instance.impairments):
        verdict = "is in FAULT" if instance.blocking else "is impaired"
        return f"{verdict}: {', '.join(names)}"
    if handed_over:
        return HANDED_OVER
    return f"is not ready: {wait}" if wait else ""


def _is_stuck(member: Instance) -> bool:
    """Return whether *member* is in FAULT, and not for a link that the order has found unusable."""
    if member.state is not State.FAULT:
        return False
    return not any(fault.kind is FaultKind.UNUSABLE_LINK for fault in member.faults)


def _is_unable(member: Instance) -> bool:
    """Return whether *member* alone keeps its unit from serving."""
    awaits_results = member.state is State.FAULT and bool(member.tracking.pending)
    return member.state is State.INIT or _has_own(member.blocking) or awaits_results


def _has_own(faults: Iterable[Fault]) -> bool:
    return any(fault.kind not in _DERIVED for fault in faults)
