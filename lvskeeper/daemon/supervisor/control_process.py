"""The supervisor's side of the control socket: runs the control process and answers its requests.

The control socket opens after the first configuration is applied. The control process starts when
the first client connects, because many daemons never have one. It is restarted whenever it exits or
is stuck. No other process depends on it.
"""

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final, final, override

import msgspec

from lvskeeper.daemon.control.listen import open_web
from lvskeeper.daemon.control.process import BEAT_INTERVAL, control_main, listen
from lvskeeper.daemon.ipc.channel import Channel, Heartbeat, Loaded
from lvskeeper.daemon.ipc.requests import (
    AccessRules,
    ControlFacts,
    ControlProblem,
    FromControl,
    MastersChanged,
    NodesChanged,
    OrdersCompared,
    Request,
    Response,
    WebRefusals,
)
from lvskeeper.daemon.runtime.fork import ForkedChild, keep_private, share
from lvskeeper.daemon.supervisor.side_process import SideProcess
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.snapshot import SOCKET_NAME
from lvskeeper.units import format_duration
lazy from lvskeeper.daemon.control.node_changes import event_of

MISSED_BEATS: Final = 6
"""Missed heartbeats after which the process counts as stuck.

The limit is generous because the process has a low priority, and a large answer takes it seconds.
"""


@final
class ControlProcess(SideProcess):
    """Runs the control process, which serves the control socket."""

    NAME = "control"
    END_TIMEOUT = 2.0

    def __init__(
        self,
        run_dir: Path,
        emit: Emit,
        answer: Callable[[Request], Awaitable[Response]],
        on_facts: Callable[[ControlFacts], None],
        web: str,
        *,
        dry_run: bool,
    ) -> None:
        """*answer* must answer every request within a limited time.

        *web* is the address of the status page, or empty. Raises :class:`OperatorError` if that
        address cannot be opened.
        """
        super().__init__(emit)
        self._web = open_web(web) if web else None
        self._run_dir = run_dir
        self._dry_run = dry_run
        self._answer = answer
        self._on_facts = on_facts
        self._rules: AccessRules | None = None
        self._listener: socket.socket | None = None
        """The control socket, until the first process has it."""
        self._needed = asyncio.Event()
        """Set when the first control process must start."""
        self._channel: Channel | None = None
        self._missed_beats = 0.0
        self.orders_at: float | None = None
        """Monotonic time of the last comparison of orders with the other nodes."""

    @override
    async def _configure(self, loaded: Loaded) -> None:
        """Apply the access rules of *loaded*; open the control socket at the first call."""
        before, rules = self._rules, self._rules_of(loaded)
        self._rules = rules
        if rules != AccessRules() or self._web is not None:
            # Start the process now: only it can look up groups, talk to other nodes, and take
            # samples.
            self._needed.set()
        if before is None:
            with contextlib.suppress(OSError):  # the process retries, and reports a failure
                self._listener = listen(self._run_dir / SOCKET_NAME)
                keep_private(self._listener)
        elif rules != before and self._channel is not None:
            with contextlib.suppress(ConnectionError):
                await self._channel.send(rules)

    def _rules_of(self, loaded: Loaded) -> AccessRules:
        if self._dry_run:
            # A dry run leaves its ports to the daemon that serves.
            return msgspec.structs.replace(loaded.control, cluster=None, web=None)
        return loaded.control

    @override
    async def close(self) -> None:
        """End the control process, and close the socket."""
        await super().close()
        if self._listener is not None:
            self._listener.close()

    @override
    async def _wait_until_needed(self) -> None:
        """Let the first process wait for a client, or until it is needed for something else."""
        if self._listener is None:
            return
        loop = asyncio.get_running_loop()
        loop.add_reader(self._listener, self._needed.set)
        try:
            await self._needed.wait()
        finally:
            loop.remove_reader(self._listener)

    @override
    def _fork(self) -> ForkedChild:
        """Start a process; the first one gets the control socket, later ones open a new one."""
        if self._listener is None:
            return super()._fork()
        share(self._listener)
        try:
            return super()._fork()
        finally:
            self._listener.close()
            self._listener = None

    @override
    def _main(self, sock: socket.socket) -> int:
        return control_main(sock, self._run_dir, self._web, self._listener)

    @override
    async def _serve(self, child: ForkedChild) -> None:
        """Answer the requests of one process until it ends."""
        watching = self._tasks.create_task(self._kill_when_stuck(child))
        try:
            channel = self._channel = await Channel.connect(child.sock)
            decoder: msgspec.json.Decoder[FromControl | Heartbeat] = msgspec.json.Decoder(
                FromControl | Heartbeat
            )
            # An invalid message ends the process too; a new one starts after a pause.
            with contextlib.suppress(ConnectionError, ValueError):
                assert self._rules is not None
                await channel.send(self._rules)
                while (message := await channel.receive(decoder)) is not None:
                    match message:
                        case Heartbeat():
                            self._missed_beats = 0
                        case Request():
                            self._tasks.create_task(self._reply(channel, message))
                        case ControlFacts():
                            self._on_facts(message)
                        case ControlProblem(message=reason, hint=hint):
                            self._emit(events.UpkeepFailed(reason, hint))
                        case WebRefusals(client, reason, total):
                            self._emit(events.WebClientRefused(client, reason, total))
                        case OrdersCompared(at=at):
                            self.orders_at = at
                        case NodesChanged() | MastersChanged():
                            self._emit(event_of(message))
        finally:
            watching.cancel()
            if self._channel is not None:
                self._channel.close()
                self._channel = None

    async def _kill_when_stuck(self, child: ForkedChild) -> None:
        # Count sleeps instead of elapsed time, so that a stall of the supervisor is not blamed on
        # the process.
        self._missed_beats = 0
        while self._missed_beats < MISSED_BEATS:
            before = _cpu_seconds(child.pid)
            await asyncio.sleep(BEAT_INTERVAL)
            cpu_time = _cpu_seconds(child.pid) - before
            if cpu_time:
                # If the process ran at all, count only its CPU time: on a busy machine it gets
                # little, and a successor would get no more.
                self._missed_beats += cpu_time / BEAT_INTERVAL
            else:
                self._missed_beats += 1
        self._emit(events.RoleStuck(self.NAME, format_duration(MISSED_BEATS * BEAT_INTERVAL)))
        os.kill(child.pid, signal.SIGKILL)

    async def _reply(self, channel: Channel, request: Request) -> None:
        reply = await self._answer(request)
        with contextlib.suppress(ConnectionError):
            await channel.send(reply)


def _cpu_seconds(pid: int) -> float:
    """Return the CPU time of the main thread of *pid*; 0 if the kernel does not say."""
    with contextlib.suppress(OSError, ValueError):
        return int(Path(f"/proc/{pid}/schedstat").read_bytes().partition(b" ")[0]) / 1e9
    return 0.0
