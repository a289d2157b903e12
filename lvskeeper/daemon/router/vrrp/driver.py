"""The shell around the state machines and the election: packets in, effects out, and one timer.

Everything here is synchronous and quick. Each turn of the event loop begins with the urgent work:
the sockets, the state machines and their adverts. Announcements follow in small portions.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from math import inf
from typing import Final, final

from lvskeeper.core.election import effects as out
from lvskeeper.core.election.election import Election
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance_state import last_advert_priority, offer_time
from lvskeeper.core.vrrp.machine.router import Apply, Effects, Faults
from lvskeeper.core.vrrp.states import MUTE, Cause, Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.core.vrrp.wire import peer_message
from lvskeeper.core.vrrp.wire.packet import NO_VRID
from lvskeeper.core.vrrp.wire.validate import Accepted, Received, Reject, RejectKind
from lvskeeper.daemon.router.vrrp.advert_filter import AdvertFilter
from lvskeeper.daemon.router.vrrp.advert_sender import AdvertSender
from lvskeeper.daemon.router.vrrp.advert_sockets import AdvertSockets
from lvskeeper.daemon.router.vrrp.announcer import Announcer
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.daemon.router.vrrp.instances import Instances
from lvskeeper.daemon.router.vrrp.listener import LinkHeartbeats, Listener
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.vrrp_socket import Receiver
from lvskeeper.kernel.system.older_kernels import time_since_boot
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import RouterResumed
from lvskeeper.observe.problem import Problem
from lvskeeper.units import Address

MAX_TICK_INTERVAL: Final = 1.0
"""Seconds. Longest time between two checks of how late the event loop is."""
EARLY_TICK: Final = 0.9
"""The share of its interval by which a tick may be early, to use the wake-up of an advert."""
REFUSALS: Final = frozenset({FaultKind.REFUSED, FaultKind.PARTLY_REFUSED})
"""Faults caused by a refusal of the kernel; an instance has at most one of them."""
MIN_SUSPENSION: Final = 0.5
"""Seconds. Shorter suspensions of the machine are ignored."""
SUCCESSOR_TIMEOUT: Final = 10.0
"""Seconds that a stop waits for the next master at most, however long the advert interval is."""
_YIELDED: Final = frozenset({Cause.HIGHER_PRIORITY, Cause.HIGHER_ADDRESS})


def suspended_time() -> float:
    """Return how long this machine has been suspended since its boot, in seconds."""
    return time_since_boot() - time.monotonic()


@final
class VrrpDriver:
    """Gives the state machines their inputs, and passes their effects to the listeners."""

    def __init__(
        self,
        instances: Instances,
        election: Election,
        sockets: AdvertSockets,
        announcer: Announcer,
        emit: Callable[[Event], None],
        *,
        is_near: Callable[[Address], bool],
    ) -> None:
        """*is_near* says whether an address is in a network of this machine."""
        self._loop: Final = asyncio.get_running_loop()
        self._instances: Final = instances
        self._election: Final = election
        self._mute: Final = election.mute
        self._sockets: Final = sockets
        self._announcer: Final = announcer
        self._emit: Final = emit
        self._sender: Final = AdvertSender(instances, sockets, election, emit)
        self._filter: Final = AdvertFilter(instances, election, is_near, emit)
        self._listeners: Sequence[Listener] = ()
        self._heartbeats: LinkHeartbeats | None = None
        self._core = instances.core
        self._running = False
        self._resigned: dict[InstanceKey, asyncio.Future[int]] = {}
        """Masters that have resigned before a stop, and wait for the priority of a successor."""
        self._suspended_time = suspended_time()
        self._now = self._loop.time()
        self._tick_interval = MAX_TICK_INTERVAL
        self._tick_due = self._now + MAX_TICK_INTERVAL
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = inf

    def set_listeners(self, listeners: Sequence[Listener]) -> None:
        """Pass all effects to *listeners*, in their order."""
        self._listeners = listeners

    def set_heartbeats(self, heartbeats: LinkHeartbeats | None) -> None:
        """Show each advert to *heartbeats*."""
        self._heartbeats = heartbeats

    def problems(self, now: float) -> Iterator[Problem]:
        """Yield what is wrong with the packets that arrive, and why adverts cannot be sent."""
        yield from self._filter.problems(now)
        yield from self._sender.problems()

    # -- start, reload and stop

    def begin(
        self,
        spec: RouterSpec,
        configs: Collection[InstanceConfig],
        statuses: Mapping[TrackId, Status],
        faults: Faults,
    ) -> None:
        """Create the state machines; *configs* are the instances of *spec* with their sources."""
        self._instances.create(configs, [group.spec for group in spec.groups], statuses, faults)
        self._core = self._instances.core
        self._follow_machines()
        self._follow_configs(spec)

    def start(self) -> None:
        """Start all instances."""
        with self.turn() as now:
            self._running = True
            self._apply(self._core.start(now), now)

    def retire(self, keys: Collection[InstanceKey]) -> None:
        """Stop the instances *keys* cleanly, and remove them."""
        with self.turn() as now:
            machines = self._core.instances
            staying = [machine.spec for key, machine in machines.items() if key not in keys]
            groups = [group.spec for group in self._core.groups.values()]
            effects = self._core.reload(staying, groups, now)
            self._follow_machines()
            self._apply(effects, now)
            self._instances.remove(keys)

    def reload(
        self,
        spec: RouterSpec,
        configs: Collection[InstanceConfig],
        statuses: Mapping[TrackId, Status],
        faults: Faults,
        served: set[Address],
    ) -> None:
        """Apply a configuration as :meth:`begin` does, after :meth:`retire`.

        *served* are the addresses that masters had until then.
        """
        with self.turn() as now:
            successors = {
                config.spec.key
                for config in configs
                if config.addresses and served.issuperset(held.address for held in config.addresses)
            }
            self._instances.configure(configs)
            self._follow_configs(spec)
            specs, groups = [config.spec for config in configs], [g.spec for g in spec.groups]
            effects = self._core.reload(specs, groups, now, faults, successors, statuses=statuses)
            self._follow_machines()
            self._apply(effects, now)

    def _follow_machines(self) -> None:
        """Let the election know the present instances."""
        excluded = {
            key: {held.address for held in runtime.config.addresses}.difference(
                runtime.config.spec.addresses
            )
            for key, runtime in self._instances.runtimes.items()
        }
        self._election.follow(self._core, excluded)

    def _follow_configs(self, spec: RouterSpec) -> None:
        """Adapt the sockets and the tick to the present instances."""
        self._filter.configure(logs_unknown_vrids=spec.unknown_vrids)
        self._sender.follow()
        self._sockets.replace(self._instances.runtimes.values(), self._on_readable)
        self._announcer.prepare()
        shortest = min((config.spec.interval for config in spec.instances), default=inf)
        self._tick_interval = min(shortest / 2, MAX_TICK_INTERVAL)
        self._tick_due = min(self._tick_due, self._now + self._tick_interval)
        self._set_timer()

    async def resign_early(self, keys: Iterable[InstanceKey]) -> None:
        """Resign for the masters *keys*, and wait for their successors; :meth:`stop` must follow.

        Until then they keep their addresses and their state, so no script runs for BACKUP.
        """
        longest = 0.0
        for key in keys:
            self._send(key, 0)
            self._announcer.stop(key)
            self._resigned[key] = self._loop.create_future()
            spec = self._core.instances[key].spec
            longest = max(longest, offer_time(spec.version, spec.interval))
        if self._resigned:
            with self.turn():
                self._election.stop(self._resigned)
            await asyncio.wait(self._resigned.values(), timeout=min(longest, SUCCESSOR_TIMEOUT))

    def _awaits_successor(self, key: InstanceKey, priority: int) -> bool:
        """Return whether *key* has resigned early; an advert with *priority* has arrived."""
        waiting = self._resigned.get(key)
        if waiting is not None and priority and not waiting.done():
            waiting.set_result(priority)
        return waiting is not None

    def stop(self) -> None:
        """Stop all instances, and close."""
        now = self.begin_turn()
        if self._running:
            self._apply(self._core.stop(now), now)
        resigned, self._resigned = self._resigned, {}
        for key, replaced in resigned.items():
            if replaced.done():
                # This kernel may have answered the successor's announcements, which misleads
                # switches about a virtual MAC. A last advert makes the successor repeat them.
                self._send(key, last_advert_priority(replaced.result()), is_last=True)
        self.execute(self._election.review(now), now)
        self._running = False
        self.close()

    def close(self) -> None:
        """Close all sockets, and stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._sockets.close()
        self._announcer.close()

    # -- turns of the loop

    @property
    def now(self) -> float:
        """The time of the present turn."""
        return self._now

    @contextmanager
    def turn(self) -> Iterator[float]:
        """Yield the time for inputs of the state machines; afterwards, set their timer."""
        now = self.begin_turn()
        yield now
        self._end_turn(now)

    def begin_turn(self) -> float:
        """Begin a turn: handle suspensions and delays of the event loop, and return the time."""
        now = self._now = max(self._now, self._loop.time())
        before, self._suspended_time = self._suspended_time, suspended_time()
        if self._suspended_time - before > MIN_SUSPENSION and self._running:
            self._emit(RouterResumed(f"{self._suspended_time - before:.1f} s"))
            self._apply(self._core.on_all(ev.Resumed(), now), now)
        late = now - self._tick_due
        if late >= 0:
            self._tick_due = now + self._tick_interval
            if late > self._tick_interval and self._running:
                self._apply(self._core.on_all(ev.LoopStalled(late), now), now)
            for listener in self._listeners:
                listener.on_tick(now)
        return now

    def _end_turn(self, now: float) -> None:
        """End a turn: send the announcements that are due, and set the timer."""
        if self._core.wake_at() > now and self._announcer.deadline() <= now:
            self._announcer.send_due(now)
        self._set_timer()

    def _set_timer(self) -> None:
        """Set the timer; a timer that is set too early is kept, and set again when it fires."""
        due = min(
            self._core.wake_at(), self._announcer.deadline(), self._election.wake_at, self._tick_due
        )
        if self._timer is not None:
            if due >= self._timer_due:
                return
            self._timer.cancel()
        self._timer_due = due
        self._timer = self._loop.call_at(due, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        # The loop may call this slightly before the time that was set.
        self._now = max(self._now, min(self._timer_due, self._loop.time() + 0.001))
        if self._tick_due - self._now < EARLY_TICK * self._tick_interval:
            self._tick_due = min(self._tick_due, self._now)
        with self.turn() as now:
            # What the timers change is reviewed in the next turn, after the announcements.
            reviews = self._election.wake_at <= now
            self._apply(self._core.on_timer(now), now)
            if reviews:
                self.execute(self._election.on_timer(now), now)

    # -- inputs from the features

    def event(self, key: InstanceKey, event: ev.Event, now: float) -> None:
        """Apply *event* to an instance, within a turn."""
        self._apply(self._core.on(key, event, now), now)

    def event_for_all(self, event: ev.Event) -> None:
        """Apply *event* to every instance."""
        with self.turn() as now:
            self._apply(self._core.on_all(event, now), now)

    def on_status(self, track: TrackId, status: Status) -> None:
        """Handle a new status of a tracked object."""
        with self.turn() as now:
            self.on_statuses({track: status}, now)

    def on_statuses(self, statuses: Mapping[TrackId, Status], now: float) -> None:
        """Handle the statuses of tracked objects, within a turn."""
        for track, status in statuses.items():
            self._apply(self._core.on_status(track, status, now), now)
        self._election.on_tracking()

    def on_refusal(self, key: InstanceKey, fault: Fault | None, now: float) -> None:
        """Replace the fault of an instance whose addresses the kernel refused before."""
        outdated = {
            earlier
            for earlier in self._core.instances[key].faults
            if earlier.kind in REFUSALS and earlier != fault
        }
        if fault is not None:
            self.event(key, ev.Faulted(fault), now)
        for earlier in outdated:
            self.event(key, ev.Healed(earlier), now)

    def on_copy(self, key: InstanceKey, advert: Advert, source: Address) -> None:
        """Handle an advert that has come in a heartbeat."""
        runtime = self._instances.runtimes.get(key)
        if runtime is not None and not self._awaits_successor(key, advert.priority):
            with self.turn() as now:
                runtime.note_advert(advert, source, now)
                self._apply(self._core.on_advert(key, advert, source, now), now)

    def warn_peers(self, key: InstanceKey, *, may_fail: bool) -> None:
        """Let the peers of the master *key* prepare to take over, or take that back.

        It keeps its state. If it fails a moment later, its link may no longer carry a resignation.
        """
        if self._instances.is_master(key):
            self._send(key, 0 if may_fail else self._core.instances[key].priority)

    def retry_sending(self) -> None:
        """End the impairment of instances that can send adverts again."""
        with self.turn() as now:
            for key, machine in self._core.instances.items():
                if MUTE in machine.faults and self._sender.try_again(key):
                    self.event(key, ev.Healed(MUTE), now)

    # -- packets in

    def read_adverts(self) -> None:
        """Process all adverts that have arrived: a new master sends one before it announces."""
        self._read_sockets(self.begin_turn())
        self._end_turn(self._now)

    def _read_sockets(self, now: float) -> None:
        self._now = now
        for socket, receiver in self._sockets.receivers():
            self._receive_all(socket, receiver, now)

    def _on_readable(self, socket: SocketKey, receiver: Receiver) -> int:
        count = self._receive_all(socket, receiver, self.begin_turn())
        self._end_turn(self._now)
        return count

    def _receive_all(self, socket: SocketKey, receiver: Receiver, now: float) -> int:
        try:
            packets = receiver.drain()
        except OperatorError as error:
            self._filter.on_read_error(socket, error)
            self._sockets.drop(socket)
            return 0
        # Read the clock again, because the packets may have arrived after the turn began.
        now = self._now = max(now, self._loop.time())
        runtimes, mute = self._instances.on_socket(socket), self._mute
        for packet in packets:
            if isinstance(packet, Reject):
                self._filter.on_unreadable(socket, packet)
            elif (runtime := runtimes.get(packet.message.vrid)) is None:
                self._receive_other(socket, packet)
            elif self._resigned or (mute and runtime.key in mute):
                self._receive_advert(runtime, packet, now)  # a repetition is news for these too
            elif repeated := runtime.count_repetition(packet, now):
                self._pass_on(runtime.key, repeated, now)
            else:
                self._receive_advert(runtime, packet, now)
        return len(packets)

    def _receive_other(self, socket: SocketKey, packet: Received) -> None:
        """Handle an advert for an unknown VRID, or a message of a peer."""
        if packet.vrid != NO_VRID:
            self._filter.on_other_vrid(socket, packet, self._now)
            for listener in self._listeners:
                listener.on_other_vrid(socket, packet)
            return
        runtime = self._instances.on_socket(socket).get(peer_message.vrid_of(packet))
        if runtime and (message := peer_message.unseal(packet, runtime.config.rules, time.time())):
            for listener in self._listeners:
                listener.on_peer_message(runtime.key, message, packet.source)

    def _receive_advert(self, runtime: InstanceRuntime, packet: Received, now: float) -> None:
        key = runtime.key
        if key not in self._core.instances:
            return
        result = self._filter.validate(runtime, packet, now)
        if isinstance(result, Reject):
            if result.kind is RejectKind.OTHER_CLUSTER:
                self.execute(self._election.on_stranger(key, packet.source, now), now)
            return
        if self._awaits_successor(key, result.advert.priority):
            return
        before, configured = runtime.last_advert, runtime.config.spec.addresses
        runtime.note_peer(result, now)
        if before is None or not before.addresses == result.advert.addresses == configured:
            for listener in self._listeners:
                listener.on_other_addresses(runtime)
        self.execute(self._election.on_advert(key, result.source, result.advert.priority), now)
        self._pass_on(key, result, now)

    def _pass_on(self, key: InstanceKey, accepted: Accepted, now: float) -> None:
        if self._heartbeats is not None:
            self._heartbeats.on_advert(key, accepted.source, accepted.advert.priority, now)
        if effects := self._core.on_advert(key, accepted.advert, accepted.source, now):
            self._apply(effects, now)

    # -- effects out

    def execute(self, effects: Iterable[out.Effect], now: float) -> None:
        """Apply the *effects* of the election."""
        for effect in effects:
            match effect:
                case Apply(key, event):
                    # An earlier effect may have read the sockets, and so moved the time on.
                    self.event(key, event, max(now, self._now))
                case out.SendMessage(key, message):
                    self._sender.send_message(key, message)
                case _:
                    for listener in self._listeners:
                        listener.on_election(effect)

    def _apply(self, effects: Effects, now: float) -> None:
        """Apply *effects* in their order; then return the results to the state machines."""
        installed: dict[InstanceKey, Fault | None] = {}
        due: list[InstanceKey] = []
        released: set[InstanceKey] = set()
        for effect in effects:
            if type(effect) is fx.SendAdvert:  # a `match` class pattern costs a microsecond
                key = effect.key
                is_last = bool(released) and key in released and not self._instances.is_master(key)
                self._send(key, effect.priority, is_last=is_last)
                continue
            match effect:
                case fx.HoldAddresses(key):
                    installed[key] = self._install(key)
                case fx.ReleaseAddresses(key):
                    self._release(key)
                    released.add(key)
                case fx.Announce(key, occasion):
                    self._announcer.plan(key, occasion, now)
                case fx.RecheckTimer(key):
                    due.append(key)
                case _:
                    self._report(effect, now)
        if released:
            self._send_last_adverts(effects)
        if installed or due:
            self._continue_takeovers(installed, due, now)

    def _continue_takeovers(
        self, installed: dict[InstanceKey, Fault | None], due: list[InstanceKey], now: float
    ) -> None:
        """Give the state machines what they wait for: the kernel's answer, and waiting adverts."""
        if installed:
            self._consult_election(due, now)
            self._confirm(installed, now)
        if due:
            # Read all waiting packets before the timers count: an advert may be among them.
            self._read_sockets(max(self._now, self._loop.time()))
            now = self._now
            self._consult_election(due, now)
            self._apply(self._core.on_timer(now), now)

    def _send(self, key: InstanceKey, priority: int, *, is_last: bool = False) -> None:
        if not (self._resigned and key in self._resigned):
            self._sender.send(key, priority, self._now, self._heartbeats, is_last=is_last)

    def _install(self, key: InstanceKey) -> Fault | None:
        runtime = self._instances.runtimes[key]
        faults = [listener.install(runtime) for listener in self._listeners]
        return next(filter(None, faults), None)

    def _release(self, key: InstanceKey) -> None:
        self._announcer.stop(key)
        for listener in self._listeners:
            listener.release(self._instances.runtimes[key])

    def _send_last_adverts(self, effects: Effects) -> None:
        """Make the new master announce the virtual MACs again that *effects* have yielded to it.

        If this kernel has answered its first announcements, switches send those MACs to this port.
        """
        changes = [effect for effect in effects if isinstance(effect, fx.StateChanged)]
        successors = [change.peer_priority for change in changes if change.cause in _YIELDED]
        if not successors:
            return
        sent = {effect.key for effect in effects if isinstance(effect, fx.SendAdvert)}
        for change in changes:
            key = change.key
            if change.old is not State.MASTER or key in sent:
                continue
            # Without these additions, the packets are exactly keepalived's.
            may_differ = self._heartbeats is not None or self._election.is_handed_over(key)
            if may_differ and self._instances.runtimes[key].config.vmac:
                self._send(key, last_advert_priority(min(successors)), is_last=True)

    def _confirm(self, installed: dict[InstanceKey, Fault | None], now: float) -> None:
        """Report to the state machines whether the kernel installed everything they requested."""
        refused = [key for key, fault in installed.items() if fault is not None]
        if refused and len(installed) > 1:
            # Retry once: a route may need an address of another instance, which exists by now.
            installed = {key: self._install(key) for key in refused}
        for key, fault in installed.items():
            self.on_refusal(key, fault, now)
        self._apply(self._core.on_timer(now), now)

    def _consult_election(self, due: list[InstanceKey], now: float) -> None:
        """Postpone the take-overs that must wait; the others begin when the timers next run."""
        backups = [key for key in due if self._instances.state(key) is State.BACKUP]
        if not backups:
            return
        for listener in self._listeners:
            listener.before_takeover(backups, now)
        self.execute(self._election.review(now), now)
        for key in backups:
            self.execute(self._election.on_due(key, now), now)

    def _report(self, effect: fx.Effect, now: float) -> None:
        if isinstance(effect, fx.GroupChanged):
            for listener in self._listeners:
                listener.on_group(effect)
            return
        runtime = self._instances.runtimes[effect.key]
        runtime.on_effect(effect)
        self._election.on_effect(effect, now)
        if isinstance(effect, fx.StateChanged):
            self._filter.on_transition(effect.key)
            self._core.record(effect, now)
        for listener in self._listeners:
            listener.on_effect(runtime, effect)
