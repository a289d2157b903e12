"""Keeps the check process running while the configuration uses a ``vrrp_check``.

As a fork of the supervisor, it needs less memory than a script host.
"""

import asyncio
import contextlib
import json
import socket
import time
from typing import Final, final

from lvskeeper.daemon.ipc.checks import PING, RELOAD
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.fork import describe_status, end_child, fork_child
from lvskeeper.daemon.runtime.unusable_tls_files import UnusableTlsFiles
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration

NAME: Final = "checks"
PING_INTERVAL: Final = 10.0
MISSED_PINGS: Final = 3
"""After so many pings without an answer, the process counts as stuck."""
END_TIMEOUT: Final = 1.0
READ_SIZE: Final = 4096


@final
class CheckProcess:
    """Starts the process again whenever it ends; *router* is its end of the router's socket."""

    def __init__(self, router: socket.socket, emit: Emit, tasks: asyncio.TaskGroup) -> None:
        self._router: Final = router
        self._emit: Final = emit
        self.tls_files: Final = UnusableTlsFiles(emit)
        self._channel: socket.socket | None = None
        self._running: Final = tasks.create_task(self._run())

    def reload(self) -> None:
        """Let the process drop what it keeps for the checks of the old configuration."""
        self._send(RELOAD)

    async def close(self) -> None:
        """End the process."""
        self._running.cancel()
        await asyncio.wait({self._running})

    def _send(self, message: bytes) -> None:
        if self._channel is not None:
            with contextlib.suppress(OSError):  # the process has ended
                self._channel.send(message)

    def _main(self, sock: socket.socket) -> int:
        from lvskeeper.daemon.tracking.check_process import checks_main

        return checks_main(sock, self._router)

    async def _run(self) -> None:
        backoff = Backoff(first=0.5, longest=30.0, stable_after=60.0)
        while True:
            born = time.monotonic()
            try:
                child = fork_child(NAME, self._main, die_with_parent=True)
            except OSError as error:
                why = error.strerror or str(error)
            else:
                try:
                    with contextlib.suppress(ConnectionError), child.sock:
                        await self._watch(child.sock)
                finally:
                    self.tls_files.update(())
                    child.release()
                    why = describe_status(await end_child(child, END_TIMEOUT))
            pause = backoff.next(time.monotonic() - born)
            self._emit(events.RoleDied(NAME, why, format_duration(pause)))
            await asyncio.sleep(pause)

    async def _watch(self, channel: socket.socket) -> None:
        """Return when the process has ended, or is stuck."""
        channel.setblocking(False)
        self._channel, missed, unread = channel, 0, b""
        while missed <= MISSED_PINGS:
            try:
                async with asyncio.timeout(PING_INTERVAL):
                    data = await asyncio.get_running_loop().sock_recv(channel, READ_SIZE)
                if not data:
                    return
                *lines, unread = (unread + data).split(b"\n")
                for line in filter(None, lines):
                    self.tls_files.update(json.loads(line))
                missed = 0
            except TimeoutError:
                missed += 1
                self._send(PING)
        self._emit(events.RoleStuck(NAME, format_duration(MISSED_PINGS * PING_INTERVAL)))
