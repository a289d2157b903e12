"""The IPVS process of a dry run: runs the checks, reads the kernel, and reports what it would do.

It cannot write anything. Its spec has no scripts, FIFOs, mails and addresses, its IPVS socket only
sends read requests, and it only compares the sysctls.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from math import inf
from pathlib import Path
from typing import Final, assert_never, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.health.pool_effects import (
    BackupsRest,
    BackupsServe,
    PoolEffect,
    QuorumGained,
    QuorumLost,
    ServerDown,
    ServerUp,
)
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.director.addresses.host_addresses import HostAddresses
from lvskeeper.daemon.director.addresses.vip_placement import VipPlacement
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.base.state_file import StateFile
from lvskeeper.daemon.director.base.sysctls import ManagedSysctls
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.director.examination import examine
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.notifications import DirectorNotifier
from lvskeeper.daemon.director.services.override_file import OverrideFile
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.director.snapshot import encode_view, served_services, view_director
from lvskeeper.daemon.ipc.channel import (
    Applied,
    Apply,
    Channel,
    CheckServices,
    Failed,
    Heartbeat,
    Report,
    Stop,
    Stopped,
    ToDirector,
)
from lvskeeper.daemon.ipc.event_forwarder import EventForwarder
from lvskeeper.daemon.ipc.requests import (
    Deny,
    Examine,
    GetRecording,
    GetServed,
    ListOverrides,
    MergeDenials,
    MergeOverrides,
    Override,
    Request,
    Response,
)
from lvskeeper.daemon.planning.change import Change, Effect
from lvskeeper.daemon.planning.director_start import is_idle, plan
from lvskeeper.daemon.runtime.fork import abort_on_unhandled_error
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.common import MailSpec, Script
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.reader import ReadingSocket
from lvskeeper.kernel.system.namespace import separate_ipvs
from lvskeeper.observe.events import dry_run as events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.director import OverridesView
from lvskeeper.observe.views.snapshot import ErrorView
lazy from lvskeeper.core.health.pool import Serving

BEAT_INTERVAL: Final = 1.0
"""Seconds between two heartbeats to the supervisor."""

POLL_INTERVAL: Final = 2.0
"""Seconds between two checks of the kernel while no health check changes anything."""

REPORT_DELAY: Final = 10.0
"""Seconds before a difference caused by another program is reported. The real daemon checks at
other times than the dry run, so short-lived differences between the two are normal."""

POLL_SHARE: Final = 0.1
"""Share of one core that the checks of the kernel may use; a big table is checked less often."""

LEFT_OUT: Final = "VRRP, BFD, lvs_sync_daemon, state_sync"


def reading_client() -> IpvsClient:
    """Return a client that only reads, and loads no module."""
    return IpvsClient(ReadingSocket, load=lambda: None)


def harmless(spec: DirectorSpec) -> DirectorSpec:
    """Return *spec* with its services and checks, but without anything that has other effects."""
    return DirectorSpec(
        router_id=spec.router_id,
        virtual_servers=tuple(map(_harmless, spec.virtual_servers)),
        pools=spec.pools,
        script_security=spec.script_security,
        mail=MailSpec(),
    )


def _harmless(virtual: VirtualServerSpec) -> VirtualServerSpec:
    servers = (
        replace(server, notify_up=None, notify_down=None, mail=False)
        for server in virtual.real_servers
    )
    return replace(
        virtual,
        real_servers=tuple(servers),
        quorum_up=None,
        quorum_down=None,
        failover_up=None,
        failover_down=None,
        mail=False,
        vip_device="",
        announce=False,
    )


@final
class DryRun:
    """The role in a dry run; *beside* is the runtime directory of the real daemon."""

    def __init__(
        self,
        channel: Channel,
        beside: Path,
        emit: Emit,
        client: Callable[[], IpvsClient] = reading_client,
    ) -> None:
        self._channel = channel
        self._beside = beside
        self._emit = emit
        self._make_client = client
        self._table: IpvsTable | None = None
        self._spec = DirectorSpec()
        self._health = HealthLoop(self._on_effects, lambda *_: None, emit)
        self._host = HostAddresses()
        self._vips = VipPlacement(emit, self._host, (), self._health.pause, lambda: None)
        self._notifier = DirectorNotifier(emit, lambda _mail: None)
        self._virtual_servers = VirtualServers(emit, self._notifier, OverrideFile(beside).load())
        self._sysctls = ManagedSysctls(emit, beside)
        self._retrying = Retrying(emit)
        self._changed = asyncio.Event()
        self._comparing = asyncio.Lock()
        self._differences = ReportedProblems[Event]()
        self._differed = False
        self._since: dict[str, float] = {}
        """When each current difference was first seen, in monotonic seconds."""
        self._rounds = 0

    async def run(self) -> None:
        """Follow the supervisor's messages until it sends a stop or is gone."""
        self._emit(events.DryRunBegan(str(self._beside), LEFT_OUT))
        async with asyncio.TaskGroup() as tasks:
            background = [
                tasks.create_task(work) for work in (self._beat(), self._compare_forever())
            ]
            await self._follow_supervisor()
            for task in background:
                task.cancel()
        await self._health.close()
        self._host.close()
        await self._notifier.close(0.0)
        self._channel.close()

    async def _follow_supervisor(self) -> None:
        decoder: msgspec.json.Decoder[ToDirector] = msgspec.json.Decoder(ToDirector)
        while (message := await self._channel.receive(decoder)) is not None:
            match message:
                case Apply():
                    await self._send(await self._apply(message))
                case Stop():
                    await self._send(Stopped(kept=True))
                    return
                case Request():
                    await self._send(await self._answer(message))
                case SyncRole() | CheckServices() | Report():
                    pass
                case _:
                    assert_never(message)

    async def _apply(self, message: Apply) -> Applied | Failed:
        spec = read_director(message.spec)
        intact = True
        try:
            if self._table is not None or not is_idle(spec, self._beside):
                table = await self._open_table()
                intact = False
                await self._adopt(spec, table)
        except OperatorError as error:
            return Failed(message.generation, error.message, error.hint, error.status, intact)
        servers = sum(len(item.real_servers) for item in spec.virtual_servers)
        return Applied(message.generation, 0, 0, len(spec.virtual_servers), servers)

    async def _open_table(self) -> IpvsTable:
        if self._table is None:
            client = self._make_client()
            client.open()
            self._table = IpvsTable(client, self._emit)
        return self._table

    async def _adopt(self, spec: DirectorSpec, table: IpvsTable) -> None:
        async with self._comparing:
            harmless_spec = harmless(spec)
            await self._vips.prepare(harmless_spec)
            past = StateFile(self._beside).load().past
            async with self._health.hold():
                await self._virtual_servers.adopt(harmless_spec, table, past)
                self._spec = spec
                self._vips.follow(harmless_spec, self._virtual_servers)
                await self._health.replace(self._virtual_servers.pools)
            self._sysctls.check(replace(spec, manage_sysctls=False), table.traits)
            await self._compare(table, own_change=True, first=True)

    def _on_effects(self, name: str, effects: list[PoolEffect[DestKey]]) -> None:
        if self._virtual_servers.on_effects(name, effects):
            self._changed.set()
        virtual = next(item for item in self._spec.virtual_servers if item.name == name)
        for what, script in _scripts(virtual, effects):
            self._emit(events.WouldDo(f"run {what}: {script.argv[0]}", Effect.NOTHING, "scripts"))

    async def _compare_forever(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL):
                    await self._changed.wait()
            started = time.monotonic()
            await self._retrying.guarded("virtual addresses", self._vips.check)
            await self._retrying.guarded("table", self._compare_again)
            self._rounds += 1
            await asyncio.sleep((time.monotonic() - started) / POLL_SHARE)

    async def _compare_again(self) -> None:
        async with self._comparing:
            own_change = self._changed.is_set()
            self._changed.clear()
            if self._table is not None:
                await self._compare(self._table, own_change=own_change)

    async def _compare(self, table: IpvsTable, *, own_change: bool, first: bool = False) -> None:
        """Compare the kernel with the desired state.

        *own_change*: a health check may have caused the differences, and not only other programs.
        """
        self._virtual_servers.take_changed()
        health: dict[str, tuple[Serving[DestKey], bool]] = {}
        time_slice = TimeSlice()
        for item in self._virtual_servers:
            health[item.spec.name] = item.pool.serving(), item.pool.is_served
            await time_slice.yield_if_used()
        changes = await asyncio.to_thread(plan, self._spec, table.client, self._beside, health)
        self._report(changes, own_change=own_change, first=first)

    def _report(self, changes: Iterable[Change], *, own_change: bool, first: bool) -> None:
        found = {change.what: change for change in changes}
        now = time.monotonic()
        self._since = {what: -inf if own_change else self._since.get(what, now) for what in found}
        lasting = {
            what: events.WouldDo(what, change.impact, change.area)
            for what, change in found.items()
            if now - self._since[what] >= REPORT_DELAY
        }
        for event in self._differences.update("kernel", lasting):
            self._emit(event)
        if not found and (first or self._differed):
            up, servers = self._virtual_servers.count_up()
            self._emit(events.WouldDoNothing(len(self._virtual_servers), up, servers))
        self._differed = bool(lasting)

    async def _answer(self, request: Request) -> Response:
        now = asyncio.get_running_loop().time()
        body = msgspec.Raw(b"null")
        match request.question:
            case GetRecording():
                body = msgspec.Raw(msgspec.json.encode(await self._health.history.flight()))
            case ListOverrides():
                body = msgspec.Raw(msgspec.json.encode(OverridesView(now, ())))
            case GetServed():
                served = await served_services(self._virtual_servers, self._table, ())
                body = msgspec.Raw(msgspec.json.encode(served))
            case Override() | Deny() | MergeDenials() | MergeOverrides():
                problem = ErrorView(
                    "refused", "a dry run changes nothing", "Send the request to the real daemon."
                )
                return Response(request.number, body, problem)
            case _:
                view = await view_director(
                    self._virtual_servers, now, table=self._table, tally=self._health.tally
                )
                if isinstance(request.question, Examine):
                    found = await examine(
                        request.question, view, self._virtual_servers, self._table
                    )
                    body = msgspec.Raw(msgspec.json.encode(found))
                else:
                    body = await encode_view(view)
        return Response(request.number, body)

    async def _beat(self) -> None:
        while True:
            good, total = self._virtual_servers.count_up()
            await self._send(Heartbeat(self._rounds, good, total))
            await asyncio.sleep(BEAT_INTERVAL)

    async def _send(self, message: msgspec.Struct) -> None:
        # If the supervisor is gone, the channel closes, and that ends the role.
        with contextlib.suppress(ConnectionError):
            await self._channel.send(message)


def _scripts(
    virtual: VirtualServerSpec, effects: Iterable[PoolEffect[DestKey]]
) -> Iterator[tuple[str, Script]]:
    """Yield the scripts that a daemon would run for *effects*, each with its keyword and owner."""
    servers = {server_key(server): server for server in virtual.real_servers}
    for effect in effects:
        match effect:
            case ServerUp(key=key):
                what, script = f"notify_up of {key}", servers[key].notify_up
            case ServerDown(key=key):
                what, script = f"notify_down of {key}", servers[key].notify_down
            case QuorumGained():
                what, script = f"quorum_up of {virtual.name}", virtual.quorum_up
            case QuorumLost():
                what, script = f"quorum_down of {virtual.name}", virtual.quorum_down
            case BackupsServe():
                what, script = f"failover_up of {virtual.name}", virtual.failover_up
            case BackupsRest():
                what, script = f"failover_down of {virtual.name}", virtual.failover_down
            case _:
                continue
        if script is not None:
            yield what, script


def dry_run_main(sock: socket.socket, beside: Path, emit: Emit) -> int:
    """Run the IPVS process of a dry run on *sock* until its supervisor stops it or is gone."""
    separate_ipvs()

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(abort_on_unhandled_error)
        channel = await Channel.connect(sock)
        await DryRun(channel, beside, EventForwarder(channel, emit).emit).run()

    asyncio.run(main())
    return ExitStatus.OK
