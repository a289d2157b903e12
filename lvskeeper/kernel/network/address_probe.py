"""Find the other hosts on a link that have an address, by ARP and neighbour discovery.

The requests do not change the neighbour tables of other hosts: ARP requests use the source 0.0.0.0
(RFC 5227), neighbour solicitations the link-local address. This host's kernel does not receive
them. Only :func:`find_answering` asks with this host's address, as any client does.
"""

import contextlib
import fcntl
import select
import socket
import struct
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from struct import Struct
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.units import Address

type Reader = Callable[[bytes], Iterator[tuple[Address, bytes]]]
"""Yields each address in a message with the MAC address that has it."""

MAC_SIZE: Final = 6
MAX_MESSAGES: Final = 1000
"""Maximum number of messages that :class:`AddressProbe` reads in search of its answer."""
CLIENT_TRIES: Final = 3
CLIENT_INTERVAL: Final = 0.5
"""Seconds between the requests of :func:`find_answering`."""
SIOCGIFHWADDR: Final = 0x8927
"""``linux/sockios.h``"""
ETH_P_ARP: Final = 0x0806
_ARP: Final = Struct("!HHBBH6s4s6s4s")
_REQUEST, _REPLY = 1, 2
_SOLICITATION, _ADVERTISEMENT = 135, 136
_NEIGHBOUR: Final = Struct("!BBHI16s")
"""Type, code, checksum, flags, target (RFC 4861 4.3 and 4.4)."""
_SOURCE_MAC, _TARGET_MAC = b"\1\1", b"\2\1"
"""Options with a link-layer address, one unit of 8 bytes."""


def find_holders(
    device: str, addresses: Collection[Address], seconds: float
) -> dict[Address, frozenset[str]]:
    """Return the MAC addresses that answer for each of *addresses* within *seconds*.

    Leaves out this machine's other interfaces, which may answer on the same link. Returns none for
    an interface without MAC addresses. Raises :class:`OperatorError`.
    """
    found: dict[Address, set[str]] = {address: set() for address in addresses}
    for address, holder in _request(device, addresses, seconds, skips_own=True):
        found[address].add(holder.hex(":"))
    return {address: frozenset(holders) for address, holders in found.items()}


def find_answering(
    device: str, addresses: Collection[Address], source: Address
) -> dict[Address, bytes]:
    """Return the MAC address that a client at the IPv4 address *source* finds for *addresses*.

    A port filter may drop requests without a source, and a master may reply with a virtual MAC
    that this machine has too. Raises :class:`OperatorError`.
    """
    found: dict[Address, bytes] = {}
    missing = set(addresses)
    for _ in range(CLIENT_TRIES):
        if missing:
            for address, holder in _request(device, {*missing}, CLIENT_INTERVAL, source):
                found.setdefault(address, holder)
                missing.discard(address)
                if not missing:
                    break
    return found


def _request(
    device: str,
    addresses: Collection[Address],
    seconds: float,
    source: bytes = b"",
    *,
    skips_own: bool = False,
) -> Iterator[tuple[Address, bytes]]:
    """Ask once for each of *addresses*, and yield the answers with their MAC addresses."""
    wanted = set(addresses)
    try:
        with contextlib.ExitStack() as opened:
            arp = opened.enter_context(_arp_socket(device))
            mac = arp.getsockname()[4]
            if len(mac) != MAC_SIZE:
                return
            readers: dict[int, tuple[socket.socket, Reader]] = {arp.fileno(): (arp, read_arp)}
            six = [address for address in addresses if len(address) == 16]
            if six:
                icmp = opened.enter_context(_icmp_socket(device))
                readers[icmp.fileno()] = icmp, _read_advertisement
                for address in six:
                    icmp.sendto(solicitation(address, mac), (solicited_node(address), 0))
            for address in wanted - set(six):
                arp.send(arp_request(address, mac, source))
            own = _own_macs(arp) if skips_own else frozenset()
            for address, holder in _answers(readers, seconds):
                if address in wanted and holder not in own:
                    yield address, holder
    except OSError as error:
        raise OperatorError(
            f"cannot probe addresses on {device}: {error.strerror}", status=ExitStatus.KERNEL
        ) from error


@final
class AddressProbe:
    """Asks for an address by ARP or ND, at once and with each :meth:`send`. Raises ``OSError``."""

    def __init__(self, device: str, address: Address) -> None:
        self._address = address
        with contextlib.ExitStack() as undo:
            self._socket = undo.enter_context(_arp_socket(device))
            self._mac = self._socket.getsockname()[4]
            if len(address) != 4:
                self._socket.close()
                self._socket = undo.enter_context(_icmp_socket(device))
            self.send()
            undo.pop_all()

    def send(self) -> None:
        """Send one request."""
        if len(self._address) == 4:
            self._socket.send(arp_request(self._address, self._mac), socket.MSG_DONTWAIT)
        else:
            group = solicited_node(self._address), 0
            self._socket.sendto(solicitation(self._address, self._mac), socket.MSG_DONTWAIT, group)

    def is_answered(self) -> bool:
        """Return whether a machine has answered by now, without blocking."""
        return next(self.holders(), None) is not None

    def holders(self) -> Iterator[bytes]:
        """Yield the MAC addresses that have answered by now, without blocking."""
        read = read_arp if len(self._address) == 4 else _read_advertisement
        with contextlib.suppress(OSError):
            for _ in range(MAX_MESSAGES):
                answers = read(self._socket.recv(2048, socket.MSG_DONTWAIT))
                yield from (mac for address, mac in answers if address == self._address)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def _own_macs(sock: socket.socket) -> frozenset[bytes]:
    """Return the MAC addresses of this machine's interfaces."""
    found = set()
    for _, name in socket.if_nameindex():
        with contextlib.suppress(OSError):  # it may just have gone
            answer = fcntl.ioctl(sock, SIOCGIFHWADDR, struct.pack("40s", name.encode()))
            found.add(answer[18 : 18 + MAC_SIZE])
    return frozenset(found)


def _answers(
    readers: Mapping[int, tuple[socket.socket, Reader]], seconds: float
) -> Iterator[tuple[Address, bytes]]:
    poll = select.poll()
    for number in readers:
        poll.register(number, select.POLLIN)
    deadline = time.monotonic() + seconds
    while (left := deadline - time.monotonic()) > 0:
        for number, _ in poll.poll(left * 1000):
            sock, read = readers[number]
            yield from read(sock.recv(1 << 16))


def _arp_socket(device: str) -> socket.socket:
    made = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ARP))
    try:
        made.bind((device, ETH_P_ARP))
    except OSError:
        made.close()
        raise
    return made


def arp_request(address: Address, mac: bytes, source: bytes = b"") -> bytes:
    """Return the frame in which *mac* asks for *address*."""
    head = b"\xff" * 6 + mac + ETH_P_ARP.to_bytes(2, "big")
    return head + _ARP.pack(1, 0x0800, 6, 4, _REQUEST, mac, source, bytes(6), address)


def read_arp(frame: bytes) -> Iterator[tuple[Address, bytes]]:
    """Yield the sender's address and its MAC address, if the frame is an ARP reply."""
    if len(frame) < 14 + _ARP.size:
        return
    _, _, _, _, kind, mac, address, _, _ = _ARP.unpack_from(frame, 14)
    if kind == _REPLY:
        yield Address(address), mac


def _icmp_socket(device: str) -> socket.socket:
    made = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
    made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
    made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
    made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, socket.if_nametoindex(device))
    return made


def solicited_node(address: Address) -> str:
    """Return the multicast group in which the holder of *address* receives solicitations."""
    group = bytes.fromhex("ff0200000000000000000001ff") + address[13:]
    return socket.inet_ntop(socket.AF_INET6, group)


def solicitation(address: Address, mac: bytes) -> bytes:
    """Return the ICMPv6 message in which *mac* asks for *address*."""
    return _NEIGHBOUR.pack(_SOLICITATION, 0, 0, 0, address) + _SOURCE_MAC + mac


def _read_advertisement(message: bytes) -> Iterator[tuple[Address, bytes]]:
    """Yield the address and its MAC address; the kernel has verified the checksum."""
    if len(message) < _NEIGHBOUR.size + 8 or message[0] != _ADVERTISEMENT:
        return
    options = message[_NEIGHBOUR.size :]
    if options[:2] == _TARGET_MAC:
        yield Address(message[8:24]), options[2:8]
