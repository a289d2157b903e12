"""Shows whether IP packets pass a link and this machine's firewall: by pings, and by traffic."""

import contextlib
import os
import socket
from collections.abc import Collection, Iterator
from struct import Struct, iter_unpack
from typing import Final, final

from lvskeeper.checksum import internet_sum
from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.kernel.network.interfaces import interface_name
from lvskeeper.kernel.network.neighbour_claims import pass_only_icmp6
from lvskeeper.kernel.system import sockets as bpf
from lvskeeper.kernel.system.sockets import Instruction, attach_filter
from lvskeeper.units import Address, format_address, parse_address

MAX_PACKETS: Final = 256
"""Packets of one read."""
MAX_WATCHED: Final = 200
"""Addresses whose traffic a tap sees; a filter of classic BPF is short."""
TAP_BUFFER: Final = 16384
"""Bytes. A sample of the packets is enough, and the kernel drops the rest cheaply."""

_ECHO: Final = Struct("!BBH4sI")
"""Type, code, checksum, identifier with sequence number, and as data the index of the link."""
_REQUEST4, _REPLY4, _REQUEST6, _REPLY6 = 8, 0, 128, 129
_SOL_RAW, _ICMP_FILTER, _IP_PKTINFO = 255, 1, 8
_INFO4, _INFO6, _BLOCKED = Struct("@I8x"), Struct("@16xI"), Struct("@I")
_ETH_P_ALL: Final = 3
_FAMILIES: Final = {4: (0x0800, 9, socket.IPPROTO_ICMP), 16: (0x86DD, 6, socket.IPPROTO_ICMPV6)}
"""By the size of an address: the Ethernet type, where the header has the protocol, and ICMP."""
_HASH_FACTOR: Final = 0x61C88647
_LOOPBACK_INDEX: Final = 1
_ONLY_ARRIVALS: Final = (
    (bpf.LOAD, 0, 0, bpf.INTERFACE),
    (bpf.EQUAL, 2, 0, _LOOPBACK_INDEX),
    (bpf.LOAD, 0, 0, bpf.PACKET_TYPE),
    (bpf.EQUAL, 1, 0, socket.PACKET_HOST),
    (bpf.RETURN, 0, 0, 0),
)


@final
class Pinger:
    """ICMP echo on any interface, without blocking. Raises ``OSError``."""

    def __init__(self) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
        self._mark: Final = os.urandom(4)
        self._sockets: Final = {4: socket.socket(socket.AF_INET, kind, socket.IPPROTO_ICMP)}
        self._sockets[4].setsockopt(_SOL_RAW, _ICMP_FILTER, _BLOCKED.pack(0xFFFFFFFE))
        with contextlib.suppress(OSError):  # a kernel without IPv6
            self._sockets[16] = socket.socket(socket.AF_INET6, kind, socket.IPPROTO_ICMPV6)
            pass_only_icmp6(self._sockets[16], _REPLY6)

    def probe(self, link: Link, neighbour: Address) -> None:
        """Send an echo request to *neighbour* over *link*."""
        if (sock := self._sockets.get(len(neighbour))) is None:
            return
        if len(neighbour) == 4:
            checksum = 0xFFFF - internet_sum(_ECHO.pack(_REQUEST4, 0, 0, self._mark, link.index))
            data = _ECHO.pack(_REQUEST4, 0, checksum, self._mark, link.index)
            way = socket.IPPROTO_IP, _IP_PKTINFO, _INFO4.pack(link.index)
        else:  # the kernel adds the checksum
            data = _ECHO.pack(_REQUEST6, 0, 0, self._mark, link.index)
            way = socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, _INFO6.pack(link.index)
        with contextlib.suppress(OSError):  # the request then has no answer
            sock.sendmsg([data], [way], 0, (format_address(neighbour), 0))

    def answers(self) -> Iterator[tuple[str, Address]]:
        """Yield the neighbours that have answered, each after the link of the request."""
        for sock in self._sockets.values():
            with contextlib.suppress(OSError):
                for _ in range(MAX_PACKETS):
                    data, (source, *_) = sock.recvfrom(128)
                    kind, _, _, mark, index = _ECHO.unpack(data[-_ECHO.size :].rjust(_ECHO.size))
                    if kind in {_REPLY4, _REPLY6} and mark == self._mark:
                        yield interface_name(sock, index), parse_address(source.partition("%")[0])

    def close(self) -> None:
        """Close the sockets."""
        for sock in self._sockets.values():
            sock.close()


@final
class TrafficTap:
    """Sees the packets of *addresses* on *link*, outside the firewall. Raises ``OSError``.

    Without a link, it sees only what other machines send to this one, on any link.
    """

    def __init__(self, link: Link | None, addresses: Collection[Address]) -> None:
        self.index: Final = link.index if link else 0
        protocol = 0 if link else socket.htons(_ETH_P_ALL)  # Python cannot bind to all links
        self._socket: Final = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, protocol)
        try:
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, TAP_BUFFER)
            program = _program(sorted(addresses)[:MAX_WATCHED])
            attach_filter(self._socket, program if link else (*_ONLY_ARRIVALS, *program))
            if link:
                self._socket.bind((link.name, _ETH_P_ALL))
            else:
                self.read()  # what came before the filter
        except OSError:
            self._socket.close()
            raise

    def read(self) -> tuple[bool, bool]:
        """Return whether packets have arrived since the last call, and whether any have left."""
        kinds = set()
        with contextlib.suppress(OSError):
            for _ in range(MAX_PACKETS):
                kinds.add(self._socket.recvfrom(1)[1][2])
        # A packet to a virtual MAC address is for another host, as seen from the link below it.
        has_arrived = not kinds.isdisjoint((socket.PACKET_HOST, socket.PACKET_OTHERHOST))
        return has_arrived, socket.PACKET_OUTGOING in kinds

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def _hash(address: Address) -> int:
    """Reduce an address to one word. Its end would not do: many IPv6 addresses end in ``::1``."""
    number = 0
    for (word,) in iter_unpack("!I", address):
        number = (number * _HASH_FACTOR + word) & 0xFFFFFFFF
    return number


def _load_hash(offsets: range) -> Iterator[Instruction]:
    yield bpf.LOAD, 0, 0, offsets[0]
    for offset in offsets[1:]:
        yield bpf.MULTIPLY, 0, 0, _HASH_FACTOR
        yield bpf.COPY_TO_X, 0, 0, 0
        yield bpf.LOAD, 0, 0, offset
        yield bpf.ADD_X, 0, 0, 0


def _program(addresses: Collection[Address]) -> Iterator[Instruction]:
    """Yield a filter for packets whose source or destination has the hash of an address."""
    for size, (protocol, inner, icmp) in _FAMILIES.items():
        hashes = {_hash(address) for address in addresses if len(address) == size}
        block: list[Instruction] = [(bpf.LOAD_BYTE, 0, 0, bpf.NETWORK + inner)]
        # ICMP says nothing about clients: a firewall may reject them with it.
        block += [(bpf.EQUAL, 0, 1, icmp), (bpf.RETURN, 0, 0, 0)]
        for offset in bpf.ADDRESS_ENDS[size]:
            block += _load_hash(range(offset + 4 - size, offset + 4, 4))
            for number in sorted(hashes):
                block += (bpf.EQUAL, 0, 1, number), (bpf.RETURN, 0, 0, 1)
        yield from (
            (bpf.LOAD, 0, 0, bpf.PROTOCOL),
            (bpf.EQUAL, 1, 0, protocol),
            (bpf.JUMP, 0, 0, len(block)),
        )
        yield from block
    yield bpf.RETURN, 0, 0, 0
