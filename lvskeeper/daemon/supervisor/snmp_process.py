"""Runs the SNMP process, and gives it the configuration, the events and the roles' views."""

import asyncio
import contextlib
import socket
import time
from pathlib import Path
from typing import Final, final

import msgspec

from lvskeeper.daemon.ipc.channel import Channel, Loaded
from lvskeeper.daemon.ipc.requests import NOTHING, GetSnapshot, RequestError
from lvskeeper.daemon.ipc.snmp import FORWARDED, Connection, Events, FromSnmp, GetView, Specs, View
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.fork import describe_status, end_child, fork_child
from lvskeeper.daemon.supervisor.request_handler import RequestHandler
from lvskeeper.daemon.supervisor.role_manager import RoleManager
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events import notify as notify_events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration

END_TIMEOUT: Final = 2.0
"""Seconds. How long the process may send its last traps."""


@final
class SnmpProcess:
    """Keeps the SNMP process running until :meth:`close`. Nothing else ever waits for it."""

    def __init__(
        self, run_dir: Path, roles: RoleManager, handler: RequestHandler, emit: Emit, after: int
    ) -> None:
        """Events with numbers above *after* become traps."""
        self._run_dir = run_dir
        self._roles = roles
        self._handler = handler
        self._emit = emit
        self._forwarded = after
        self._specs: Specs | None = None
        self._channel: Channel | None = None
        self._running: asyncio.Task[None] | None = None

    def apply(self, loaded: Loaded, tasks: asyncio.TaskGroup) -> None:
        """Serve the configuration *loaded*, which the roles have applied."""
        self._specs = Specs(loaded.snmp, loaded.spec, loaded.router)
        if self._running is None:
            self._running = tasks.create_task(self._run())
        elif self._channel is not None:
            tasks.create_task(self._send(self._channel, self._specs))

    async def close(self) -> None:
        """End the process after sending it the last events."""
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait({self._running})
        self._handler.snmp_problem = ""

    def _main(self, sock: socket.socket) -> int:
        from lvskeeper.daemon.snmp.agent import snmp_main

        return snmp_main(sock, self._run_dir)

    async def _run(self) -> None:
        backoff = Backoff(first=0.5, longest=30.0, stable_after=60.0)
        while True:
            born = time.monotonic()
            try:
                child = fork_child("snmp", self._main, die_with_parent=True)
            except OSError as error:
                why = error.strerror or str(error)
            else:
                try:
                    await self._serve(await Channel.connect(child.sock))
                finally:
                    child.release()
                    why = describe_status(await end_child(child, END_TIMEOUT))
            pause = backoff.next(time.monotonic() - born)
            self._emit(events.RoleDied("snmp", why, format_duration(pause)))
            await asyncio.sleep(pause)

    async def _serve(self, channel: Channel) -> None:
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
            await self._send(channel)

    async def _reply(self, channel: Channel, request: GetView) -> None:
        body = NOTHING
        with contextlib.suppress(RequestError):
            body = (
                await self._handler.query_role(self._roles.slots[request.role], GetSnapshot())
            ).body
        await self._send(channel)
        await self._send(channel, View(request.role, body))

    async def _send(self, channel: Channel, message: Specs | View | None = None) -> None:
        """Send *message*, or else the new events."""
        if message is not None or (events := self._new_events()).entries:
            with contextlib.suppress(ConnectionError):  # the process is started again
                await channel.send(message or events)

    def _new_events(self) -> Events:
        ring, found = self._handler.event_history.ring, []
        while entries := ring.after(self._forwarded)[0]:
            found += [entry for entry in entries if entry.event in FORWARDED]
            self._forwarded = entries[-1].number
        return Events(found)

    def _report(self, news: Connection) -> None:
        self._handler.snmp_problem = news.problem and f"{news.socket}: {news.problem}"
        if news.problem:
            self._emit(notify_events.SnmpFailed(news.socket, news.problem))
        else:
            self._emit(notify_events.SnmpConnected(news.socket))
