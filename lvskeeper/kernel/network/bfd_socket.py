"""UDP sockets that send and receive BFD control packets (RFC 5881 and 5883).

One :class:`Receiver` serves all sessions of a family and a port. Each session has a :class:`Sender`
with a source port of its own. Nothing blocks.
"""

import contextlib
import errno
import os
import random
import socket
from struct import Struct
from typing import Final, final

from lvskeeper.core.bfd.packet import (
    FIRST_SOURCE_PORT,
    LAST_SOURCE_PORT,
    LOCAL_TTL,
    MULTIHOP_PORT,
    SINGLE_HOP_PORT,
    Received,
    decode,
)
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.network.interfaces import interface_name
from lvskeeper.kernel.system.sockets import set_receive_buffer
from lvskeeper.units import NO_ADDRESS, Address, format_address, parse_address

DRAIN: Final = 4096
"""Most packets of one :meth:`Receiver.drain`, so that a flood does not stop the sending."""
RECEIVE_BUFFER: Final = 1 << 20
"""Bytes. The kernel counts about 800 for a packet, and doubles the requested size."""
MAX_PACKET_SIZE: Final = 64
"""Bytes read of a packet; the rest of a longer one can only be authentication data."""
KNOWN: Final = 4096
"""Size of the cache of decoded packets, which pays because a neighbour repeats its packet."""
PORT_ATTEMPTS: Final = 16
"""How many source ports are tried."""

_SO_BINDTOIFINDEX: Final = 62
_IP_PKTINFO: Final = 8
_IP_RECVTTL: Final = 12
_PKTINFO4: Final = Struct("@i4s4s")
_PKTINFO6: Final = Struct("@16si")
_INT: Final = Struct("@i")
_ANCILLARY_SPACE: Final = socket.CMSG_SPACE(_INT.size) + socket.CMSG_SPACE(_PKTINFO6.size)
_TOS_CONTROL: Final = 0xC0
"""Internetwork control, as for VRRP."""

_HINTS: Final = {
    errno.EADDRINUSE: "Another program speaks BFD here: stop FRR's bfdd or keepalived.",
    errno.EADDRNOTAVAIL: "The source is no address of this machine.",
    errno.EAFNOSUPPORT: "This kernel has no IPv6.",
    errno.EPERM: "A firewall or a full conntrack table drops them: allow UDP to 3784 and 4784.",
    errno.ENETUNREACH: "There is no route to it.",
    errno.EHOSTUNREACH: "It does not answer on the link.",
    errno.ENETDOWN: "The interface is down.",
    errno.ENODEV: "The interface does not exist.",
}


def _refused(error: OSError, doing: str) -> OperatorError:
    number = error.errno or 0
    return OperatorError(
        f"cannot {doing}: {os.strerror(number)}",
        status=ExitStatus.KERNEL,
        hint=_HINTS.get(number, ""),
    )


def _open(family: int) -> socket.socket:
    kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
    return socket.socket(socket.AF_INET6 if family == 6 else socket.AF_INET, kind)


@final
class Receiver:
    """Receives the packets for all sessions of *family*, 4 or 6. Raises :class:`OperatorError`.

    With the index of a *vrf* it receives only in that VRF, otherwise only outside all VRFs.
    """

    def __init__(self, family: int, *, multihop: bool, vrf: int = 0) -> None:
        self._multihop: Final = multihop
        self._known: dict[object, Received | None] = {}
        port = MULTIHOP_PORT if multihop else SINGLE_HOP_PORT
        try:
            self._socket: Final = _open(family)
            try:
                set_receive_buffer(self._socket, RECEIVE_BUFFER)
                if family == 6:
                    self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                    self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT, 1)
                    self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
                else:
                    self._socket.setsockopt(socket.IPPROTO_IP, _IP_RECVTTL, 1)
                    self._socket.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)
                if vrf:
                    self._socket.setsockopt(socket.SOL_SOCKET, _SO_BINDTOIFINDEX, vrf)
                    self.share_port()
                self._socket.bind(("", port))
            except OSError:
                self._socket.close()
                raise
        except OSError as error:
            raise _refused(error, f"receive BFD packets on UDP port {port}") from error
        self.invalid = 0
        """Number of packets that were refused."""

    def share_port(self) -> None:
        """Let receivers of VRFs have the same port."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)

    def fileno(self) -> int:
        """Return the file descriptor."""
        return self._socket.fileno()

    def drain(self) -> list[Received]:
        """Return the valid packets that have arrived; equal ones are usually the same object."""
        found: list[Received] = []
        read, known = self._socket.recvmsg, self._known
        with contextlib.suppress(BlockingIOError):
            for _ in range(DRAIN):
                data, ancillary, _, sender = read(MAX_PACKET_SIZE, _ANCILLARY_SPACE)
                name = (data, sender[0], *ancillary)
                received = known.get(name) or self._learn(name, data, ancillary, sender[0])
                if received is not None:
                    found.append(received)
        return found

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def _learn(
        self, name: object, data: bytes, ancillary: list[tuple[int, int, bytes]], sender: str
    ) -> Received | None:
        packet = decode(data)
        if isinstance(packet, str):
            self.invalid += 1
            return None
        ttl, destination, index = 0, NO_ADDRESS, 0
        for level, kind, value in ancillary:
            match level, kind:
                case (socket.IPPROTO_IP, socket.IP_TTL) | (
                    socket.IPPROTO_IPV6,
                    socket.IPV6_HOPLIMIT,
                ):
                    (ttl,) = _INT.unpack(value)
                case socket.IPPROTO_IP, _:
                    index, _, address = _PKTINFO4.unpack(value)
                    destination = Address(address)
                case _:
                    address, index = _PKTINFO6.unpack(value)
                    destination = Address(address)
        interface = ""
        with contextlib.suppress(OSError):  # it may be gone by now
            interface = interface_name(self._socket, index)
        source = parse_address(sender.partition("%")[0])
        received = Received(packet, source, destination, interface, ttl, self._multihop)
        if len(self._known) >= KNOWN:
            self._known.clear()
        self._known[name] = received
        return received


@final
class Sender:
    """Sends the packets of one session. Raises :class:`OperatorError`."""

    def __init__(self, spec: SessionSpec) -> None:
        self.dropped = False
        """Whether a filter or a full table dropped the last packet; the socket is still good."""
        self._neighbour: Final = format_address(spec.neighbour)
        family = 6 if len(spec.neighbour) == 16 else 4
        try:
            self._socket: Final = _open(family)
            try:
                if spec.interface:
                    name = spec.interface.encode()
                    self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, name)
                if family == 6:
                    self._socket.setsockopt(
                        socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, LOCAL_TTL
                    )
                    self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_TCLASS, _TOS_CONTROL)
                else:
                    self._socket.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, LOCAL_TTL)
                    self._socket.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, _TOS_CONTROL)
                self._bind(format_address(spec.source) if spec.source else "")
                port = MULTIHOP_PORT if spec.multihop else SINGLE_HOP_PORT
                scope = socket.if_nametoindex(spec.interface) if spec.interface else 0
                where = (
                    (self._neighbour, port, 0, scope) if family == 6 else (self._neighbour, port)
                )
                self._socket.connect(where)
            except OSError:
                self._socket.close()
                raise
        except OSError as error:
            raise _refused(error, f"send BFD packets to {self._neighbour}") from error

    def _bind(self, source: str) -> None:
        for left in reversed(range(PORT_ATTEMPTS)):
            try:
                port = random.randint(FIRST_SOURCE_PORT, LAST_SOURCE_PORT)  # noqa: S311 - no secret
                self._socket.bind((source, port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE or not left:
                    raise
            else:
                return

    def send(self, data: bytes) -> None:
        """Send a packet without blocking; it is lost if the kernel refuses it."""
        self.dropped = False
        try:
            self._socket.send(data)
        except ConnectionRefusedError:
            # The ICMP error refers to an earlier packet, but it kept this one from being sent.
            with contextlib.suppress(ConnectionRefusedError):
                self._socket.send(data)
        except OSError as error:
            self.dropped = error.errno in {errno.EPERM, errno.ENOBUFS, errno.EAGAIN}
            raise _refused(error, f"send BFD packets to {self._neighbour}") from error

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
