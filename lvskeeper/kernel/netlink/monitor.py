"""Receives what the kernel reports to netlink multicast groups."""

import asyncio
import errno
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from typing import Final, Self, final

from msgspec import Struct

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.channel import DATAGRAM

MAX_DATAGRAMS: Final = 256
"""Default limit of datagrams per read."""
DISCARDED: Final = 1 << 16
"""Most datagrams discarded at once after an overrun; a socket's buffer holds fewer."""


@final
class Overrun(Struct, frozen=True):
    """Messages were lost: read the whole state again. Earlier messages are out of date, too."""


class Monitor[Item](ABC):
    """A socket that receives changes in the network namespace of the thread that creates it.

    It never blocks: an event loop watches its descriptor. Raises :class:`OperatorError` if the
    kernel refuses the socket.
    """

    def __init__(
        self,
        subject: str,
        protocol: int,
        groups: Iterable[int],
        prepare: Callable[[socket.socket], None],
    ) -> None:
        """Listen to *groups*; *prepare* configures the socket before it can receive anything."""
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
        try:
            self._socket: Final = socket.socket(socket.AF_NETLINK, kind, protocol)
            try:
                prepare(self._socket)
                self._socket.bind((0, sum(1 << (group - 1) for group in groups)))
            except OSError:
                self._socket.close()
                raise
        except OSError as error:
            raise OperatorError(
                f"cannot watch {subject}: {error.strerror}",
                status=ExitStatus.PERMISSION if error.errno == errno.EPERM else ExitStatus.KERNEL,
            ) from error

    def fileno(self) -> int:
        """Return the descriptor, which is readable while messages wait."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close the socket; a second call does nothing."""
        self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def drain(self, limit: int = MAX_DATAGRAMS) -> list[Item | Overrun]:
        """Return what up to *limit* datagrams report, without blocking.

        After a loss, all queued messages are out of date, so this discards them and returns one
        :class:`Overrun`.
        """
        news: list[Item | Overrun] = []
        for _ in range(limit):
            try:
                data, (port, _groups) = self._socket.recvfrom(DATAGRAM)
            except BlockingIOError:
                break
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self.discard()
                return [Overrun()]
            if port == 0:  # ignore messages that do not come from the kernel
                news += self._read(data)
        return news

    @abstractmethod
    def _read(self, data: bytes) -> Iterable[Item]:
        """Return the changes that one datagram reports."""

    async def wait(self) -> None:
        """Wait until there is a message."""
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self)

    def discard(self) -> None:
        """Drop all messages that wait."""
        for _ in range(DISCARDED):
            try:
                self._socket.recv(1)
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
