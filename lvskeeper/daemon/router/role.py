"""The router role: VRRP, virtual addresses, announcements, tracking, notifications.

It follows the supervisor's messages. When the channel closes, for whatever reason, the router stops
cleanly. Without a supervisor no process checks the real servers, so a peer must take over.
"""

import asyncio
import contextlib
import gc
import socket
import time
from collections.abc import Mapping
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Final, assert_never, final

import msgspec

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.packet import NO_VRID
from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.daemon.ipc.channel import (
    Applied,
    Apply,
    Channel,
    DirectorHeartbeat,
    Failed,
    Heartbeat,
    NeedReadiness,
    Readiness,
    Report,
    ServiceStates,
    Stop,
    Stopped,
    ToRouter,
)
from lvskeeper.daemon.ipc.event_forwarder import EventForwarder
from lvskeeper.daemon.ipc.requests import (
    GetHandover,
    GetNode,
    GetRecording,
    OrderHandover,
    Request,
    RequestError,
    Response,
)
from lvskeeper.daemon.router.addresses.address_moves import AddressMoves
from lvskeeper.daemon.router.addresses.claim_listener import ClaimListener
from lvskeeper.daemon.router.addresses.vip_firewall import VipFirewallManager
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.handover.orders import HandoverOrders
from lvskeeper.daemon.router.instance import InstanceRuntime, SocketKey
from lvskeeper.daemon.router.links.silence import Silence
from lvskeeper.daemon.router.notifications import VrrpNotifier
from lvskeeper.daemon.router.snapshot import node_instances, other_clusters, view_router
from lvskeeper.daemon.router.takeover_hold import TakeoverHold
from lvskeeper.daemon.router.tracking.bfd_sessions import BfdSessions
from lvskeeper.daemon.router.tracking.interface_monitor import InterfaceMonitor
from lvskeeper.daemon.router.tracking.service_tracking import ServiceTracking
from lvskeeper.daemon.runtime.fork import abort_on_unhandled_error
from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.daemon.tracking.trackers import Tracking
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.older_kernels import time_since_boot
from lvskeeper.kernel.system.scheduling import set_scheduling
from lvskeeper.observe.events import vrrp as vrrp_events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.router import RouterView
from lvskeeper.units import format_duration

if TYPE_CHECKING:
    from lvskeeper.daemon.router.links.heartbeats import Heartbeats

BEAT_INTERVAL: Final = 1.0
"""Seconds between two heartbeats to the supervisor."""

UPKEEP_INTERVAL: Final = 1.0
"""Seconds between two attempts to repair what failed: sockets, VMACs."""

RECHECK_DELAY: Final = 0.5
"""Seconds that this event loop must keep running after the heartbeat timeout before the IPVS
process counts as silent.
"""

TABLE_TIMEOUT: Final = 5.0
"""Seconds that nft gets to remove lvskeeper's table at a stop."""

SCRIPT_TIMEOUT: Final = 2.0
"""Seconds that notify scripts get to finish at a stop."""

READINESS_CACHE_TIMEOUT: Final = 0.2
"""Seconds for which questions of peers share an answer of the IPVS process."""

_DIRECTOR: Final = Fault(FaultKind.DIRECTOR)


# Create the decoders before the supervisor forks, so that the processes share msgspec's type
# information.
_MESSAGE_DECODER: Final[msgspec.json.Decoder[ToRouter]] = msgspec.json.Decoder(ToRouter)
_SPEC_DECODER: Final = msgspec.json.Decoder(RouterSpec)


@final
class RouterRole:
    """The router role, from its start to its stop."""

    def __init__(
        self, channel: Channel, run_dir: Path, emit: Emit, bfd: socket.socket | None = None
    ) -> None:
        """*bfd* is this process's end of the connection to the bfd role."""
        self._channel = channel
        self._loop = asyncio.get_running_loop()
        self._driver = VrrpDriver(emit, self)
        self._interface_monitor = InterfaceMonitor(self._driver, run_dir)
        self._script_runner = ScriptRunner()
        self._claim_listener = ClaimListener(self._driver, self._interface_monitor.is_local)
        self._address_moves = AddressMoves(self._driver, self._on_moved)
        self._service_tracking = ServiceTracking(self._driver, self._send_soon)
        self._notifier = VrrpNotifier(self._driver.emit, self._send_soon, self._script_runner)
        self._tracking = Tracking(self._driver.on_status, self._notifier.on_track)
        self._bfd = BfdSessions(self._driver, self._interface_monitor, bfd, self._driver.on_status)
        self._vip_firewall = VipFirewallManager(self._driver.emit, self._script_runner)
        self._takeover_hold = TakeoverHold(self._driver.emit)
        self._heartbeats: Heartbeats | None = None
        self._silence = Silence(self._driver)
        self._handover = HandoverOrders(self._driver, run_dir, self._served)
        self._readiness: asyncio.Future[Readiness] | None = None
        """What the IPVS process serves, from the question until shortly after its answer."""
        self._spec: RouterSpec | None = None
        self._retiring = False
        """Whether a reload is removing instances."""
        self._beaten = self._loop.time()
        """When the IPVS process was last known to be alive."""
        self._suspected = inf
        """When this process first noticed the IPVS process's timeout."""
        self._silent = False
        self._first = inf
        """When the first configuration arrived."""
        self._starting: asyncio.TimerHandle | None = None
        """The timer of a start that ``vrrp_startup_delay`` or ``vrrp_delay_after_boot`` delays."""
        self._refused = ReportedProblems[vrrp_events.SchedulingFailed]()
        """Scheduling settings that the kernel refused."""
        self._rounds = 0
        """Number of completed upkeep rounds, for the watchdog."""

    async def run(self) -> None:
        """Follow the supervisor's messages until it sends a stop or is gone."""
        # Remove a dead router's addresses without waiting for a configuration, because a peer may
        # already hold them.
        self._interface_monitor.drop_leftovers()
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            background = [
                tasks.create_task(work)
                for work in (self._beat(), self._upkeep(), self._vip_firewall.maintain())
            ]
            try:
                stopped = await self._receive()
            finally:
                if self._readiness is not None:
                    self._readiness.cancel()  # its answer is no longer read
                for task in background:
                    task.cancel()
            if stopped:
                self._claim_listener.close()  # it would defend the addresses against the successor
                await self._handover.before_stop()
            await self._leave()
            if stopped:
                await self._send(Stopped())
        self._channel.close()

    async def _receive(self) -> bool:
        """Handle the supervisor's messages; return whether it sent a stop."""
        applying = None
        try:
            while (message := await self._channel.receive(_MESSAGE_DECODER)) is not None:
                match message:
                    case Apply():
                        # Use a task: applying may wait for nft, which must not delay a stop or
                        # heartbeats.
                        applying = self._tasks.create_task(self._apply_in_turn(message, applying))
                    case Stop():
                        return True
                    case _:
                        self._handle(message)
            return False
        finally:
            if applying is not None and not applying.done():
                applying.cancel()
                await asyncio.wait({applying})

    async def _apply_in_turn(self, message: Apply, before: asyncio.Task[None] | None) -> None:
        if before is not None:
            await asyncio.wait({before})
        await self._send(await self._answer(message))

    def _handle(
        self, message: DirectorHeartbeat | ServiceStates | Readiness | Report | Request
    ) -> None:
        """Handle a message that needs no waiting."""
        match message:
            case DirectorHeartbeat():
                with self._driver.turn():
                    self._driver.restraint.on_director(message)
                self._on_heartbeat()
            case ServiceStates(states):
                self._service_tracking.on_states(states)
            case Report():
                self._driver.report()
            case Readiness():
                if self._readiness is not None and not self._readiness.done():
                    self._readiness.set_result(message)
                    self._loop.call_later(READINESS_CACHE_TIMEOUT, self._forget_readiness)
            case Request():
                self._on_request(message)
            case _:
                assert_never(message)

    def _on_request(self, request: Request) -> None:
        match request.question:
            case GetRecording():
                self._tasks.create_task(self._report_flight(request.number))
            case OrderHandover():
                self._tasks.create_task(self._hand_over(request, request.question))
            case GetHandover():
                self._send_soon(_response(request, self._handover.progress()))
            case GetNode():
                self._send_soon(_response(request, node_instances(self._driver, self._loop.time())))
            case _:
                self._send_soon(_response(request, self._view()))

    def _view(self) -> RouterView:
        problems = (
            *self._interface_monitor.problems,
            *self._vip_firewall.failures,
            *self._refused.current,
            *other_clusters(self._driver, self._loop.time()),
            *self._silence.problems,
            *filter(None, [self._handover.problem]),
        )
        return view_router(
            self._driver,
            self._loop.time(),
            problems,
            unwatched=self._bfd.unwatched,
            ended=self._bfd.ended,
            decisions=self._service_tracking.decisions,
            failures=self._tracking.failures(),
            silence=self._silence,
        )

    async def _hand_over(self, request: Request, order: OrderHandover) -> None:
        try:
            response = _response(request, await self._handover.execute(order, request.by))
        except RequestError as error:
            response = Response(request.number, problem=error.problem)
        await self._send(response)

    async def _served(self) -> Readiness:
        """Return what the IPVS process serves; the supervisor always answers."""
        if self._readiness is None:
            self._readiness = self._loop.create_future()
            self._send_soon(NeedReadiness())
        return await asyncio.shield(self._readiness)

    def _forget_readiness(self) -> None:
        self._readiness = None

    async def _report_flight(self, number: int) -> None:
        """Send the flight recording, encoded in pieces so that it does not delay adverts."""
        tape = self._driver.core.tape
        pieces = []
        if tape:
            for segment in tape.segments():
                pieces.append(msgspec.Raw(msgspec.json.encode(segment)))
                await asyncio.sleep(0)
        body = msgspec.Raw(msgspec.json.encode({"segments": pieces}))
        await self._send(Response(number, body))

    async def _answer(self, message: Apply) -> Applied | Failed:
        # A new configuration creates no garbage, and a collection could delay an advert.
        gc.disable()
        spec = _SPEC_DECODER.decode(message.spec)
        try:
            await self._apply(spec)
        except OperatorError as error:
            return Failed(message.generation, error.message, error.hint, error.status, intact=False)
        finally:
            gc.freeze()
            gc.enable()
        return Applied(message.generation, instances=len(spec.instances))

    async def _apply(self, spec: RouterSpec) -> None:
        self._schedule(spec)
        # Await all slow steps first, so that the instances then change in one turn of the loop.
        await self._tracking.replace(spec.scripts, spec.files, spec.processes)
        await self._vip_firewall.configure(spec)
        self._takeover_hold.set_duration(spec.hold)
        before, self._spec = self._spec, spec
        if self._silent and not spec.director_timeout:
            self._silent = False  # without services there may be no IPVS process
            self._driver.event_for_all(ev.Healed(_DIRECTOR))
        self._driver.unknown_vrids = spec.unknown_vrids
        self._driver.restraint.configure(spec)
        if before is None or self._starting is not None:
            self._begin(spec)
        else:
            self._reload(spec)

    def _begin(self, spec: RouterSpec) -> None:
        self._interface_monitor.prepare(spec)
        configs, faults = self._read_interfaces(spec)
        statuses = self._statuses(spec)
        self._notifier.configure(spec)
        groups = [group.spec for group in spec.groups]
        self._driver.begin(configs, groups, statuses, faults)
        self._address_moves.on_reload({}, {})
        self._refuse_without_privilege()
        self._interface_monitor.survey(self._driver.begin_turn())
        self._watch_links(spec)
        self._handover.follow()
        now = self._beaten = self._loop.time()
        self._first = min(self._first, now)
        if self._starting is not None:
            self._starting.cancel()
            self._starting = None
        due = max(self._first + spec.startup_delay, now + spec.boot_delay - time_since_boot())
        if due > now:
            self._starting = self._loop.call_at(due, self._start)
        else:
            self._start()

    def _statuses(self, spec: RouterSpec) -> dict[TrackId, Status]:
        """Return the status of everything that *spec* tracks."""
        return {
            **self._tracking.statuses(),
            **dict(self._interface_monitor.statuses()),
            **self._bfd.track(spec.bfd_sessions),
            **self._service_tracking.track(spec.instances),
        }

    def _refuse_without_privilege(self) -> None:
        """Raise a permission error from opening the sockets, because a retry cannot help."""
        for error in self._driver.advert_sockets.failures.values():
            if error.status is ExitStatus.PERMISSION:
                raise error

    def _start(self) -> None:
        self._starting = None
        self._driver.start()
        self._bfd.follow_soon()

    def _read_interfaces(
        self, spec: RouterSpec
    ) -> tuple[list[InstanceConfig], Mapping[InstanceKey, frozenset[Fault]]]:
        """Return the instances with their present source addresses, and the faults of new ones."""
        configs = [self._interface_monitor.resolve(config) for config in spec.instances]
        faults = dict(self._interface_monitor.faults(configs))
        if self._silent:
            faults = {key: found | {_DIRECTOR} for key, found in faults.items()}
        return configs, faults

    def _reload(self, spec: RouterSpec) -> None:
        before = {key: runtime.config for key, runtime in self._driver.runtimes.items()}
        wanted = {config.spec.key: config.spec.version for config in spec.instances}
        served, runtimes = self._driver.served(), dict(self._driver.runtimes)
        held = {
            key: runtime.addresses
            for key, runtime in runtimes.items()
            if self._driver.state(key) is State.MASTER
        }
        leaving = {key for key, config in before.items() if wanted.get(key) != config.spec.version}
        if leaving:
            self._retiring = True
            self._driver.retire(leaving)
            self._retiring = False
        self._interface_monitor.prepare(spec)
        configs, faults = self._read_interfaces(spec)
        self._notifier.configure(spec)
        groups = [group.spec for group in spec.groups]
        self._driver.reload(configs, groups, faults, served, self._statuses(spec))
        staying = {key: addresses for key, addresses in held.items() if key not in leaving}
        self._address_moves.on_reload(runtimes, staying)
        self._interface_monitor.vips.on_reload({key: before[key] for key in staying}, staying)
        with self._driver.turn() as now:
            self._interface_monitor.survey(now)
            self._interface_monitor.vips.remove_strays({})
            self._claim_listener.follow_soon()
            self._bfd.follow_soon()
        self._watch_links(spec)
        self._handover.follow()
        # Resend the states: the sync daemon may now follow another instance, which may have no
        # transition soon.
        for key, runtime in self._driver.runtimes.items():
            self._notifier.send_sync_state(runtime.name, self._driver.state(key))

    def _watch_links(self, spec: RouterSpec) -> None:
        if spec.watch is not None and self._heartbeats is None:
            from lvskeeper.daemon.router.links.heartbeats import Heartbeats

            self._heartbeats = Heartbeats(self._driver, self._interface_monitor.links)
            self._silence.heartbeats = self._heartbeats
        if self._heartbeats is not None:
            self._heartbeats.configure(spec)

    def _schedule(self, spec: RouterSpec) -> None:
        wanted = spec.scheduling
        refused = set_scheduling(
            rr_priority=wanted.rr_priority,
            nice=wanted.nice,
            lock_memory=wanted.lock_memory,
            cpus=wanted.cpus,
            rttime=wanted.rttime,
        )
        problems = {
            refusal.what: vrrp_events.SchedulingFailed(refusal.what, refusal.reason)
            for refusal in refused
        }
        for event in self._refused.update("scheduling", problems):
            self._driver.emit(event)

    # -- callbacks of the driver

    def hold(self, runtime: InstanceRuntime) -> Fault | None:
        """Install the addresses, routes and rules of *runtime*; return the fault if it fails."""
        if not self._interface_monitor.vips.holds(runtime):
            self._takeover_hold.begin(self._loop.time())
        return self._interface_monitor.vips.hold(runtime)

    def release(self, runtime: InstanceRuntime) -> None:
        """Remove the addresses, routes and rules of *runtime*."""
        self._interface_monitor.vips.release(runtime)

    def on_state(self, runtime: InstanceRuntime, change: fx.StateChanged) -> None:
        """Pass a transition to the claim listener and the notifier."""
        if State.MASTER in {change.old, change.new}:
            self._claim_listener.follow_soon()
        self._address_moves.continue_soon()
        self._notifier.on_state(runtime, change, deleted=self._retiring)

    def on_group(self, change: fx.GroupChanged) -> None:
        """Pass a transition of a sync group to the notifier."""
        self._notifier.on_group(change)

    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        """Pass an effect that may have its own notification to the notifier."""
        if isinstance(effect, fx.WatchMaster):
            self._bfd.follow_soon()
        self._notifier.on_effect(runtime, self._driver.state(runtime.key), effect)

    def on_other_addresses(self, runtime: InstanceRuntime) -> None:
        """Pass on an advert with other addresses: they may be moving."""
        self._address_moves.on_other_addresses(runtime)

    def _on_moved(self, runtime: InstanceRuntime) -> None:
        self._interface_monitor.vips.on_addresses_changed(runtime)
        self._claim_listener.follow_soon()

    def on_other_vrid(self, wire: SocketKey, packet: Received) -> None:
        """Pass on a message of a peer, or an advert for a removed instance."""
        if packet.vrid == NO_VRID:
            self._service_tracking.on_packet(wire, packet)
            self._handover.inquiry.on_packet(wire, packet)
        else:
            self._address_moves.on_other_vrid(packet, wire.family, time.time())

    def on_tick(self, now: float) -> None:
        """Check whether the IPVS process is alive."""
        spec = self._spec
        if spec is None or not spec.director_timeout or self._silent:
            return
        silent = now - self._beaten
        if silent <= spec.director_timeout:
            self._suspected = inf
            return
        # Check again after a delay: if this process was blocked, heartbeats may be waiting in the
        # channel.
        self._suspected = min(self._suspected, now)
        if now - self._suspected >= RECHECK_DELAY:
            self._silent = True
            self._driver.emit(vrrp_events.DirectorSilent(format_duration(silent)))
            self._loop.call_soon(self._miss_director)

    def _miss_director(self) -> None:
        if self._silent:  # else a heartbeat came in the same turn
            self._driver.event_for_all(ev.Faulted(_DIRECTOR))

    def _on_heartbeat(self) -> None:
        now = self._loop.time()
        silent, self._beaten = now - self._beaten, now
        if self._silent:
            self._silent = False
            self._driver.emit(vrrp_events.DirectorBack(format_duration(silent)))
            self._driver.event_for_all(ev.Healed(_DIRECTOR))

    # -- stop and periodic work

    async def _leave(self) -> None:
        """Stop cleanly: send priority 0, remove the addresses, end the scripts."""
        if self._starting is not None:
            self._starting.cancel()
        self._service_tracking.close()
        self._handover.inquiry.close()
        self._driver.stop()
        if self._heartbeats is not None:
            self._heartbeats.leave()
        self._bfd.close()
        self._claim_listener.close()
        self._address_moves.close()
        if self._spec is None and self._interface_monitor.left_behind:
            self._interface_monitor.sweep()
        self._interface_monitor.close()
        await self._tracking.close()
        await self._vip_firewall.close(TABLE_TIMEOUT)
        await self._notifier.close(SCRIPT_TIMEOUT)
        await self._script_runner.close()
        self._driver.close()

    async def _beat(self) -> None:
        while True:
            states = [instance.state for instance in self._driver.core.instances.values()]
            await self._send(Heartbeat(self._rounds, states.count(State.MASTER), len(states)))
            await asyncio.sleep(BEAT_INTERVAL)

    async def _upkeep(self) -> None:
        while True:
            await asyncio.sleep(UPKEEP_INTERVAL)
            if self._spec is not None:
                self._interface_monitor.upkeep()
                self._bfd.follow_soon()  # a source address may have changed
                self._bfd.poll(self._loop.time())
                self._driver.announce_aside(self._loop.time())
                self._driver.retry_sending()
                self._address_moves.continue_soon()
                self._service_tracking.report()
                if self._heartbeats is not None:
                    self._heartbeats.upkeep()
                if self._handover.problem is not None:
                    self._handover.store()
                self._silence.update(self._loop.time())
            self._rounds += 1

    def _send_soon(self, message: msgspec.Struct) -> None:
        self._tasks.create_task(self._send(message))

    async def _send(self, message: msgspec.Struct) -> None:
        # If the supervisor is gone, the channel closes, and the router stops.
        with contextlib.suppress(ConnectionError):
            await self._channel.send(message)


def _response(request: Request, view: object) -> Response:
    return Response(request.number, msgspec.Raw(msgspec.json.encode(view)))


def router_main(
    sock: socket.socket, run_dir: Path, emit: Emit, bfd: socket.socket | None = None
) -> int:
    """Run the router role on *sock* until its supervisor stops it or is gone."""
    allow_open_files()

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(abort_on_unhandled_error)
        channel = await Channel.connect(sock)
        await RouterRole(channel, run_dir, EventForwarder(channel, emit).emit, bfd).run()

    asyncio.run(main())
    return ExitStatus.OK
