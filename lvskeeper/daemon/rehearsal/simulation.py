"""The routers of one part with a simulated clock, links and kernel. Packets take no time.

While all routers only repeat their adverts, the clock skips ahead. So every failure happens just
after an advert, which is the worst moment.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.machine.timers import LOWEST, master_down_time
from lvskeeper.core.vrrp.recording import Start
from lvskeeper.core.vrrp.states import Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import FAILED, HEALTHY, Status, TrackId, TrackKind
from lvskeeper.daemon.rehearsal.layout import Partition
from lvskeeper.daemon.rehearsal.network import Network
from lvskeeper.daemon.rehearsal.node import Member, Node, status_of
from lvskeeper.daemon.rehearsal.roles import role_status, role_tracks
from lvskeeper.daemon.rehearsal.watching import Watching
lazy from lvskeeper.core.vrrp.types import InstanceKey

ROUNDS: Final = 6
"""Master-down times after which routers that still change their states are unstable."""
_ROUNDING: Final = 1e-6

Happening = fx.HoldAddresses | fx.ReleaseAddresses | fx.StateChanged | fx.PriorityChanged
"""No ``type`` statement, because ``isinstance`` refuses such an alias."""


@final
class Entry(NamedTuple):
    """Something that an instance did, in seconds since the simulation was restored."""

    at: float
    what: Happening


@final
class Saved(NamedTuple):
    """The state of a simulation in which all nodes and links work."""

    now: float
    routers: dict[Node, Start]
    holds: frozenset[Member]
    primary: Node | None


@final
class Simulation:
    """All nodes of *part*, at first without power; a database has its primary on *first*."""

    def __init__(self, part: Partition, network: Network, first: Node | None = None) -> None:
        self.roles: Final = role_tracks(part)
        self.primary = first if self.roles else None
        """The node that has the primary of the database, if the addresses follow one."""
        self._network: Final = network
        self._members: Final[dict[Node, dict[InstanceKey, Member]]] = {}
        for member in part.members:
            self._members.setdefault(member.node, {})[member.config.spec.key] = member
        specs = [member.config.spec for member in part.members]
        longest = max(spec.interval for spec in specs)
        wait = max(master_down_time(3, LOWEST, longest, spec.down_timer_adverts) for spec in specs)
        self._timeout: Final = ROUNDS * (wait + 1) + max(
            spec.effective_preempt_delay for spec in specs
        )
        self._now = self._changed = self._began = 0.0
        self._packets: Final[deque[tuple[Member, int]]] = deque()
        self.routers: dict[Node, Router] = {}
        """The routers that run."""
        self.holds: set[Member] = set()
        """The instances whose addresses are installed."""
        self.down: Final[set[tuple[Node, str]]] = set()
        """Interfaces that pass no packets."""
        self._watching: Watching | None = None
        self.log: dict[Member, list[Entry]] = {}

    @property
    def elapsed(self) -> float:
        """Seconds since the simulation was restored."""
        return self._now - self._began

    def save(self) -> Saved:
        """Return the present state."""
        routers = {node: router.checkpoint(self._now) for node, router in self.routers.items()}
        return Saved(self._now, routers, frozenset(self.holds), self.primary)

    def restore(self, saved: Saved) -> None:
        """Return to a saved state, with an empty log."""
        self.routers = {node: Router.resume(start) for node, start in saved.routers.items()}
        self._now = self._began = saved.now
        self._changed = -inf
        self.holds = set(saved.holds)
        self.primary = saved.primary
        self.log = {}
        self.down.clear()
        self._watching = None

    # -- what happens to nodes

    def start(self, node: Node) -> None:
        """Start the router of *node*, with all its tracked objects healthy."""
        members = self._members[node].values()
        specs = [self._network.configs[member].spec for member in members]
        groups = {
            group.spec.name: group.spec
            for member in members
            if (group := node.groups.get(member.name))
        }
        statuses = {
            track.id: status_of(track, failed=False)
            for member in members
            for track in member.tracks
        }
        for track in self.roles.get(node, ()):
            statuses[track.id] = role_status(track, is_primary=node is self.primary)
        faults = {
            member.config.spec.key: [Fault(FaultKind.NO_PEER)]
            for member in members
            if member.config.no_peer_fault
        }
        router = self.routers[node] = Router(specs, groups.values(), statuses, faults)
        self._input(node, router.start(self._now))

    def stop(self, node: Node) -> None:
        """Stop the router of *node* gracefully."""
        self._input(node, self.routers.pop(node).stop(self._now))

    def kill(self, node: Node) -> None:
        """End the router of *node*; its addresses stay."""
        del self.routers[node]
        self._changed = self._now

    def remove_addresses(self, node: Node, *, resign: bool) -> None:
        """Remove the addresses of a dead router, after an advert of priority 0 if *resign*."""
        effects: list[fx.Effect] = []
        for key, member in self._members[node].items():
            if member in self.holds:
                if resign:
                    effects.append(fx.SendAdvert(key, 0))
                effects.append(fx.ReleaseAddresses(key))
        self._input(node, effects)

    def _set_down(self, node: Node, name: str, *, is_down: bool) -> None:
        if is_down:
            self.down.add((node, name))
        else:
            self.down.discard((node, name))

    def set_link(self, node: Node, name: str, *, up: bool) -> None:
        """Let the interface *name* lose its link, or get it back."""
        self._set_down(node, name, is_down=not up)
        router, fault = self.routers[node], Fault(FaultKind.INTERFACE_DOWN, name)
        for key, member in self._members[node].items():
            own = name == key.interface and member.config.track_primary
            if own or name in member.config.other_links.values():
                event = ev.Healed(fault) if up else ev.Faulted(fault)
                self._input(node, router.on(key, event, self._now))
        self.set_status(node, TrackId(TrackKind.INTERFACE, name), HEALTHY if up else FAILED)

    def set_silent(self, node: Node, name: str, *, silent: bool) -> None:
        """Let the interface *name* pass no packets although it has a link, or end that.

        The end includes the wait of ``watch_links`` after a repair.
        """
        self._set_down(node, name, is_down=silent)
        watching, self._watching, self._changed = self._watching, None, self._now
        for other, router in self.routers.items() if watching else ():
            self._input(other, router.on_all(ev.Compared(None), self._now))

    def watch_links(self, part: Partition) -> None:
        """Run ``watch_links`` from now on; let the time pass in which its tests end."""
        watching = self._watching = Watching(part, self.routers, self._now)
        interval = watching.timing.interval
        for _ in range(round(watching.timing.undecided / interval)):
            end = self._now + interval
            self._run(end, stops=False)
            self._now = end
            for node, (key, event) in watching.beat(self.down, end):
                self._input(node, self.routers[node].on(key, event, end))

    def give(self, node: Node, key: InstanceKey, event: ev.Event) -> None:
        """Let *event* happen to an instance of *node*."""
        self._input(node, self.routers[node].on(key, event, self._now))

    def set_status(self, node: Node, track: TrackId, status: Status) -> None:
        """Give a tracked object of *node* a new status."""
        self._input(node, self.routers[node].on_status(track, status, self._now))

    def watchers(self, node: Node, link: str | None) -> Iterator[tuple[float, Member, Member]]:
        """Yield the backups whose BFD sessions time out if *node* is silent on *link*, or on all.

        Each comes with the seconds until then, and with its master.
        """
        for key, master in self._members[node].items():
            theirs = master.config.spec.fast_failover
            if theirs and master in self.holds and link in {None, key.interface}:
                for backup in self._network.receivers[master]:
                    if own := backup.config.spec.fast_failover:
                        yield theirs.multiplier * max(own.interval, theirs.interval), backup, master

    def lose_master(self, backup: Member, master: Member) -> None:
        """Let the BFD session from *backup* to *master* time out."""
        lost = ev.MasterLost(self._network.configs[master].spec.source, self._now)
        router = self.routers[backup.node]
        self._input(backup.node, router.on(backup.config.spec.key, lost, self._now))

    # -- the clock

    def wait(self, seconds: float) -> None:
        """Let *seconds* pass."""
        end = self._now + max(seconds, 0.0)
        # Without a master, a replica counts the time in which it receives no advert.
        if self._run(end) and any(member.node in self.routers for member in self.holds):
            self._began -= end - self._now
        else:
            self._now = end

    def run_until_stable(self) -> bool:
        """Run until the routers only repeat their adverts; return False if they never do."""
        return self._run(self._now + self._timeout)

    def _run(self, end: float, *, stops: bool = True) -> bool:
        while not (stops and self._is_stable()):
            due = min(router.deadline() for router in self.routers.values())
            if due > end:
                return False
            self._now = max(self._now, due)
            for node, router in self.routers.items():
                if router.deadline() <= self._now:
                    self._apply(node, router.on_timer(self._now))
                    self._deliver()
        return True

    def _is_stable(self) -> bool:
        """Return whether an advert has restarted every timer since the last change."""
        for router in self.routers.values():
            for instance in router.instances.values():
                wait = (
                    instance.spec.interval
                    if instance.state is State.MASTER
                    else instance.master_down
                )
                renewed = instance.deadline() - wait > self._changed + _ROUNDING
                if not renewed or (instance.state is State.BACKUP and instance.preempt_at > -inf):
                    return False
        return True

    # -- effects

    def _input(self, node: Node, effects: Iterable[fx.Effect]) -> None:
        self._changed = self._now
        self._apply(node, effects)
        self._deliver()

    def _apply(self, node: Node, effects: Iterable[fx.Effect]) -> None:
        members, again = self._members[node], False
        for effect in effects:
            if isinstance(effect, fx.SendAdvert):
                self._packets.append((members[effect.key], effect.priority))
            elif isinstance(effect, fx.RecheckTimer):
                again = True
            elif isinstance(effect, Happening):
                member = members[effect.key]
                self._changed = self._now
                if self._watching is not None:
                    self._watching.on_effect(node, effect, self._now)
                self.log.setdefault(member, []).append(Entry(self.elapsed, effect))
                if isinstance(effect, fx.HoldAddresses):
                    self.holds.add(member)
                    again = True
                elif isinstance(effect, fx.ReleaseAddresses):
                    self.holds.discard(member)
        if again:
            self._apply(node, self.routers[node].on_timer(self._now))

    def _deliver(self) -> None:
        network, watching = self._network, self._watching
        while self._packets:
            sender, priority = self._packets.popleft()
            spec = network.configs[sender].spec
            down = () if watching and watching.vouches(sender.node, spec.key) else self.down
            if (sender.node, spec.key.interface) in down:
                continue
            for receiver in network.receivers[sender]:
                key, router = network.configs[receiver].spec.key, self.routers.get(receiver.node)
                if router is not None and (receiver.node, key.interface) not in down:
                    advert = network.advert(sender, priority)
                    if effects := router.on_advert(key, advert, spec.source, self._now):
                        self._apply(receiver.node, effects)
