"""The shell around the VRRP state machines: packets in, effects out, and one timer.

Everything here is synchronous and quick. Each turn of the event loop begins with the urgent work:
the sockets, the state machines and their adverts. Announcements follow in small portions. Log
events come last, so that no log line delays an advert.
"""

import asyncio
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from math import inf
from typing import Final, Protocol, assert_never, final

from lvskeeper.core.election import effects as out
from lvskeeper.core.election.election import Election
from lvskeeper.core.election.waits import CATCH_UP_TIMEOUT
from lvskeeper.core.vrrp.announce import Announcement, Planner
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.contention import SILENT_AFTER
from lvskeeper.core.vrrp.machine.instance_state import farewell, offer_time
from lvskeeper.core.vrrp.machine.router import Apply, Effects, Faults, Router
from lvskeeper.core.vrrp.recording import Tape
from lvskeeper.core.vrrp.spec import GroupSpec, InstanceSpec
from lvskeeper.core.vrrp.states import MUTE, Cause, Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.core.vrrp.wire.packet import NO_VRID
from lvskeeper.core.vrrp.wire.peer_message import SENDER_SIZE, PeerMessage, seal
from lvskeeper.core.vrrp.wire.validate import Accepted, Received, Reject, RejectKind
from lvskeeper.daemon.router.addresses.garp_sender import GarpSender
from lvskeeper.daemon.router.advert_sockets import AdvertSockets
from lvskeeper.daemon.router.events import address_text, event_of, report
from lvskeeper.daemon.router.instance import InstanceRuntime, OtherCluster, SocketKey
from lvskeeper.daemon.router.takeover_restraint import TakeoverRestraint
from lvskeeper.daemon.runtime.event_queue import EventQueue
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.vrrp_socket import Receiver
from lvskeeper.kernel.system.older_kernels import time_since_boot
from lvskeeper.observe.events import vrrp as vrrp_events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import NO_ADDRESS, Address, format_duration

MAX_TICK_INTERVAL: Final = 1.0
"""Seconds. Longest time between two checks of how late the event loop is."""
MAX_NOTED: Final = 4096
"""Most problems with packets of no instance that are remembered, so that each is logged once."""
REFUSALS: Final = frozenset({FaultKind.REFUSED, FaultKind.PARTLY_REFUSED})
"""Faults caused by a refusal of the kernel; an instance has at most one of them."""
MIN_SUSPENSION: Final = 0.5
"""Seconds. Shorter suspensions of the machine are ignored."""
SUCCESSOR_TIMEOUT: Final = 10.0
"""Seconds that a stop waits for the next master at most, however long the advert interval is."""
_YIELDED: Final = frozenset({Cause.HIGHER_PRIORITY, Cause.HIGHER_ADDRESS})


class DriverCallbacks(Protocol):
    """Functions that the driver calls; all of them must return quickly."""

    def hold(self, runtime: InstanceRuntime) -> Fault | None:
        """Install the addresses, routes and rules of *runtime*; return the fault if it fails."""

    def release(self, runtime: InstanceRuntime) -> None:
        """Remove the addresses, routes and rules of *runtime*."""

    def on_state(self, runtime: InstanceRuntime, change: fx.StateChanged) -> None:
        """Handle a transition of an instance."""

    def on_group(self, change: fx.GroupChanged) -> None:
        """Handle a transition of a sync group."""

    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        """Handle any other effect that reports something."""

    def on_other_addresses(self, runtime: InstanceRuntime) -> None:
        """Handle an advert whose addresses differ from the configuration or the last advert."""

    def on_other_vrid(self, wire: SocketKey, packet: Received) -> None:
        """Handle a packet that belongs to no instance."""

    def on_tick(self, now: float) -> None:
        """Do the periodic checks."""


class OtherWays(Protocol):
    """``watch_links``, as the driver needs it."""

    def on_sent(self, key: InstanceKey, priority: int, source: Address) -> None:
        """Handle an advert that is being sent."""

    def on_advert(self, key: InstanceKey, source: Address, priority: int, now: float) -> None:
        """Handle an advert that has arrived."""


def suspended() -> float:
    """Return how long this machine has been suspended since its boot, in seconds."""
    return time_since_boot() - time.monotonic()


@final
class VrrpDriver:
    """Runs one router; *away* returns the time that the monotonic clock did not count."""

    def __init__(
        self, emit: Emit, callbacks: DriverCallbacks, away: Callable[[], float] = suspended
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._log: Final = EventQueue(self._loop, emit)
        self._callbacks = callbacks
        self._away = away
        self._gone = away()
        self.runtimes: dict[InstanceKey, InstanceRuntime] = {}
        self.unknown_vrids = False
        self._by_wire: dict[SocketKey, dict[int, InstanceRuntime]] = {}
        self._own_addresses: Final[set[Address]] = set()
        """The virtual addresses of all configurations since the start."""
        self._foreign: set[tuple[object, ...]] = set()
        """Reported problems with packets that belong to no instance."""
        self._core = Router(())
        self._running = False
        self._resigned: dict[InstanceKey, asyncio.Future[int]] = {}
        """Masters that have resigned before a stop, and wait for the priority of a successor."""
        self.planner: Final = Planner()
        self.advert_sockets: Final = AdvertSockets(self._on_readable, self._on_socket_failure)
        name = os.uname().nodename.partition(".")[0]
        self.election: Final = Election(name, os.urandom(SENDER_SIZE))
        self.restraint: Final = TakeoverRestraint(self.election)
        self.on_need_services: Callable[[], None] = lambda: None
        self.heartbeats: OtherWays | None = None
        self.garp_sender: Final = GarpSender(self._on_unannounced)
        self._seen = self._loop.time()
        self._tick = MAX_TICK_INTERVAL
        self._tick_due = self._seen + MAX_TICK_INTERVAL
        self._timer: asyncio.TimerHandle | None = None
        self._armed = inf

    @property
    def core(self) -> Router:
        """The state machines; callers must not modify them."""
        return self._core

    @property
    def now(self) -> float:
        """The time of the present turn."""
        return self._seen

    def state(self, key: InstanceKey) -> State:
        """Return the state of an instance; INIT if there is no such instance."""
        instance = self._core.instances.get(key)
        return instance.state if instance else State.INIT

    def runtime_at(self, wire: SocketKey, vrid: int) -> InstanceRuntime | None:
        """Return the instance with *vrid* on the socket *wire*."""
        runtime = self._by_wire.get(wire, {}).get(vrid)
        return runtime if runtime is not None and runtime.key in self.runtimes else None

    def send_to_peers(self, key: InstanceKey, message: PeerMessage) -> None:
        """Send *message* in the way of the instance's adverts."""
        runtime, instance = self.runtimes.get(key), self._core.instances.get(key)
        if runtime is not None and instance is not None and instance.source:
            data = seal(message, runtime.config.rules, time.time())
            self.advert_sockets.send_report(runtime, instance.source, data)

    def emit(self, event: Event) -> None:
        """Queue *event* for the log; it is written after the urgent work of this turn."""
        self._log.emit(event)

    # -- start, reload and stop

    def begin(
        self,
        configs: Iterable[InstanceConfig],
        groups: Iterable[GroupSpec],
        statuses: Mapping[TrackId, Status],
        faults: Faults,
    ) -> None:
        """Create the state machines; :meth:`start` starts them."""
        self.runtimes = {config.spec.key: InstanceRuntime(config) for config in configs}
        specs = [runtime.config.spec for runtime in self.runtimes.values()]
        self._core = Router(specs, groups, statuses, faults)
        self._core.tape = Tape()
        self._follow_instances()
        self._apply_instances()

    def start(self) -> None:
        """Start all instances."""
        with self.turn() as now:
            self._running = True
            self.apply(self._core.start(now), now)

    def served(self) -> set[Address]:
        """Return the addresses of all masters."""
        return {
            held.address
            for key, runtime in self.runtimes.items()
            if self.state(key) is State.MASTER
            for held in runtime.config.addresses
        }

    def retire(self, keys: set[InstanceKey]) -> None:
        """Stop the instances *keys* cleanly, and remove them."""
        with self.turn() as now:
            staying = [
                instance.spec for key, instance in self._core.instances.items() if key not in keys
            ]
            groups = [group.spec for group in self._core.groups.values()]
            effects = self._core.reload(staying, groups, now)
            self._follow_instances()
            self.apply(effects, now)
            for key in keys:
                del self.runtimes[key]

    def reload(
        self,
        configs: Iterable[InstanceConfig],
        groups: Iterable[GroupSpec],
        faults: Faults,
        served: set[Address],
        statuses: Mapping[TrackId, Status],
    ) -> None:
        """Apply *configs*, after :meth:`retire` has removed the instances that leave.

        *served* are the addresses that masters had until then.
        """
        with self.turn() as now:
            specs: list[InstanceSpec] = []
            successors = set()
            for config in configs:
                runtime = self.runtimes.get(config.spec.key)
                if runtime is None:
                    if config.addresses and served.issuperset(
                        address.address for address in config.addresses
                    ):
                        successors.add(config.spec.key)
                    runtime = self.runtimes[config.spec.key] = InstanceRuntime(config)
                else:
                    runtime.configure(config)
                specs.append(config.spec)
            self._apply_instances()
            if self._running:
                effects = self._core.reload(
                    specs, groups, now, faults, successors, statuses=statuses
                )
                self._follow_instances()
                self.apply(effects, now)

    def _follow_instances(self) -> None:
        """Let the election know the present instances."""
        excluded = {
            key: {held.address for held in runtime.config.addresses}.difference(
                runtime.config.spec.addresses
            )
            for key, runtime in self.runtimes.items()
        }
        self.election.follow(self._core, excluded)
        for key in self._core.instances:
            self.runtimes[key].known_peers = self.election.known_peers(key)

    def _apply_instances(self) -> None:
        """Adapt the sockets and the tick to the present instances."""
        self._foreign.clear()
        self._by_wire = {}
        for runtime in self.runtimes.values():
            self._by_wire.setdefault(runtime.wire, {})[runtime.key.vrid] = runtime
            # Share all addresses ever configured: a peer may still run an older configuration, or
            # have the address in another instance.
            runtime.own_addresses = self._own_addresses
            self._own_addresses.update(held.address for held in runtime.config.addresses)
        self.advert_sockets.replace(self.runtimes.values())
        places = (place for runtime in self.runtimes.values() for place in runtime.places)
        self.garp_sender.prepare(place.interface for place in places)
        shortest = min(
            (runtime.config.spec.interval for runtime in self.runtimes.values()), default=inf
        )
        self._tick = min(shortest / 2, MAX_TICK_INTERVAL)
        self._tick_due = min(self._tick_due, self._seen + self._tick)
        self._arm()

    async def resign_early(self, keys: Iterable[InstanceKey]) -> None:
        """Resign for the masters *keys*, and wait for their successors; :meth:`stop` must follow.

        Until then they keep their addresses and their state, so no script runs for BACKUP.
        """
        longest = 0.0
        for key in keys:
            self._send(self.runtimes[key], 0)
            self.planner.stop(key)
            self._resigned[key] = self._loop.create_future()
            spec = self._core.instances[key].spec
            longest = max(longest, offer_time(spec.version, spec.interval))
        if self._resigned:
            with self.turn():
                self.election.stop(self._resigned)
            await asyncio.wait(self._resigned.values(), timeout=min(longest, SUCCESSOR_TIMEOUT))

    def _awaits_successor(self, key: InstanceKey, priority: int) -> bool:
        """Return whether *key* has resigned early; an advert with *priority* has arrived."""
        waiting = self._resigned.get(key)
        if waiting is not None and priority and not waiting.done():
            waiting.set_result(priority)
        return waiting is not None

    def stop(self) -> None:
        """Stop all instances, and log all waiting events."""
        now = self.begin_turn()
        if self._running:
            self.apply(self._core.stop(now), now)
        resigned, self._resigned = self._resigned, {}
        for key, replaced in resigned.items():
            if replaced.done():
                # This kernel has answered the successor's announcements, which misleads switches
                # about a virtual MAC. The last advert of a master that yields makes it repeat them.
                self._send(self.runtimes[key], farewell(replaced.result()))
        self.execute(self.election.review(now), now)
        self._running = False
        self.close()

    def close(self) -> None:
        """Close all sockets, stop the timer, and log all waiting events."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self.advert_sockets.close()
        self.garp_sender.close()
        self._log.flush()

    def report(self) -> None:
        """Log the state of every instance."""
        now = self._seen
        for key, instance in self._core.instances.items():
            self.emit(
                report(self.runtimes[key], instance, self.planner, max(now, self._loop.time()))
            )

    # -- turns of the loop

    @contextmanager
    def turn(self) -> Iterator[float]:
        """Yield the time for inputs of the state machines; afterwards, set their timer."""
        now = self.begin_turn()
        yield now
        self.end_turn(now)

    def begin_turn(self) -> float:
        """Begin a turn: handle suspensions and delays of the event loop, and return the time."""
        now = self._seen = max(self._seen, self._loop.time())
        gone = self._away()
        if gone - self._gone > MIN_SUSPENSION and self._running:
            self.emit(vrrp_events.RouterResumed(f"{gone - self._gone:.1f} s"))
            self.apply(self._core.on_all(ev.Resumed(), now), now)
        self._gone = gone
        late = now - self._tick_due
        if late >= 0:
            self._tick_due = now + self._tick
            if late > self._tick and self._running:
                self.apply(self._core.on_all(ev.LoopStalled(late), now), now)
            if self.restraint.is_full:
                self.restraint.measure(now)
            self._callbacks.on_tick(now)
        return now

    def end_turn(self, now: float) -> None:
        """End a turn: send the announcements that are due, and set the timer."""
        if self._core.wake_at() > now and self.planner.deadline() <= now:
            self.garp_sender.announce(self.planner.on_timer(now))
        self._arm()

    def _arm(self) -> None:
        """Set the timer; a timer that is set too early is kept, and set again when it fires."""
        due = min(self._core.wake_at(), self.planner.deadline(), self.election.wake_at)
        due = min(due, self._tick_due)
        if self._timer is not None:
            if due >= self._armed:
                return
            self._timer.cancel()
        self._armed = due
        self._timer = self._loop.call_at(due, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        # The loop may call this slightly before the time that was set.
        self._seen = max(self._seen, min(self._armed, self._loop.time() + 0.001))
        with self.turn() as now:
            # What the timers change is reviewed in the next turn, after the announcements.
            reviews = self.election.wake_at <= now
            self.apply(self._core.on_timer(now), now)
            if reviews:
                self.execute(self.election.on_timer(now), now)

    def event(self, key: InstanceKey, event: ev.Event, now: float) -> None:
        """Apply *event* to an instance."""
        self.apply(self._core.on(key, event, now), now)

    def event_for_all(self, event: ev.Event) -> None:
        """Apply *event* to every instance."""
        with self.turn() as now:
            self.apply(self._core.on_all(event, now), now)

    def on_status(self, track: TrackId, status: Status) -> None:
        """Handle a new status of a tracked object."""
        with self.turn() as now:
            self.apply(self._core.on_status(track, status, now), now)
            self.election.on_tracking()

    # -- packets

    def _on_readable(self, wire: SocketKey, receiver: Receiver) -> int:
        count = self._receive_all(wire, receiver, self.begin_turn())
        self.end_turn(self._seen)
        return count

    def _on_socket_failure(self, wire: SocketKey, error: OperatorError) -> None:
        self.emit(vrrp_events.VrrpSocketFailed(wire.device or "any", error.message, error.hint))

    def announce_aside(self, now: float) -> None:
        """Announce masters' addresses on interfaces without adverts (``garp_extra_if``)."""
        for runtime in self.runtimes.values():
            period = runtime.config.extra_refresh
            if (
                not period
                or now < runtime.aside + period
                or self.state(runtime.key) is not State.MASTER
            ):
                continue
            runtime.aside = now
            places = {
                p.interface: p for p in reversed(runtime.places) if p.interface != runtime.device
            }
            self.garp_sender.announce(Announcement(runtime.key, place) for place in places.values())

    def retry_sending(self) -> None:
        """End the impairment of instances that can send adverts again."""
        with self.turn() as now:
            for key, runtime in self.runtimes.items():
                if MUTE not in self._core.instances[key].faults:
                    continue
                if self.advert_sockets.can_send(runtime, time.time()):
                    runtime.mute = False
                    self.election.mute.discard(key)
                    self.event(key, ev.Healed(MUTE), now)

    def _on_unannounced(self, key: InstanceKey, device: str, reason: str) -> None:
        runtime = self.runtimes.get(key)
        if runtime is not None:
            self.emit(vrrp_events.VrrpAnnounceFailed(runtime.name, device, reason))

    def _receive_all(self, wire: SocketKey, receiver: Receiver, now: float) -> int:
        try:
            packets = receiver.drain()
        except OperatorError as error:
            if self._once(wire, error.message):
                self._on_socket_failure(wire, error)
            self.advert_sockets.drop(wire)
            return 0
        # Read the clock again, because the packets may have arrived after the turn began.
        now = self._seen = max(now, self._loop.time())
        runtimes = self._by_wire.get(wire, {})
        for packet in packets:
            if isinstance(packet, Reject):
                self._refuse_foreign(wire, packet)
                continue
            runtime = runtimes.get(packet.message.vrid)
            if runtime is None:
                self._note_foreign(wire, packet)
                self._callbacks.on_other_vrid(wire, packet)
            elif not self._resigned and (known := runtime.count_repetition(packet, now)):
                self._pass_on(runtime.key, known, now)
            else:
                self._receive_packet(runtime, packet, now)
        return len(packets)

    def _receive_packet(self, runtime: InstanceRuntime, packet: Received, now: float) -> None:
        instance = self._core.instances.get(runtime.key)
        if instance is None:
            return
        master = instance.master
        verdict = runtime.validate(packet, master.address if master else NO_ADDRESS, time.time())
        if isinstance(verdict, Reject):
            runtime.counters.rejected[verdict.kind] += 1
            if verdict.kind is RejectKind.OTHER_CLUSTER:
                until = now + SILENT_AFTER * packet.message.interval
                runtime.other_cluster = OtherCluster(packet.source, verdict.detail, until)
                self.execute(self.election.on_stranger(runtime.key, packet.source, now), now)
            if runtime.first(verdict.kind):
                self.emit(vrrp_events.VrrpAdvertRejected(
                    runtime.name, str(runtime.key), verdict.kind.value, verdict.detail,
                    address_text(packet.source),
                ))  # fmt: skip
            return
        for note in verdict.notes:
            if runtime.first(note.kind):
                peer = address_text(verdict.source)
                self.emit(
                    vrrp_events.VrrpAdvertNoted(runtime.name, note.kind.value, note.detail, peer)
                )
        self._take(runtime, verdict, now)

    def _take(self, runtime: InstanceRuntime, accepted: Accepted, now: float) -> None:
        if self._resigned and self._awaits_successor(runtime.key, accepted.advert.priority):
            return
        before = runtime.last_advert
        runtime.note_peer(accepted, now)
        if (
            not before
            or not before.addresses == accepted.advert.addresses == runtime.config.spec.addresses
        ):
            self._callbacks.on_other_addresses(runtime)
        self.execute(self.election.on_advert(runtime.key, accepted.advert.priority), now)
        self._pass_on(runtime.key, accepted, now)

    def _pass_on(self, key: InstanceKey, accepted: Accepted, now: float) -> None:
        if self.heartbeats is not None:
            self.heartbeats.on_advert(key, accepted.source, accepted.advert.priority, now)
        if effects := self._core.on_advert(key, accepted.advert, accepted.source, now):
            self.apply(effects, now)

    def on_copy(self, key: InstanceKey, advert: Advert, source: Address) -> None:
        """Handle an advert that has come in a heartbeat."""
        runtime = self.runtimes.get(key)
        if runtime is not None and not self._awaits_successor(key, advert.priority):
            with self.turn() as now:
                runtime.note_advert(advert, source, now)
                self.apply(self._core.on_advert(key, advert, source, now), now)

    def _refuse_foreign(self, wire: SocketKey, reject: Reject) -> None:
        """Report a packet without a usable VRID, once per kind and interface."""
        if self._once(wire, reject.kind):
            where = wire.device or "any"
            event = vrrp_events.VrrpAdvertRejected("", where, reject.kind.value, reject.detail, "")
            self.emit(event)

    def _note_foreign(self, wire: SocketKey, packet: Received) -> None:
        """Report a VRID that no instance here has, once, if this is configured."""
        if not self.unknown_vrids or not wire.device or packet.vrid == NO_VRID:
            return
        # The interface below a VMAC receives the VMAC's adverts too.
        configured = any(
            runtime.key.vrid == packet.vrid and runtime.key.interface == wire.device
            for runtime in self.runtimes.values()
        )
        if not configured and self._once(wire, packet.vrid):
            peer = address_text(packet.source)
            self.emit(vrrp_events.VrrpUnknownVrid(wire.device, packet.vrid, peer))

    def _once(self, *what: object) -> bool:
        if what in self._foreign or len(self._foreign) >= MAX_NOTED:
            return False
        self._foreign.add(what)
        return True

    # -- effects

    def execute(self, effects: Iterable[out.Effect], now: float) -> None:
        """Apply the *effects* of the election."""
        for effect in effects:
            match effect:
                case Apply(key, event):
                    # An earlier effect may have read the sockets, and so moved the time on.
                    self.event(key, event, max(now, self._seen))
                case out.SendMessage(key, message):
                    self.send_to_peers(key, message)
                case out.NeedServices():
                    self.on_need_services()
                case out.ProbeAddress(key):
                    self.restraint.probe(self.runtimes[key])
                case out.Waits(key, reason):
                    self.emit(vrrp_events.VrrpTakeoverWaits(self.runtimes[key].name, reason))
                case out.WaitExpired(key, lacking):
                    waited = format_duration(CATCH_UP_TIMEOUT)
                    self.emit(vrrp_events.VrrpWaitExpired(self.runtimes[key].name, lacking, waited))
                case _:
                    assert_never(effect)

    def apply(self, effects: Effects, now: float) -> None:
        """Apply *effects* in their order; then return the results to the state machines."""
        held: dict[InstanceKey, Fault | None] = {}
        due: list[InstanceKey] = []
        released = False
        for effect in effects:
            if type(effect) is fx.SendAdvert:  # a `match` class pattern costs a microsecond
                self._send(self.runtimes[effect.key], effect.priority)
                continue
            match effect:
                case fx.HoldAddresses(key):
                    held[key] = self._callbacks.hold(self.runtimes[key])
                case fx.ReleaseAddresses(key):
                    self.planner.stop(key)
                    self._callbacks.release(self.runtimes[key])
                    released = True
                case fx.Announce(key, occasion):
                    runtime = self.runtimes[key]
                    spec = runtime.config.spec.announce
                    self.planner.announce(key, spec, runtime.places, occasion, now)
                case fx.RecheckTimer(key):
                    due.append(key)
                case _:
                    self._report_effect(effect, now)
        if released:
            self._send_last_adverts(effects)
        if held:
            self._restrain(due, now)
            self._answer(held, now)
        if due:
            self._recheck_timers(due)

    def _send_last_adverts(self, effects: Effects) -> None:
        """Make the new master announce the virtual MACs again that *effects* have yielded to it.

        This kernel has answered its first announcements, so switches send those MACs to this port.
        """
        changes = [effect for effect in effects if isinstance(effect, fx.StateChanged)]
        successors = [change.peer_priority for change in changes if change.cause in _YIELDED]
        if not successors:
            return
        sent = {effect.key for effect in effects if isinstance(effect, fx.SendAdvert)}
        for change in changes:
            runtime = self.runtimes[change.key]
            wanted = runtime.config.vmac and (self.heartbeats or runtime.handover)
            if wanted and change.old is State.MASTER and change.key not in sent:
                self._send(runtime, farewell(min(successors)))

    def _answer(self, held: dict[InstanceKey, Fault | None], now: float) -> None:
        """Report to the state machines whether the kernel installed everything they requested."""
        refused = [key for key, fault in held.items() if fault is not None]
        if refused and len(held) > 1:
            # Retry once: a route may need an address of another instance, which is installed by
            # now.
            held = {key: self._callbacks.hold(self.runtimes[key]) for key in refused}
        for key, fault in held.items():
            self.on_refusal(key, fault, now)
        self.apply(self._core.on_timer(now), now)

    def on_refusal(self, key: InstanceKey, fault: Fault | None, now: float) -> None:
        """Replace the fault of an instance whose addresses the kernel refused before."""
        known = {
            earlier
            for earlier in self._core.instances[key].faults
            if earlier.kind in REFUSALS and earlier != fault
        }
        if fault is not None:
            self.event(key, ev.Faulted(fault), now)
        for earlier in known:
            self.event(key, ev.Healed(earlier), now)

    def read_adverts(self) -> None:
        """Process all adverts that have arrived: a new master sends one before it announces."""
        self._read_sockets(self.begin_turn())
        self.end_turn(self._seen)

    def _recheck_timers(self, due: list[InstanceKey]) -> None:
        """Read all waiting packets, then check the timers of the *due* instances again."""
        self._read_sockets(max(self._seen, self._loop.time()))
        now = self._seen
        self._restrain(due, now)
        self.apply(self._core.on_timer(now), now)

    def _restrain(self, due: list[InstanceKey], now: float) -> None:
        """Postpone the take-overs that must wait; the others begin when the timers next run."""
        backups = [key for key in due if self.state(key) is State.BACKUP]
        if backups:
            self.restraint.measure(now)
            self.execute(self.election.review(now), now)
        for key in backups:
            answered = self.restraint.is_answered(self.runtimes[key])
            self.execute(self.election.on_due(key, now, answered=answered), now)

    def _read_sockets(self, now: float) -> None:
        self._seen = now
        for wire, receiver in self.advert_sockets.receivers():
            self._receive_all(wire, receiver, now)

    def _report_effect(self, effect: fx.Effect, now: float) -> None:
        """Report an effect to the log and to the callbacks."""
        if isinstance(effect, fx.GroupChanged):
            name, old, new = effect.name, effect.old.value, effect.new.value
            self.emit(vrrp_events.VrrpGroupChanged(name, old, new))
            self._callbacks.on_group(effect)
            return
        runtime = self.runtimes[effect.key]
        self.election.on_effect(effect, now)
        if isinstance(effect, fx.StateChanged):
            runtime.transition(effect)
            if self._core.tape is not None:
                self._core.tape.changed(effect, now)
        event = event_of(effect, runtime, self.state(effect.key), now)
        if event is not None:
            self.emit(event)
        if isinstance(effect, fx.StateChanged):
            self._callbacks.on_state(runtime, effect)
        else:
            self._callbacks.on_effect(runtime, effect)

    def _send(self, runtime: InstanceRuntime, priority: int) -> None:
        instance = self._core.instances.get(runtime.key)
        if instance is not None and instance.source != NO_ADDRESS:
            runtime.source = instance.source  # keep the last source, to resign if it is lost
        if runtime.source == NO_ADDRESS or (self._resigned and runtime.key in self._resigned):
            return
        if self.heartbeats is not None:
            self.heartbeats.on_sent(runtime.key, priority, runtime.source)
        try:
            if not self.advert_sockets.repeat(runtime, priority):
                leaving = self.state(runtime.key) is not State.MASTER
                self.advert_sockets.send(runtime, priority, time.time(), leaving=leaving)
        except OperatorError as error:
            # A resignation over a missing link always fails, and the fault is already reported.
            if priority and not runtime.mute:
                runtime.mute = True
                self.emit(vrrp_events.VrrpSendFailed(runtime.name, error.message, error.hint))
            (self.election.mute.add if runtime.cut_off else self.election.mute.discard)(runtime.key)
            return
        self.election.mute.discard(runtime.key)
        runtime.mute, runtime.sent = False, self._seen
        runtime.counters.sent += 1
        if not priority:
            runtime.counters.zero_sent += 1
