"""Whether this director is well: the one answer that its condition and all its messages have."""

from collections.abc import Iterable, Sequence
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import Fault, FaultKind, State, fault_names
from lvskeeper.core.vrrp.wire.readiness import HANDED_OVER, IMPAIRED, IN_FAULT, STARTING

FULL: Final = "its conntrack table is full"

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
    """When it last compared the operators' orders with its peers; infinite if it needs none."""

    @property
    def problem(self) -> str:
        """Why it should not replace a master that works, however long that takes."""
        return FULL if self.conntrack_full else next(iter(self.problems), "")

    def lacking(self, recovered_at: float) -> tuple[str, ...]:
        """Return what it lacks of the master; orders may have been given during a fault."""
        has_orders = self.orders_at is not None and self.orders_at >= recovered_at
        lacks = {"connections": self.lacks_connections, "orders": not has_orders}
        return tuple(what for what, is_lacking in lacks.items() if is_lacking)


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
    def of(cls, members: Sequence[Instance], ignored: FaultKind | None = None) -> "Health":
        """Return the health of the unit with *members*, apart from an *ignored* impairment."""
        faults = (fault for member in members for fault in member.impairments)
        impaired = _own(fault for fault in faults if fault.kind is not ignored)
        # A group is also in FAULT if the kernel refuses the addresses of all members.
        stuck = all(
            member.state is State.FAULT
            and not any(fault.kind is FaultKind.UNUSABLE_LINK for fault in member.faults)
            for member in members
        )
        able = not stuck and not any(
            member.state is State.INIT
            or _own(member.blocking)
            or (member.state is State.FAULT and member.tracking.pending)
            for member in members
        )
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
        self._highest, self._since = 0, inf

    def of(self, instance: Instance, now: float) -> int:
        """Return the fall of *instance*; it counts for two master-down times."""
        priority = instance.tracking.priority.total
        is_over = instance.state is not State.MASTER or now - self._since > 2 * instance.master_down
        self._highest = priority if is_over else max(self._highest, priority)
        self._since = min(self._since, now) if priority < self._highest else inf
        return self._highest - priority


def problem_of(instance: Instance, wait: str, *, handed_over: bool) -> str:
    """Return why *instance* should not be master, as a clause without subject."""
    if instance.state is State.INIT or instance.tracking.waiting:
        return STARTING
    if names := fault_names(instance.blocking or instance.impairments):
        return f"{IN_FAULT if instance.blocking else IMPAIRED}: {', '.join(names)}"
    return HANDED_OVER if handed_over else wait and f"is not ready: {wait}"


def _own(faults: Iterable[Fault]) -> bool:
    return any(fault.kind not in _DERIVED for fault in faults)
