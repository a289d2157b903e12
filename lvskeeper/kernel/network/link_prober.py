"""Asks neighbours for their MAC addresses, to learn whether a link works in both directions."""

import contextlib
import socket
from collections.abc import Iterator
from struct import Struct
from typing import Final, final

from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.kernel.network.address_probe import (
    ETH_P_ARP,
    arp_request,
    read_arp,
    solicitation,
    solicited_node,
)
from lvskeeper.kernel.network.interfaces import interface_name
from lvskeeper.kernel.network.neighbour_claims import pass_only_advertisements
from lvskeeper.kernel.system.sockets import LOAD, PACKET_TYPE, attach_filter
from lvskeeper.units import Address

MAX_ANSWERS: Final = 1024
"""Messages of one read: more than a socket's buffer holds, so that no old answer stays there."""

_OWN_REPLIES: Final = (
    (LOAD, 0, 0, PACKET_TYPE),
    (0x15, 0, 3, socket.PACKET_HOST),
    (0x28, 0, 0, 20),  # load the operation of ARP
    (0x15, 0, 1, 2),
    (0x06, 0, 0, 0xFFFF),
    (0x06, 0, 0, 0),
)
"""Classic BPF that passes the ARP replies that are addressed to this machine."""
_PACKET_INFO: Final = Struct("@16xI")
_SOLICITED: Final = 0x40
_TARGET: Final = slice(8, 24)


@final
class LinkProber:
    """ARP and neighbour discovery on all interfaces, without blocking. Raises ``OSError``.

    Its sockets stay open, because closing a packet socket blocks for milliseconds.
    """

    def __init__(self) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
        self._arp: Final = socket.socket(socket.AF_PACKET, kind, socket.htons(ETH_P_ARP))
        attach_filter(self._arp, _OWN_REPLIES)
        self._icmp: socket.socket | None = None
        with contextlib.suppress(OSError):  # a kernel without IPv6
            self._icmp = made = socket.socket(socket.AF_INET6, kind, socket.IPPROTO_ICMPV6)
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            pass_only_advertisements(made)

    def probe(self, link: Link, neighbour: Address, source: Address) -> None:
        """Ask for *neighbour*; *source* is an IPv4 address of *link*, or empty."""
        with contextlib.suppress(OSError):  # the probe then has no answer
            if len(neighbour) == 4:
                self._arp.sendto(arp_request(neighbour, link.mac, source), (link.name, ETH_P_ARP))
            elif self._icmp is not None:
                group = solicited_node(neighbour), 0, 0, link.index
                self._icmp.sendto(solicitation(neighbour, link.mac), group)

    def answers(self) -> Iterator[tuple[str, Address]]:
        """Yield the neighbours that have answered this machine, each after its interface."""
        with contextlib.suppress(OSError):
            for _ in range(MAX_ANSWERS):
                frame, (device, *_) = self._arp.recvfrom(128)
                yield from ((device, address) for address, _ in read_arp(frame))
        with contextlib.suppress(OSError):
            for _ in range(MAX_ANSWERS if self._icmp else 0):
                yield from self._advertisement()

    def _advertisement(self) -> Iterator[tuple[str, Address]]:
        assert self._icmp is not None
        data, ancillary, _, _ = self._icmp.recvmsg(128, socket.CMSG_SPACE(_PACKET_INFO.size))
        if len(data) >= _TARGET.stop and data[4] & _SOLICITED:
            for _, _, value in ancillary:
                (index,) = _PACKET_INFO.unpack(value)
                yield interface_name(self._icmp, index), Address(data[_TARGET])

    def close(self) -> None:
        """Close the sockets."""
        self._arp.close()
        if self._icmp is not None:
            self._icmp.close()
