"""A synchronous netlink transport.

The kernel handles generic netlink and rtnetlink requests inside ``send``: when it returns, the
replies wait in the socket. It produces a dump inside ``recv``. So blocking calls with a deadline
suffice, and an event loop would only add work. A :data:`SocketFactory` may return anything that
sends and receives datagrams: a recording, or a connection to another kernel.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Callable, Iterable, Iterator
from typing import Final, Protocol, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.sockets import set_receive_buffer, set_send_buffer, set_timeout
from lvskeeper.netlink import NLMSG_DONE, NLMSG_ERROR, error_of, last_message, messages

TIMEOUT: Final = 5.0
"""Seconds. Longest duration of one send or one receive."""
BUFFER: Final = 8 << 20
"""Bytes. Size of the socket buffers: a batch of 1,000 requests, and an error for each."""
DATAGRAM: Final = 1 << 16
"""Bytes. Longest datagram that is received; the kernel's dumps use 32 KiB at most."""

NETLINK_ROUTE: Final = 0
NETLINK_GENERIC: Final = 16
SOL_NETLINK: Final = 270
NETLINK_CAP_ACK: Final = 10
"""Makes error messages omit a copy of the request."""
NETLINK_GET_STRICT_CHK: Final = 12
"""Makes the kernel apply the filters in the header of a route dump (since Linux 4.20)."""

type Part = tuple[bytes, int, int]
"""One received message: the datagram, start and end."""


@final
class NetlinkError(Exception):
    """The kernel answered a request with an error number."""

    def __init__(self, number: int) -> None:
        super().__init__(os.strerror(number))
        self.number: Final = number


@final
class NetlinkLostError(Exception):
    """Replies were lost (full buffer or deadline): read the kernel's state again."""


class NetlinkSocket(Protocol):
    """A datagram socket to a kernel; reports failures as ``OSError``."""

    def send(self, data: bytes, /) -> None:
        """Send one datagram, which may hold several messages."""

    def recv(self) -> bytes:
        """Return the next datagram.

        Raises ``TimeoutError`` or ``BlockingIOError`` if there is none.
        """

    def close(self) -> None:
        """Close the socket."""


type SocketFactory = Callable[[], NetlinkSocket]


@final
class KernelSocket:
    """A netlink socket in the network namespace of the thread that makes it."""

    def __init__(
        self,
        deadline: float = TIMEOUT,
        protocol: int = NETLINK_GENERIC,
        datagram: int = DATAGRAM,
    ) -> None:
        self._datagram: Final = datagram
        self._socket = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, protocol
        )
        # The kernel's own timeouts save the poll() that a Python timeout adds to every call.
        set_timeout(self._socket, socket.SO_RCVTIMEO, deadline)
        set_timeout(self._socket, socket.SO_SNDTIMEO, deadline)
        set_send_buffer(self._socket, BUFFER)
        set_receive_buffer(self._socket, BUFFER)
        with contextlib.suppress(OSError):  # kernels before 4.3 lack it and return the request
            self._socket.setsockopt(SOL_NETLINK, NETLINK_CAP_ACK, 1)
        if protocol == NETLINK_ROUTE:
            with contextlib.suppress(OSError):
                self._socket.setsockopt(SOL_NETLINK, NETLINK_GET_STRICT_CHK, 1)
        self._socket.bind((0, 0))

    def send(self, data: bytes, /) -> None:
        """Send one datagram to the kernel, which handles it before this returns."""
        self._socket.send(data)

    def recv(self) -> bytes:
        """Return the next datagram."""
        return self._socket.recv(self._datagram)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def open_socket() -> NetlinkSocket:
    """Return a generic netlink socket to this kernel; the default :data:`SocketFactory`."""
    return KernelSocket()


def open_route_socket() -> NetlinkSocket:
    """Return an rtnetlink socket to this kernel."""
    return KernelSocket(protocol=NETLINK_ROUTE)


@final
class NetlinkChannel:
    """Sends requests and receives replies over one socket; opens a new one after any failure."""

    def __init__(self, factory: SocketFactory) -> None:
        self._factory: Final = factory
        self._socket: NetlinkSocket | None = None
        self._sequence = 0

    def sequence(self) -> int:
        """Return the next sequence number, never 0."""
        self._sequence = self._sequence % 0x7FFFFFFF + 1
        return self._sequence

    def close(self) -> None:
        """Close the socket; the next request opens a new one."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def call(self, request: bytes, sequence: int) -> list[Part]:
        """Return the messages that answer a request, up to its acknowledgement or single answer.

        Raises :class:`NetlinkError` and :class:`NetlinkLostError`.
        """
        self._send(request)
        while True:
            data = self._recv()
            for kind, number, start, end in messages(data):
                if number != sequence:
                    continue  # a late reply to a request that timed out
                if kind == NLMSG_ERROR:
                    if code := error_of(data, start, end):
                        raise NetlinkError(code)
                    return []
                return [(data, start, end)]

    def call_many(self, requests: bytes, last: int) -> Iterator[tuple[int, int, Part]]:
        """Yield sequence number, errno and message of each reply to many requests sent at once.

        Each request has one reply; the reply to request *last* arrives last. Raises
        :class:`NetlinkLostError`.
        """
        self._send(requests)
        while True:
            data = self._recv()
            for kind, number, start, end in messages(data):
                code = error_of(data, start, end) if kind == NLMSG_ERROR else 0
                yield number, code, (data, start, end)
                if number == last:
                    return

    def dump(self, request: bytes, sequence: int) -> list[Part]:
        """Return all messages of a dump; repeats and raises as :meth:`dump_datagrams` does."""
        return list(_parts(self.dump_datagrams(request, sequence), sequence))

    def stream_parts(self, request: bytes, sequence: int) -> Iterator[Part]:
        """Yield the messages of a dump as they arrive; see :meth:`stream`."""
        return _parts(self.stream(request, sequence), sequence)

    def dump_datagrams(self, request: bytes, sequence: int) -> list[bytes]:
        """Return the datagrams of a dump, with its end; repeat it once if it failed or was busy.

        Raises :class:`NetlinkError` and :class:`NetlinkLostError`.
        """
        try:
            return list(self.stream(request, sequence))
        except NetlinkError as error:
            if error.number != errno.EBUSY:
                raise
        except NetlinkLostError:
            pass
        self.close()
        return list(self.stream(request, sequence))

    def batch(self, requests: bytes, last: int) -> dict[int, int]:
        """Send many requests at once; return the errno of each failed one by sequence number.

        Only the request with sequence number *last* needs to ask for an acknowledgement: the kernel
        always reports errors, and in order. Raises :class:`NetlinkLostError`.
        """
        self._send(requests)
        failed: dict[int, int] = {}
        while True:
            data = self._recv()
            for kind, number, start, end in messages(data):
                if kind != NLMSG_ERROR:
                    continue
                if code := error_of(data, start, end):
                    failed[number] = code
                if number == last:
                    return failed

    def stream(self, request: bytes, sequence: int) -> Iterator[bytes]:
        """Yield the datagrams of a dump as they arrive.

        A caller that stops before the end must close the channel. Raises :class:`NetlinkError` and
        :class:`NetlinkLostError`.
        """
        self._send(request)
        while True:
            data = self._recv()
            # The message that ends a dump is the last one of its datagram.
            kind, number, start, end = last_message(data)
            yield data
            if number == sequence and kind in (NLMSG_DONE, NLMSG_ERROR):
                if code := error_of(data, start, end):
                    raise NetlinkError(code)
                return

    def _send(self, data: bytes) -> None:
        if self._socket is None:
            try:
                self._socket = self._factory()
            except OSError as error:
                raise OperatorError(
                    f"cannot open a netlink socket: {error.strerror}", status=ExitStatus.KERNEL
                ) from error
        try:
            self._socket.send(data)
        except OSError as error:
            self.close()
            raise NetlinkLostError(f"netlink send: {error.strerror or error}") from error

    def _recv(self) -> bytes:
        assert self._socket is not None
        try:
            return self._socket.recv()
        except OSError as error:
            self.close()
            raise NetlinkLostError(f"netlink receive: {error.strerror or error}") from error


def _parts(datagrams: Iterable[bytes], sequence: int) -> Iterator[Part]:
    for data in datagrams:
        for kind, number, start, end in messages(data):
            if number == sequence and kind not in (NLMSG_DONE, NLMSG_ERROR):
                yield data, start, end
