"""Keeps the check process running while the configuration uses a ``vrrp_check``.

As a fork of the supervisor, it needs less memory than a script host.
"""

import asyncio
import contextlib
import json
import socket
from typing import Final, final, override

from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.ipc.checks import PING, RELOAD
from lvskeeper.daemon.runtime.fork import ForkedChild
from lvskeeper.daemon.runtime.unusable_tls_files import UnusableTlsFiles
from lvskeeper.daemon.supervisor.side_process import SideProcess
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration
lazy from lvskeeper.daemon.tracking.check_process import checks_main

PING_INTERVAL: Final = 10.0
MISSED_PINGS: Final = 3
"""After so many pings without an answer, the process counts as stuck."""
READ_SIZE: Final = 4096


@final
class CheckProcess(SideProcess):
    """Runs the check process; *router* is its end of the router's socket.

    The router's first orders wait in that socket until the process is up.
    """

    NAME = "checks"
    END_TIMEOUT = 1.0

    def __init__(self, router: socket.socket, emit: Emit) -> None:
        super().__init__(emit)
        self._router: Final = router
        self.tls_files: Final = UnusableTlsFiles(emit)
        self._channel: socket.socket | None = None

    @override
    async def _configure(self, loaded: Loaded) -> None:
        """Let the process drop what it keeps for the checks of the old configuration."""
        self._send(RELOAD)

    def _send(self, message: bytes) -> None:
        if self._channel is not None:
            with contextlib.suppress(OSError):  # the process has ended
                self._channel.send(message)

    @override
    def _main(self, sock: socket.socket) -> int:
        return checks_main(sock, self._router)

    @override
    async def _serve(self, child: ForkedChild) -> None:
        try:
            with contextlib.suppress(ConnectionError), child.sock:
                await self._watch(child.sock)
        finally:
            self.tls_files.update(())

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
        self._emit(events.RoleStuck(self.NAME, format_duration(MISSED_PINGS * PING_INTERVAL)))
