"""Raw sockets that send and receive VRRP adverts: protocol 112, and 51 with AH.

There is one :class:`Receiver` for each interface, family and protocol; it receives the adverts of
all virtual routers there. One :class:`Sender` serves all instances of an interface and family, each
with its own source address and TTL. Nothing blocks. The caller registers ``fileno()`` of a receiver
with its event loop.

The kernel neither computes nor verifies the checksum of IPv6 adverts (``IPV6_CHECKSUM`` stays off,
the default for raw sockets of this protocol). lvskeeper knows the source address and does both. A
kernel that verifies would drop invalid adverts silently, where lvskeeper counts them.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Iterable, Iterator
from functools import lru_cache
from struct import Struct
from typing import Final, Self, final

from lvskeeper.core.vrrp.wire.packet import AH, GROUP4, GROUP6, LOCAL_TTL, VRRP
from lvskeeper.core.vrrp.wire.validate import Received, Reject, received_ipv4, received_ipv6
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.network.interfaces import Interface, InterfaceGoneError
from lvskeeper.kernel.system.sockets import attach_filter, set_receive_buffer
from lvskeeper.units import NO_ADDRESS, Address, format_address

DRAIN: Final = 1024
"""Most packets of one :meth:`Receiver.drain`: some 20 ms of work."""
RECEIVE_BUFFER: Final = 1 << 20
"""Bytes. The kernel counts about 800 for an advert, and doubles the requested size."""
MAX_PACKET_SIZE: Final = 8192
"""Bytes. Read limit per packet; the longest advert has 4,088 bytes and a trailer."""
KNOWN: Final = 1024
"""Size of the caches: addresses with their text or ancillary data, and decoded packets."""

_NAME_SIZE: Final = 16
_VRRP: Final = bytes([VRRP])
_TOS_CONTROL: Final = 0xC0
_IP_MULTICAST_ALL: Final = 49
_IP_TRANSPARENT: Final = 19
_IPV6_TRANSPARENT: Final = 75
_BPF_RETURN: Final = 0x06
_INT: Final = Struct("@i")
_MREQN: Final = Struct("@4s4si")
_MREQ6: Final = Struct("@16si")
_PKTINFO6: Final = Struct("@16si")
_ANCILLARY_SPACE: Final = socket.CMSG_SPACE(_INT.size) + socket.CMSG_SPACE(_PKTINFO6.size)

type _Ancillary = tuple[tuple[int, int, bytes], ...]

_OPEN_HINTS: Final = {
    errno.EPERM: "Run it as root, or with CAP_NET_RAW.",
    errno.EACCES: "Run it as root, or with CAP_NET_RAW.",
    errno.EAFNOSUPPORT: "This kernel has no IPv6.",
    errno.EADDRNOTAVAIL: "Switch IPv6 on for this interface (net.ipv6.conf.*.disable_ipv6).",
    errno.ENOBUFS: "Raise net.ipv4.igmp_max_memberships: there are too many multicast groups.",
}
_SEND_HINTS: Final = {
    errno.EPERM: "Let IP protocols 112 and 51 out: a firewall rule drops them. If there is no such "
    "rule, see whether the conntrack table is full.",
    errno.EINVAL: "The source is no address of this host, or still tentative.",
    errno.EADDRNOTAVAIL: "The source is no address of this host, or still tentative.",
    errno.ENETDOWN: "The interface is down.",
    errno.ENETUNREACH: "The interface is down, or the route or the source address is missing.",
    errno.EHOSTUNREACH: "There is no route to it.",
    errno.ENOKEY: "WireGuard has no peer for this destination: use unicast_peer.",
    errno.EAGAIN: "The transmit queue is full.",
    errno.ENOBUFS: "The transmit queue is full.",
    errno.EMSGSIZE: "The MTU of the interface is too small.",
}


def _where(interface: Interface | None) -> str:
    return f"on {interface.name}" if interface else "on any interface"


def _refused(
    error: OSError, doing: str, interface: Interface | None, hints: dict[int, str]
) -> OperatorError:
    """Return the error to report for *error*."""
    number = error.errno or 0
    if number == errno.ENODEV and interface:
        return InterfaceGoneError(interface.name)
    forbidden = hints is _OPEN_HINTS and isinstance(error, PermissionError)
    return OperatorError(
        f"cannot {doing} {_where(interface)}: {os.strerror(number)}",
        status=ExitStatus.PERMISSION if forbidden else ExitStatus.KERNEL,
        hint=hints.get(number, ""),
    )


@contextlib.contextmanager
def _raw_socket(family: int, protocol: int, interface: Interface | None) -> Iterator[socket.socket]:
    """Open a raw socket, on *interface* if one is given; it stays open unless the block fails."""
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
    made = socket.socket(socket.AF_INET6 if family == 6 else socket.AF_INET, kind, protocol)
    try:
        if interface:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.name.encode())
        yield made
    except OSError:
        made.close()
        raise


class _Socket:
    """Owns the socket of a receiver or a sender."""

    def __init__(self, raw: socket.socket, interface: Interface | None) -> None:
        self._socket: Final = raw
        self.interface: Final = interface

    def fileno(self) -> int:
        """Return the file descriptor."""
        return self._socket.fileno()

    def present(self) -> bool:
        """Return whether the interface still exists under its name.

        An interface that was deleted and created again, or renamed, does not count.
        """
        try:
            name = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, _NAME_SIZE)
        except OSError as error:
            if error.errno == errno.ENOPROTOOPT and self.interface:  # before Linux 3.8
                return self._has_index(self.interface)
            return False
        return not self.interface or name.rstrip(b"\0") == self.interface.name.encode()

    @staticmethod
    def _has_index(interface: Interface) -> bool:
        try:
            return socket.if_nametoindex(interface.name) == interface.index
        except OSError:
            return False

    def _unsent(self, error: OSError, doing: str) -> OperatorError:
        """Return the error to report for an advert that was not sent."""
        # IPv4 reports a missing interface as an unreachable network
        if self.interface and not self.present():
            return InterfaceGoneError(self.interface.name)
        return _refused(error, doing, self.interface, _SEND_HINTS)

    def close(self) -> None:
        """Close the socket; a second call does nothing."""
        self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@final
class Receiver(_Socket):
    """Receives the adverts on an interface: unicast, and those to the groups it joins.

    An IPv6 receiver also gets adverts to groups that another receiver joined on the interface, so
    one receiver that joins all groups is enough.

    Without an *interface* it receives unicast from all interfaces, for instances that name none;
    packets for a bound receiver then arrive here, too. Raises :class:`OperatorError`.
    """

    def __init__(
        self,
        interface: Interface | None,
        family: int,
        *,
        protocol: int = VRRP,
        groups: Iterable[Address] | None = None,
    ) -> None:
        """Open the socket; *groups* defaults to the RFC 5798 group (``vrrp_mcast_group4``)."""
        if groups is None:
            group = GROUP6 if family == 6 else GROUP4
            groups = (group,) if interface else ()
        try:
            with _raw_socket(family, protocol, interface) as raw:
                _prepare_receiver(raw, family)
                for group in groups:
                    _join(raw, interface, group)
        except OSError as error:
            raise _refused(error, "receive VRRP", interface, _OPEN_HINTS) from error
        super().__init__(raw, interface)
        self._read: Final = self._read6 if family == 6 else self._read4
        self._known: dict[object, Received | Reject] = {}
        """Packets that arrived before, decoded: a master repeats the same advert."""

    def drain(self, limit: int = DRAIN) -> list[Received | Reject]:
        """Return the packets that have arrived, oldest first, without blocking.

        Call it before deciding that a master is silent. Fewer than *limit* packets mean that none
        is left. Equal packets are usually the same object. Raises :class:`OperatorError` if the
        kernel refuses.
        """
        found: list[Received | Reject] = []
        read = self._read
        try:
            while len(found) < limit:
                found.append(read())
        except BlockingIOError:
            pass
        except OSError as error:
            raise _refused(error, "receive VRRP", self.interface, {}) from error
        return found

    def _read4(self) -> Received | Reject:
        data = self._socket.recv(MAX_PACKET_SIZE)
        if data[9:10] != _VRRP:
            return received_ipv4(data)
        # Leave out what differs between repeated packets: identification, fragment, checksum.
        name = data[:4] + data[8:10] + data[12:]
        return self._known.get(name) or self._learn(name, received_ipv4(data))

    def _read6(self) -> Received | Reject:
        data, ancillary, _, sender = self._socket.recvmsg(MAX_PACKET_SIZE, _ANCILLARY_SPACE)
        name = (data, sender[0], *ancillary)
        known = self._known.get(name)
        if known is not None:
            return known
        hop_limit, destination = 0, Address(bytes(16))
        for _, kind, value in ancillary:
            if kind == socket.IPV6_HOPLIMIT:
                (hop_limit,) = _INT.unpack(value)
            elif kind == socket.IPV6_PKTINFO:
                destination = Address(value[:16])
        received = received_ipv6(data, _packed6(sender[0]), destination, hop_limit)
        return self._learn(name, received)

    def _learn(self, name: object, received: Received | Reject) -> Received | Reject:
        if len(self._known) >= KNOWN:
            self._known.clear()
        self._known[name] = received
        return received


def _prepare_receiver(raw: socket.socket, family: int) -> None:
    set_receive_buffer(raw, RECEIVE_BUFFER)
    if family == 6:
        raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT, 1)
        raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    else:
        # TTL and destination are in the IP header, which the socket returns. By default an IPv4
        # socket also receives groups that other sockets of this host joined. An IPv6 socket always
        # does.
        raw.setsockopt(socket.IPPROTO_IP, _IP_MULTICAST_ALL, 0)


def _join(raw: socket.socket, interface: Interface | None, group: Address) -> None:
    index = interface.index if interface else 0
    if len(group) == 16:
        raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, _MREQ6.pack(group, index))
    else:
        member = _MREQN.pack(group, bytes(4), index)
        raw.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, member)


@lru_cache(maxsize=KNOWN)
def _packed6(text: str) -> Address:
    return Address(socket.inet_pton(socket.AF_INET6, text))


@lru_cache(maxsize=KNOWN)
def _text(address: Address) -> str:
    return format_address(address)


def _drop_all(raw: socket.socket) -> None:
    """Make *raw* queue nothing: every raw socket gets a copy of all packets of its protocol."""
    attach_filter(raw, [(_BPF_RETURN, 0, 0, 0)])


def _open_sender(
    interface: Interface | None, family: int, protocol: int, *, header: bool
) -> socket.socket:
    """Open a socket that only sends; this host does not receive its multicast."""
    try:
        with _raw_socket(family, protocol, interface) as raw:
            _drop_all(raw)
            index = interface.index if interface else 0
            if family == 6:
                raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
                raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, index)
                raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_TCLASS, _TOS_CONTROL)
            else:
                member = _MREQN.pack(bytes(4), bytes(4), index)
                raw.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 0)
                raw.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, member)
                raw.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, _TOS_CONTROL)
                raw.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, LOCAL_TTL)
                raw.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, LOCAL_TTL)
                raw.setsockopt(socket.IPPROTO_IP, socket.IP_HDRINCL, int(header))
    except OSError as error:
        raise _refused(error, "send VRRP", interface, _OPEN_HINTS) from error
    return raw


@final
class Membership(_Socket):
    """Joins *groups* on an interface, so that a switch forwards them there; receives nothing.

    It is for the interface below a VMAC, because the membership reports of the VMAC do not leave
    the host: a switch would learn the virtual MAC from the reports of a backup. Raises
    :class:`OperatorError`.
    """

    def __init__(self, interface: Interface, family: int, groups: Iterable[Address]) -> None:
        try:
            with _raw_socket(family, VRRP, interface) as raw:
                _drop_all(raw)
                for group in groups:
                    _join(raw, interface, group)
        except OSError as error:
            raise _refused(error, "join groups", interface, _OPEN_HINTS) from error
        super().__init__(raw, interface)


@final
class Sender(_Socket):
    """Sends what :func:`.packet.encode` returns. Raises :class:`OperatorError`.

    Without an *interface* the route to a unicast peer decides.
    """

    def __init__(self, interface: Interface | None, family: int) -> None:
        super().__init__(_open_sender(interface, family, VRRP, header=False), interface)
        self._index: Final = interface.index if interface else 0
        self._bound = NO_ADDRESS
        """Source address of packets without ancillary data."""
        self._ttl = LOCAL_TTL
        self._transparent = False
        self._transparency: Final = (
            (socket.IPPROTO_IPV6, _IPV6_TRANSPARENT)
            if family == 6
            else (socket.IPPROTO_IP, _IP_TRANSPARENT)
        )

    def _set_transparent(self, *, on: bool) -> None:
        with contextlib.suppress(OSError):
            self._socket.setsockopt(*self._transparency, int(on))
            self._transparent = on

    def send(
        self,
        message: bytes,
        source: Address,
        destination: Address,
        ttl: int = LOCAL_TTL,
        *,
        transparent: bool = False,
    ) -> None:
        """Send an advert from *source* to a group or a unicast peer, without blocking.

        *source* must be an address of this host. With *transparent* it may be a former one.

        Raises :class:`InterfaceGoneError`, or :class:`OperatorError` for any other refusal. An
        advert that was not sent is lost; the next one may succeed.
        """
        there = _text(destination)
        if transparent != self._transparent:
            self._set_transparent(on=transparent)
        try:
            if len(source) == 16:
                ancillary = _ancillary6(source, ttl)
                self._socket.sendmsg((message,), ancillary, 0, (there, 0, 0, self._index))
            else:
                # Socket options take a third less time than ancillary data, and there are thousands
                # of adverts a second. Kernels before 3.13 also refuse a TTL in ancillary data.
                if ttl != self._ttl:
                    self._socket.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, ttl)
                    self._socket.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, ttl)
                    self._ttl = ttl
                if source != self._bound:
                    self._socket.bind((_text(source), 0))
                    self._bound = source
                self._socket.sendto(message, (there, 0))
        except OSError as error:
            doing = f"send VRRP from {_text(source)} to {there}"
            raise self._unsent(error, doing) from error


@final
class SignedSender(_Socket):
    """Sends what :func:`.packet.encode_signed` returns, with its IP header."""

    def __init__(self, interface: Interface | None) -> None:
        super().__init__(_open_sender(interface, 4, AH, header=True), interface)

    def send(self, packet: bytes) -> None:
        """Send *packet* to the destination in its IP header; raises as :meth:`Sender.send` does."""
        there = _text(Address(packet[16:20]))
        try:
            self._socket.sendto(packet, (there, 0))
        except OSError as error:
            doing = f"send VRRP with AH to {there}"
            raise self._unsent(error, doing) from error


@lru_cache(maxsize=KNOWN)
def _ancillary6(source: Address, hop_limit: int) -> _Ancillary:
    return (
        (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, _PKTINFO6.pack(source, 0)),
        (socket.IPPROTO_IPV6, socket.IPV6_HOPLIMIT, _INT.pack(hop_limit)),
    )
