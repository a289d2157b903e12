"""Send lines to the system's syslog socket without blocking; count the lines it does not take."""

import os
import select
import socket
import time
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError

SOCKET: Final = Path("/dev/log")

RECONNECT_DELAY: Final = 1.0
"""Seconds between attempts to reconnect to syslog."""

MAX_LINE: Final = 8192
"""Bytes of one line. Longer lines are cut, as many syslog servers do."""

FACILITIES: Final = {
    "kern": 0, "user": 1, "mail": 2, "daemon": 3, "auth": 4, "syslog": 5, "cron": 9,
    "authpriv": 10, **{f"local{number}": 16 + number for number in range(8)},
}  # fmt: skip
"""Facility numbers (RFC 3164, 4.1.1). Like keepalived's ``-S``, 0 to 7 mean local0 to local7."""


def facility(name: str) -> int:
    """Return the number of the facility *name*; raise :class:`OperatorError` if it is unknown."""
    name = name.lower()
    number = FACILITIES.get(f"local{name}" if name in set("01234567") else name)
    if number is None:
        raise OperatorError(
            f"unknown syslog facility '{name}'",
            status=ExitStatus.CONFIG,
            hint=f"Use one of {', '.join(FACILITIES)}, or 0 to 7 for local0 to local7.",
        )
    return number


@final
class SyslogStream:
    """Sends each line as a datagram, or on a stream if syslog listens on one.

    A line is ``<level>text``, or ``<level>identity``, a NUL and the text, to log the line under
    another identity.
    """

    def __init__(self, number: int, identity: str, path: Path = SOCKET) -> None:
        """Log as *identity*, with the facility *number*."""
        self._number = number
        self._identity = identity
        self._path = str(path)
        self._socket: socket.socket | None = None
        self._again = 0.0
        self._lost = 0

    def isatty(self) -> bool:
        """Return false: a socket is no terminal."""
        return False

    def flush(self) -> None:
        """Do nothing: :meth:`write` sends each line at once."""

    def close(self) -> None:
        """Close the socket."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def take_lost(self) -> int:
        """Return how many lines were dropped since the last call; 0 while syslog takes no lines."""
        connected = self._lost and self._connected()
        if not connected or not _takes_more(connected):
            return 0
        lost, self._lost = self._lost, 0
        return lost

    def write(self, text: str) -> int:
        """Send *text*, or drop and count it. Never blocks or raises."""
        for line in text.splitlines():
            self._send(line)
        return len(text)

    def _send(self, line: str) -> None:
        level, _, body = line.removeprefix("<").partition(">")
        identity, mark, words = body.partition("\0")
        if not mark:
            identity, words = self._identity, body
        moment = time.strftime("%b %e %H:%M:%S")
        priority = self._number * 8 + int(level)
        message = f"<{priority}>{moment} {identity}[{os.getpid()}]: {words}"
        data = message.encode(errors="backslashreplace")[:MAX_LINE]
        # After a restart, syslog listens on a new socket: the second attempt reaches it.
        for _ in range(2):
            if (connected := self._connected()) is None:
                break
            # On a stream a NUL ends each line, as with glibc.
            whole = data + b"\0" if connected.type is socket.SOCK_STREAM else data
            try:
                if connected.send(whole, socket.MSG_NOSIGNAL) == len(whole):
                    return
                self.close()  # the next line must not continue this one
                break
            except BlockingIOError:
                break
            except OSError:
                self.close()
        self._lost += 1

    def _connected(self) -> socket.socket | None:
        if self._socket is None and time.monotonic() >= self._again:
            for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                made = socket.socket(socket.AF_UNIX, kind | socket.SOCK_CLOEXEC)
                made.setblocking(False)
                if not made.connect_ex(self._path):
                    self._socket = made
                    return made
                made.close()
            self._again = time.monotonic() + RECONNECT_DELAY
        return self._socket


def _takes_more(connected: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connected, select.POLLOUT)
    return bool(poll.poll(0))
