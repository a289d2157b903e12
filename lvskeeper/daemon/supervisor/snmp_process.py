"""Runs the SNMP process, and gives it the configuration, the events and the roles' views."""

import asyncio
import contextlib
import socket
from pathlib import Path
from typing import final, override

import msgspec

from lvskeeper.daemon.ipc.channel import Channel, Loaded
from lvskeeper.daemon.ipc.requests import NOTHING, GetSnapshot, RequestError
from lvskeeper.daemon.ipc.snmp import FORWARDED, Connection, Events, FromSnmp, GetView, Specs, View
from lvskeeper.daemon.runtime.fork import ForkedChild
from lvskeeper.daemon.supervisor.request_handler import RequestHandler
from lvskeeper.daemon.supervisor.role_manager import RoleManager
from lvskeeper.daemon.supervisor.side_process import SideProcess
from lvskeeper.observe.events import notify as notify_events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
lazy from lvskeeper.daemon.snmp.agent import snmp_main


@final
class SnmpProcess(SideProcess):
    """Keeps the SNMP process running until :meth:`close`. Nothing else ever waits for it."""

    NAME = "snmp"
    END_TIMEOUT = 2.0  # for its last traps

    def __init__(
        self, run_dir: Path, roles: RoleManager, handler: RequestHandler, emit: Emit, after: int
    ) -> None:
        """Events with numbers above *after* become traps."""
        super().__init__(emit)
        self._run_dir = run_dir
        self._roles = roles
        self._handler = handler
        self._forwarded = after
        self._specs: Specs | None = None
        self._channel: Channel | None = None
        self.problems: tuple[Problem, ...] = ()
        """Why snmpd gets no answers."""

    @override
    async def _configure(self, loaded: Loaded) -> None:
        self._specs = Specs(loaded.snmp, loaded.spec, loaded.router)
        if self._channel is not None:
            self._tasks.create_task(self._send(self._channel, self._specs))

    @override
    def _main(self, sock: socket.socket) -> int:
        return snmp_main(sock, self._run_dir)

    @override
    async def _serve(self, child: ForkedChild) -> None:
        channel = await Channel.connect(child.sock)
        decoder: msgspec.json.Decoder[FromSnmp] = msgspec.json.Decoder(FromSnmp)
        assert self._specs is not None
        self._channel = channel
        try:
            await self._send(channel, self._specs)
            async with asyncio.TaskGroup() as tasks:
                following = tasks.create_task(self._follow(channel))
                while (message := await channel.receive(decoder)) is not None:
                    if isinstance(message, GetView):
                        tasks.create_task(self._reply(channel, message))
                    else:
                        self._report(message)
                following.cancel()
        finally:
            channel.offer(self._new_events())
            channel.close()
            self._channel = None

    async def _follow(self, channel: Channel) -> None:
        while True:
            await self._handler.event_history.until_after(self._forwarded)
            await self._send_new_events(channel)

    async def _reply(self, channel: Channel, request: GetView) -> None:
        body = NOTHING
        with contextlib.suppress(RequestError):
            body = (
                await self._handler.query_role(self._roles.slots[request.role], GetSnapshot())
            ).body
        await self._send_new_events(channel)
        await self._send(channel, View(request.role, body))

    async def _send(self, channel: Channel, message: Specs | View | Events) -> None:
        with contextlib.suppress(ConnectionError):  # the process is started again
            await channel.send(message)

    async def _send_new_events(self, channel: Channel) -> None:
        events = self._new_events()
        if events.entries:
            await self._send(channel, events)

    def _new_events(self) -> Events:
        ring, found = self._handler.event_history.ring, []
        while entries := ring.after(self._forwarded)[0]:
            found += [entry for entry in entries if entry.event in FORWARDED]
            self._forwarded = entries[-1].number
        return Events(found)

    def _report(self, news: Connection) -> None:
        if news.problem:
            text = f"SNMP: {news.socket}: {news.problem}"
            self.problems = (Problem.of(ProblemKind.SNMP_FAILS, "", text),)
            self._emit(notify_events.SnmpFailed(news.socket, news.problem))
        else:
            self.problems = ()
            self._emit(notify_events.SnmpConnected(news.socket))
