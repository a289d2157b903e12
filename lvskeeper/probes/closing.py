"""Closes connections to servers that send a greeting (MySQL, SSH) without a reset.

The greeting arrives after the end of a TCP_CHECK. The kernel would answer it with a reset, unless
the connection stays open for a moment and the greeting is read. That costs a fifth of a check, so
it is done only for servers that greet, or that may do so.
"""

import contextlib
import socket
from asyncio import AbstractEventLoop, TimerHandle
from collections import deque
from collections.abc import Hashable
from typing import Final, final

GREETING_TIMEOUT: Final = 0.1
"""Seconds. Time that a greeting has to arrive."""
MAX_CLOSING: Final = 512
"""The limit of connections that wait for a greeting; further ones are closed at once."""
MAX_GREETING: Final = 65_536


@final
class ClosingSockets:
    """Closes connections after their checks, once a greeting has arrived or the time is over."""

    def __init__(self, loop: AbstractEventLoop) -> None:
        self._loop: Final = loop
        self._waiting: Final[deque[tuple[float, Hashable, socket.SocketType]]] = deque()
        self._timer: TimerHandle | None = None
        self._silent: Final[set[Hashable]] = set()
        """Servers that do not send a greeting."""

    def wants(self, server: Hashable) -> bool:
        """Return whether to pass a connection to *server* to :meth:`add`."""
        return server not in self._silent and len(self._waiting) < MAX_CLOSING

    def add(self, server: Hashable, sock: socket.SocketType) -> None:
        """Close *sock* for sending, and completely a little later."""
        with contextlib.suppress(OSError):  # the server has already closed it
            sock.shutdown(socket.SHUT_WR)
        self._waiting.append((self._loop.time() + GREETING_TIMEOUT, server, sock))
        if self._timer is None:
            self._timer = self._loop.call_later(GREETING_TIMEOUT, self._sweep)

    def forget_servers(self) -> None:
        """Find out again which servers send a greeting."""
        self._silent.clear()

    def close(self) -> None:
        """Close all connections at once."""
        if self._timer is not None:
            self._timer.cancel()
        while self._waiting:
            self._waiting.popleft()[-1].close()

    def _sweep(self) -> None:
        # Include the next few milliseconds, so that many connections share a timer.
        soon = self._loop.time() + GREETING_TIMEOUT / 4
        while self._waiting and self._waiting[0][0] <= soon:
            _, server, sock = self._waiting.popleft()
            greeting = b""
            with contextlib.suppress(OSError):  # nothing arrived, or a reset
                greeting = sock.recv(MAX_GREETING)
            sock.close()
            if not greeting:
                self._silent.add(server)
        self._timer = None
        if self._waiting:
            self._timer = self._loop.call_at(self._waiting[0][0], self._sweep)
