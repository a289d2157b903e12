"""The IPVS process: probes, health, quorum, the IPVS table and FULLNAT.

It receives messages from the supervisor and applies them to the kernel. If the channel ends without
a stop message, everything stays in place for the next IPVS process to adopt.
"""

import asyncio
import contextlib
import gc
import socket
import sys
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from typing import Final, assert_never, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.director.base.component import Component
from lvskeeper.daemon.director.examination import examine
from lvskeeper.daemon.director.reconciler import Reconciler
from lvskeeper.daemon.director.services.tracked_services import TrackedServices
from lvskeeper.daemon.director.snapshot import (
    encode_view,
    served_services,
    view_director,
    view_health,
)
from lvskeeper.daemon.director.upkeep import Upkeep
from lvskeeper.daemon.ipc.bfd import MasterChanged, SessionChanged
from lvskeeper.daemon.ipc.bfd_client import BfdClient
from lvskeeper.daemon.ipc.channel import (
    Applied,
    Apply,
    Channel,
    CheckServices,
    DirectorFitness,
    Failed,
    Heartbeat,
    Mail,
    Readiness,
    Report,
    ServiceStates,
    Stop,
    Stopped,
    ToDirector,
)
from lvskeeper.daemon.ipc.event_forwarder import EventForwarder
from lvskeeper.daemon.ipc.requests import (
    CopyYoung,
    Deny,
    Examine,
    GetHandover,
    GetNode,
    GetReadiness,
    GetRecording,
    GetServed,
    GetSnapshot,
    ListOverrides,
    MergeDenials,
    MergeOverrides,
    OrderHandover,
    Override,
    Request,
    RequestError,
    Response,
    Withdraw,
)
from lvskeeper.daemon.runtime.fork import abort_on_unhandled_error
from lvskeeper.daemon.runtime.gc_pause import GC
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.director_message import DirectorMessage, Expanded
from lvskeeper.errors import ExitStatus, OperatorError, for_operator
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.system.heap import share_one_heap
from lvskeeper.kernel.system.namespace import separate_ipvs
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.director import HandoverProgressView, IpvsProcessView, OverridesView
from lvskeeper.observe.views.nodes import DirectorHealth

SWITCH_INTERVAL: Final = 0.001
"""Seconds that a thread may compute while the event loop waits; Python's default is 5 ms."""

BEAT_INTERVAL: Final = 1.0
"""Seconds between two heartbeats to the supervisor."""

SERVICE_INTERVAL: Final = 0.2
"""Seconds between two messages about the virtual servers that VRRP tracks."""

ORDER_TIMEOUT: Final = 10.0
"""Seconds that an operator's order waits for a reload to end."""


@final
class DirectorRole:
    """One IPVS process."""

    def __init__(
        self,
        channel: Channel,
        run_dir: Path,
        emit: Emit,
        client: Callable[[], IpvsClient] = IpvsClient,
        bfd: socket.socket | None = None,
        *,
        state_dir: Path | None = None,
    ) -> None:
        """*bfd* is this process's end of the connection to the bfd role.

        *state_dir* keeps what must survive a reboot.
        """
        self._channel = channel
        self._reconciler = Reconciler(
            emit, run_dir, client=client, post=self._post, state_dir=state_dir or run_dir
        )
        self._upkeep = Upkeep(self._reconciler)
        self._bfd = (
            BfdClient(asyncio.get_running_loop(), bfd, self._on_session)
            if bfd is not None
            else None
        )
        self._tracked_services = TrackedServices(self._reconciler.virtual_servers)
        self._keep = False
        self._expanded: Expanded = {}

    async def run(self) -> None:
        """Handle messages until the supervisor sends a stop or ends."""
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            works = (self._beat(), self._send_services(), *self._upkeep.tasks())
            background = [tasks.create_task(work) for work in works]
            await self._receive()
            for task in background:
                task.cancel()
        if self._bfd is not None:
            self._bfd.close()
        self._upkeep.close()
        await self._reconciler.close()
        self._channel.close()

    def _on_session(self, change: SessionChanged | MasterChanged) -> None:
        if isinstance(change, SessionChanged):
            self._reconciler.health.on_session(change)

    async def _receive(self) -> None:
        """Handle the supervisor's messages; a stop or a closed channel cancels a reload."""
        decoder: msgspec.json.Decoder[ToDirector] = msgspec.json.Decoder(ToDirector)
        applying: asyncio.Task[None] | None = None
        while (message := await self._channel.receive(decoder)) is not None:
            match message:
                case Apply():
                    applying = self._tasks.create_task(self._apply_in_turn(message, after=applying))
                case Stop(remove=remove):
                    await _drop(applying)
                    await self._stop(remove=remove)
                    return
                case SyncRole():
                    await self._reconciler.follow_role(message)
                case CheckServices(names):
                    self._reconciler.health.check_now(
                        self._tracked_services.checked_addresses(names)
                    )
                case Report():
                    for component in self._reconciler.components:
                        component.report()
                case Request():
                    self._tasks.create_task(self._reply(message))
                case _:
                    assert_never(message)
            del message  # free megabytes of configuration while waiting for the next message
        await _drop(applying)

    async def _reply(self, request: Request) -> None:
        """Answer a request for the current state, or execute an operator's order."""
        problem = None
        view: msgspec.Struct | int | None = None
        try:
            view = await self._view(request)
        except RequestError as error:
            problem = error.problem
        except (OperatorError, OSError) as failure:
            failed = for_operator(failure)
            problem = RequestError("internal", failed.message, failed.hint).problem
        if isinstance(view, IpvsProcessView):
            body = await encode_view(view)
        else:
            body = msgspec.Raw(msgspec.json.encode(view))
        await self._send(Response(request.number, body, problem))

    async def _view(self, request: Request) -> msgspec.Struct | int:  # noqa: C901, PLR0912 - a case each
        """Return the answer to a request; raise :class:`RequestError` if it is refused."""
        reconciler, now = self._reconciler, asyncio.get_running_loop().time()
        view: msgspec.Struct | int
        match request.question:
            case GetRecording():
                view = await reconciler.health.history.flight()
            case ListOverrides():
                view = await reconciler.overrides.view(None, reconciler.virtual_servers, now)
            case Override():
                view = await self._override(request.question, request.by)
            case MergeOverrides():
                view = await self._adopt_overrides(request.question)
            case Deny() | MergeDenials():
                view = await reconciler.access.execute(request.question, request.by)
            case GetNode():
                view = await self._describe_node(now)
            case GetServed():
                view = await served_services(
                    reconciler.virtual_servers, reconciler.table, reconciler.problems()
                )
                given = await reconciler.overrides.view(None, reconciler.virtual_servers, now)
                view = replace(view, leaving=reconciler.leaving.views(), orders=given.orders)
            case GetReadiness():
                view = await self._readiness(now)
            case GetHandover():
                view = await reconciler.handover.progress()
            case OrderHandover():
                view = await self._hand_over(request.question, request.by)
            case Withdraw():
                view = len(reconciler.vips.here)
                await reconciler.retrying.guarded("virtual addresses", reconciler.handover.withdraw)
            case CopyYoung():
                view = await reconciler.young.copy_all()
            case GetSnapshot(virtual_server=str(name)):
                chosen = reconciler.virtual_servers.named(name, reconciler.table)
                view = await view_director(chosen, now, table=reconciler.table)
            case Examine(with_view=with_view):
                with GC.paused():  # the views make no cycles, and collections would double the time
                    whole = await self._describe(now, is_brief=not with_view)
                    view = await examine(
                        request.question, whole, reconciler.virtual_servers, reconciler.table
                    )
            case _:
                with GC.paused():
                    view = await self._describe(now)
        return view

    async def _describe_node(self, now: float) -> DirectorHealth:
        reconciler = self._reconciler
        virtual_servers = reconciler.virtual_servers
        return replace(
            await view_health(virtual_servers, reconciler.vips.here, reconciler.table),
            denials=tuple(reconciler.access.denials.orders.values()),
            orders=await reconciler.overrides.shared(virtual_servers, now),
            shares=reconciler.spec.shares_orders,
        )

    async def _readiness(self, now: float) -> Readiness:
        reconciler = self._reconciler
        health = await view_health(reconciler.virtual_servers, (), reconciler.table)
        states = health.virtual_servers.items()
        served = tuple(name for name, service in states if service.state in {"up", "weak"})
        sync = reconciler.sync_status.view(now)
        if sync is None or sync.keeps:
            return Readiness(served)
        doubts = "; ".join(sync.doubts) or "it has not caught up with its peer yet"
        return Readiness(served, f"state_sync would not keep the connections: {doubts}")

    async def _describe(self, now: float, *, is_brief: bool = False) -> IpvsProcessView:
        """Return the state; if it *is_brief*, only as far as problems depend on it."""
        reconciler = self._reconciler
        view = await view_director(
            reconciler.virtual_servers,
            now,
            table=reconciler.table,
            tally=reconciler.health.tally,
            overrides=reconciler.overrides,
            is_brief=is_brief,
        )

        async def add(component: Component) -> None:
            nonlocal view
            view = await component.describe(view)

        for component in reconciler.components:
            if not (is_brief and component.DESCRIBES_ONLY_COUNTERS):
                await reconciler.retrying.guarded(component.describe, partial(add, component))
        return replace(
            view, refusals=reconciler.problems(), checks_late=reconciler.health.lateness.seconds
        )

    async def _hand_over(self, request: OrderHandover, by: str) -> HandoverProgressView:
        """Execute *request*; return when the kernel has it. Raises :class:`RequestError`."""
        handover = self._reconciler.handover
        if not request.cancel:
            await handover.begin(by, request.reason)
        elif handover.in_force or not request.if_needed:
            await handover.cancel(by)
        return await handover.progress()

    async def _override(self, request: Override, by: str) -> OverridesView:
        """Execute *request*; return when the kernel has it. Raises :class:`RequestError`."""
        overrides, virtual_servers = self._reconciler.overrides, self._reconciler.virtual_servers
        async with self._changing_orders() as changed:
            now = asyncio.get_running_loop().time()
            subjects, has_changed = overrides.order(request, list(virtual_servers), now, by)
            changed.update(subject.virtual for subject in subjects)
        return replace(await overrides.view(subjects, virtual_servers, now), changed=has_changed)

    async def _adopt_overrides(self, request: MergeOverrides) -> int:
        """Merge the orders of *request*; return how many virtual servers have changed.

        Raises :class:`RequestError`.
        """
        reconciler = self._reconciler
        async with self._changing_orders() as changed:
            now = asyncio.get_running_loop().time()
            changed.update(reconciler.overrides.adopt(request.orders, now))
            if changed and reconciler.virtual_servers:  # else the first configuration does it
                reconciler.overrides.follow(reconciler.spec, now)
        return len(changed)

    @contextlib.asynccontextmanager
    async def _changing_orders(self) -> AsyncIterator[set[str]]:
        """Save and apply orders after the block, which adds changed virtual servers to the set."""
        reconciler = self._reconciler
        try:
            async with asyncio.timeout(ORDER_TIMEOUT):
                await reconciler.changing.acquire()
        except TimeoutError:
            hint = "Try again when it has finished."
            raise RequestError("unavailable", "a reload is in progress", hint) from None
        try:
            changed: set[str] = set()
            yield changed
            await reconciler.retrying.guarded("overrides", reconciler.overrides.save)
            await reconciler.virtual_servers.reorder(changed)
            await reconciler.flush()
        finally:
            reconciler.changing.release()

    async def _apply_in_turn(self, message: Apply, *, after: asyncio.Task[None] | None) -> None:
        if after is not None:
            await asyncio.wait({after})
        async with self._reconciler.changing:
            answer = await self._apply_without_gc(message)
        await self._send(answer)

    async def _apply_without_gc(self, message: Apply) -> Applied | Failed:
        gc.collect()  # the freeze below would keep older garbage for ever
        # A new configuration creates no garbage, but the collector would scan it repeatedly.
        with GC.paused():
            try:
                return await self._apply(message)
            finally:
                # Exclude the new objects from later collections, because they stay.
                gc.freeze()

    async def _apply(self, message: Apply) -> Applied | Failed:
        spec = await _read(message.spec, self._expanded)
        self._keep = spec.keep_on_stop
        intact = True
        try:
            spec = await self._reconciler.completed(spec)
            async with self._reconciler.prepared(spec, reload=message.reload):
                intact = False
                outcome = await self._reconciler.apply(spec)
        except (OperatorError, OSError) as failure:
            error = for_operator(failure)
            return Failed(message.generation, error.message, error.hint, error.status, intact)
        self._tracked_services.tracked = dict(spec.tracked)
        return Applied(
            message.generation,
            outcome.operations,
            outcome.refused,
            len(spec.virtual_servers),
            sum(len(item.real_servers) for item in spec.virtual_servers),
            changes=dict(outcome.kinds),
            idle=self._reconciler.is_idle(spec),
        )

    async def _beat(self) -> None:
        while True:
            table = self._reconciler.table
            good, total = self._reconciler.virtual_servers.count_up(table)
            await self._send(Heartbeat(self._upkeep.rounds, good, total, self._fitness()))
            await asyncio.sleep(BEAT_INTERVAL)

    def _fitness(self) -> DirectorFitness:
        shortage = self._reconciler.health.shortages.current(asyncio.get_running_loop().time())
        return DirectorFitness(
            problem=f"its checks cannot run: {shortage}" if shortage else "",
            has_connections=self._reconciler.exchange.outlook.is_filled,
        )

    async def _send_services(self) -> None:
        """Send the router what this director can serve, except in the middle of a reload."""
        services = self._tracked_services
        while True:
            if services.tracked and not self._reconciler.changing.locked():
                now = asyncio.get_running_loop().time()
                await self._send(ServiceStates(services.states(now, self._reconciler.table)))
            await asyncio.sleep(SERVICE_INTERVAL if services.tracked else BEAT_INTERVAL)

    async def _send(self, message: msgspec.Struct) -> None:
        # If the supervisor has exited, the channel closes too, which ends this process.
        with contextlib.suppress(ConnectionError):
            await self._channel.send(message)

    def _post(self, mail: Mail) -> None:
        """Send a mail through the supervisor, in the order of the calls."""
        self._tasks.create_task(self._send(mail))

    async def _stop(self, *, remove: bool) -> None:
        kept = not remove or self._keep
        left = () if kept else await self._reconciler.remove_all()
        await self._send(Stopped(kept=kept, left=left))


async def _read(encoded: msgspec.Raw, known: Expanded) -> DirectorSpec:
    """Return the spec of an *encoded* message, without blocking the event loop."""
    message = msgspec.json.decode(encoded, type=DirectorMessage)
    time_slice = TimeSlice()
    virtual_servers = []
    for virtual in message.virtual_servers(known):
        virtual_servers.append(virtual)
        await time_slice.yield_if_used()
    return replace(message.spec, virtual_servers=tuple(virtual_servers))


async def _drop(task: asyncio.Task[None] | None) -> None:
    """Cancel *task* and wait for its end."""
    if task is not None:
        task.cancel()
        await asyncio.wait({task})


def director_main(
    sock: socket.socket,
    run_dir: Path,
    emit: Emit,
    bfd: socket.socket | None = None,
    state_dir: Path | None = None,
) -> int:
    """Run the IPVS process on *sock* until its supervisor stops it or ends."""
    share_one_heap()
    separate_ipvs()

    async def main() -> None:
        sys.setswitchinterval(SWITCH_INTERVAL)
        asyncio.get_running_loop().set_exception_handler(abort_on_unhandled_error)
        channel = await Channel.connect(sock)
        forwarder = EventForwarder(channel, emit)
        await DirectorRole(channel, run_dir, forwarder.emit, bfd=bfd, state_dir=state_dir).run()

    asyncio.run(main())
    return ExitStatus.OK
