"""One router of the simulator: the real pure core, with a kernel of a few lines."""

from collections import deque
from dataclasses import dataclass, field
from math import inf

from sim.bfd import Bfd

from lvskeeper.core.vrrp.announce import Planner
from lvskeeper.core.vrrp.claims import Claims
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.recording import Tape
from lvskeeper.core.vrrp.spec import GroupSpec, InstanceSpec
from lvskeeper.core.vrrp.states import Fault, FaultKind, State
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import Address

REFUSED = Fault(FaultKind.REFUSED, "all")
PARTLY_REFUSED = Fault(FaultKind.PARTLY_REFUSED, "a route")


@dataclass(eq=False)
class Node:
    """One router with its kernel: sockets that buffer, links, and the addresses that it holds."""

    name: str
    specs: tuple[InstanceSpec, ...]
    groups: tuple[GroupSpec, ...]
    router: Router = field(init=False)
    planner: Planner = field(init=False)
    claims: Claims = field(init=False)
    inbox: deque[tuple[InstanceKey, Advert, Address]] = field(default_factory=deque)
    claimed: deque[tuple[InstanceKey, str]] = field(default_factory=deque)
    """Addresses that others announced, and who."""
    sent: dict[InstanceKey, float] = field(default_factory=dict)
    """When each instance sent its last advert."""
    holds: set[InstanceKey] = field(default_factory=set)
    on: bool = False
    frozen: bool = False
    deaf: bool = False
    """Frozen with the whole machine: the sockets buffer nothing."""
    refuses: set[InstanceKey] = field(default_factory=set)
    """Instances whose addresses the kernel does not take."""
    lacks: set[InstanceKey] = field(default_factory=set)
    """Instances of whose addresses and routes the kernel takes a part only."""
    bfd: Bfd | None = None
    down: set[str] = field(default_factory=set)
    """Interfaces without a link."""
    emitted: list[tuple[float, fx.Effect]] = field(default_factory=list)
    tape: Tape | None = None
    """The flight recorder, which a boot goes on with."""

    def boot(self) -> None:
        faults = {spec.key: [link_fault(spec.key)] for spec in self.specs if self.is_cut(spec.key)}
        self.router = Router(self.specs, self.groups, faults=faults)
        if self.tape is not None:
            self.tape.cut()
            self.router.tape = self.tape
        self.planner = Planner()
        self.claims = Claims()
        self.inbox.clear()
        self.claimed.clear()
        self.holds.clear()
        self.bfd = None
        self.on = True
        self.frozen = self.deaf = False

    def is_cut(self, key: InstanceKey) -> bool:
        return key.interface in self.down

    @property
    def awake(self) -> bool:
        return self.on and not self.frozen

    @property
    def able(self) -> bool:
        """Whether the node could hold addresses."""
        states = [instance.state for instance in self.router.instances.values()] if self.on else []
        some = not self.refuses or not self.refuses.issuperset(spec.key for spec in self.specs)
        return self.on and some and State.FAULT not in states

    @property
    def impaired(self) -> bool:
        """Whether the node should hold addresses only while no healthy one can."""
        return bool(self.refuses or self.lacks)

    def deadline(self) -> float:
        if not self.awake:
            return inf
        first = min(self.router.deadline(), self.planner.deadline(), self.claims.deadline())
        return min(first, self.bfd.sessions.wake_at()) if self.bfd else first

    def news(self) -> tuple[InstanceKey, ev.Event] | None:
        """Return one thing that the kernel knows better than the router, if there is one."""
        for key, instance in self.router.instances.items():
            known = {link_fault(key), REFUSED, PARTLY_REFUSED} & instance.faults
            link = {link_fault(key)} if self.is_cut(key) else set()
            refused = self.refusals(key)
            if healed := known - link - refused:
                return key, ev.Healed(healed.pop())
            if faults := link - known:
                return key, ev.Faulted(faults.pop())
            if instance.state is State.MASTER and (faults := refused - known):
                return key, ev.Faulted(faults.pop())
            if instance.state is State.MASTER and key not in self.holds:
                return key, ev.AddressesLost()
        return None

    def refusals(self, key: InstanceKey) -> set[Fault]:
        """Return what the kernel answers when the instance *key* installs its addresses."""
        if key in self.refuses:
            return {REFUSED}
        return {PARTLY_REFUSED} if key in self.lacks else set()


def link_fault(key: InstanceKey) -> Fault:
    return Fault(FaultKind.INTERFACE_DOWN, key.interface)
