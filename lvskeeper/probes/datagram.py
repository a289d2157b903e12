"""Probes by datagrams: a request and its reply, over a connected socket.

A connected socket also reports ICMP errors, such as an unreachable port or host.
"""

import errno
import os
import socket
from collections.abc import Hashable
from typing import Final, Protocol, final

from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Dns, Phase, Udp
from lvskeeper.probes.dns import DnsQuestion
from lvskeeper.probes.engine import READ, WRITE, Engine, Flow
from lvskeeper.probes.errors import ProbeError
from lvskeeper.probes.ping import TOKEN, PingQuestion
from lvskeeper.probes.sockets import endpoint, open_socket
from lvskeeper.probes.udp import UdpQuestion

_RECVERR: Final = {
    socket.AF_INET: (socket.IPPROTO_IP, 11),
    socket.AF_INET6: (socket.IPPROTO_IPV6, 25),
}
"""Level and number of ``IP_RECVERR`` and ``IPV6_RECVERR`` (linux/in.h, linux/in6.h)."""

_PING_SOCKETS: Final = (
    (socket.SOCK_DGRAM, errno.EACCES, "net.ipv4.ping_group_range excludes lvskeeper's group"),
    # Before Linux 3.0, and before 3.11 for IPv6
    (socket.SOCK_RAW, errno.EPERM, "a ping on this kernel needs CAP_NET_RAW"),
)
"""The kinds of socket to try, each with its errno for a missing privilege and an explanation."""

MAX_ANSWER: Final = 65_536
"""Bytes. Longest datagram."""
MAX_STRANGE: Final = 64
"""The limit of unrelated datagrams that are skipped in one turn of the event loop."""


class Question(Protocol):
    """The state machine of one exchange. It has no socket."""

    @property
    def needs_answer(self) -> bool:
        """Whether the probe fails if no reply arrives in time."""
        ...

    def query(self) -> bytes:
        """Return the datagram to send."""
        ...

    def answer(self, data: bytes) -> bool:
        """Process a datagram; return whether it is the reply.

        Raises :class:`~lvskeeper.probes.errors.ProbeError` if it is the reply, but not the expected
        one.
        """
        ...


def question_of(spec: CheckSpec) -> Question:
    """Return the state machine for one probe of *spec*."""
    match spec.kind:
        case CheckKind.DNS:
            return DnsQuestion(spec.dns or Dns(), int.from_bytes(os.urandom(2)))
        case CheckKind.PING:
            return PingQuestion(os.urandom(TOKEN), ipv6=len(spec.address) == 16)
        case CheckKind.UDP:
            return UdpQuestion(spec.udp or Udp())
        case other:
            raise AssertionError(f"{other.value} asks no question by datagram")


@final
class DatagramFlow(Flow):
    """Sends a request, and waits ``connect_timeout`` for its reply.

    If no reply arrived and none is required, it sends a ping to the host.
    """

    __slots__ = ("_at_own_address", "_question", "_silence", "spec", "truncated")

    def __init__(self, engine: Engine, key: Hashable, spec: CheckSpec) -> None:
        super().__init__(engine, key)
        self.spec = spec
        self.truncated = False
        """Whether the request must be repeated over TCP."""
        self._question = question_of(spec)
        self._at_own_address = False
        """Whether the host did not answer at the virtual address, and is now pinged at its own."""
        self._silence = ""
        """The failure to report if nothing else arrives; set when the server itself did not reply.
        """

    @property
    def is_unanswered(self) -> bool:
        """Always true, because the first answer ends the probe."""
        return True

    def expire(self) -> None:
        """Handle the timeout of a reply."""
        if self._silence and self.spec.way is not None and not self._at_own_address:
            self._at_own_address = True
            self._ping_host()
        elif self._silence:
            self.end(Phase.SILENT, self._silence)
        elif self._question.needs_answer or self.phase is not Phase.STATUS:
            super().expire()
        else:
            self._ping_host()

    def _begin(self) -> None:
        spec = self.spec
        self._engine.limit(self, spec.connect_timeout)
        self._start(open_ping(spec) if spec.kind is CheckKind.PING else open_udp(spec))

    def _ping_host(self) -> None:
        """Find out by a ping whether the host of a silent server is up."""
        spec = self.spec
        if self._at_own_address:
            spec = replace(spec, source=replace(spec.source, mark=0))
        self._engine.limit(self, spec.host_timeout)
        try:
            sock = open_ping(spec)
        except ProbeError as error:
            # An error caused by the first datagram may still arrive.
            self._silence = f"no answer, and its host cannot be pinged: {error.detail}"
            return
        self._silence = "neither the server nor its host answers"
        self._close()
        self._question = PingQuestion(os.urandom(TOKEN), ipv6=len(spec.address) == 16)
        try:
            self._start(sock)
        except Exception as error:  # noqa: BLE001 - the engine does not catch errors here
            self.fail(error)

    def _start(self, sock: socket.SocketType) -> None:
        """Send the request through *sock*."""
        spec = self.spec
        self._sock = sock
        level, option = _RECVERR[socket.AddressFamily(sock.family)]
        # Also report unreachable hosts and networks; by default only closed ports are reported.
        sock.setsockopt(level, option, 1)
        sock.connect(endpoint(spec.address, spec.port))  # only sets the peer
        self.phase, self.doing = Phase.SEND, "sending"
        try:
            self._send_query(sock)
        except BlockingIOError:
            self._watch(sock, WRITE)
        else:
            self._watch(sock, READ)

    def _send_query(self, sock: socket.SocketType) -> None:
        try:
            sock.send(self._question.query())
        except OSError as error:
            if error.errno in {errno.EPERM, errno.ENOBUFS, errno.EINVAL}:
                self._engine.first_packets += 1
            raise
        self.phase, self.doing = Phase.STATUS, "waiting for the answer"

    def ready(self, _: int) -> None:
        """Continue the probe."""
        sock = self._sock
        assert sock is not None
        if self.phase is Phase.SEND:
            self._send_query(sock)
            self._watch_for(READ)
            return
        for _ in range(MAX_STRANGE):
            if self._question.answer(sock.recv(MAX_ANSWER)):
                self.truncated = (
                    isinstance(self._question, DnsQuestion) and self._question.truncated
                )
                if self._at_own_address:
                    self.end(Phase.TIMEOUT, "only its own address answers a ping")
                else:
                    self.end(Phase.DONE)
                return


def open_udp(spec: CheckSpec) -> socket.SocketType:
    """Return a socket for the request of *spec*. Raises :class:`ProbeError`."""
    return open_socket(spec.address, spec.source, socket.SOCK_DGRAM)


def open_ping(spec: CheckSpec) -> socket.SocketType:
    """Return a socket for a ping to the host of *spec*. Raises :class:`ProbeError`."""
    source = replace(spec.source, port=0) if spec.source.port else spec.source
    ipv6 = len(spec.address) == 16
    protocol = socket.IPPROTO_ICMPV6 if ipv6 else socket.IPPROTO_ICMP
    for kind, denied, reason in _PING_SOCKETS[1:] if spec.raw_ping else _PING_SOCKETS:
        try:
            return open_socket(spec.address, source, kind, protocol)
        except ProbeError as error:
            cause = error.__cause__
            number = cause.errno if isinstance(cause, OSError) else None
            if number == denied:
                raise ProbeError(Phase.INTERNAL, reason) from error
            if number != errno.EPROTONOSUPPORT:
                raise
    raise ProbeError(Phase.INTERNAL, "this kernel has no sockets for pings")
