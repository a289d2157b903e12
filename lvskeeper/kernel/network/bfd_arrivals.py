"""Finds BFD packets that arrive at this machine, and whether its firewall lets them in.

A packet socket gets a packet before netfilter, a raw socket gets it after that. So the comparison
also works while a daemon uses the port.
"""

import os
import socket
import time
from contextlib import ExitStack
from typing import Final

from lvskeeper.core.bfd.packet import MULTIHOP_PORT, SINGLE_HOP_PORT
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.sockets import Instruction, attach_filter
from lvskeeper.units import Address, parse_address

NETFILTER_DELAY: Final = 0.1
"""Seconds for a packet to pass netfilter."""
MAX_PACKETS: Final = 1024
"""Packets that are read; a few of each neighbour are enough."""

_PORTS: Final = (SINGLE_HOP_PORT, MULTIHOP_PORT)
_ETH_P_IP: Final = 0x0800
_ETH_P_IPV6: Final = 0x86DD
_IPV6_SIZE: Final = 40
_LOAD_BYTE, _LOAD_HALF, _LOAD_HALF_INDEXED = 0x30, 0x28, 0x48
_INDEX_HEADER, _EQUAL, _RETURN = 0xB1, 0x15, 0x06
"""Instructions of classic BPF; ``_INDEX_HEADER`` loads the IP header's length into the index."""

Arrivals = dict[tuple[Address, int], bool]
"""Source and port of the packets, and whether they passed the firewall."""


def bfd_arrivals(seconds: float) -> Arrivals:
    """Return the BFD packets of the next *seconds*. Raises :class:`OperatorError`."""
    with ExitStack() as opened:
        try:
            before = [_open_before(opened, family) for family in (4, 6)]
            after = [_open_after(opened, family) for family in (4, 6)]
        except OSError as error:
            raise OperatorError(
                f"cannot listen for BFD packets: {os.strerror(error.errno or 0)}",
                status=ExitStatus.PERMISSION,
                hint="Run it as root.",
            ) from error
        time.sleep(seconds)
        arrived = _read(before[0], 4) | _read(before[1], 6)
        time.sleep(NETFILTER_DELAY)
        passed = _read(after[0], 4) | _read(after[1], 6, header=False)
    return {
        source: source in passed
        for source in sorted(arrived, key=lambda source: (len(source[0]), source))
    }


def _open_before(opened: ExitStack, family: int) -> socket.socket:
    """Open a socket that gets the incoming packets of *family* before netfilter."""
    kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
    protocol = socket.htons(_ETH_P_IP if family == 4 else _ETH_P_IPV6)
    made = opened.enter_context(socket.socket(socket.AF_PACKET, kind, protocol))
    attach_filter(made, _program4() if family == 4 else _program6(_IPV6_SIZE))
    return made


def _open_after(opened: ExitStack, family: int) -> socket.socket:
    """Open a socket that gets the UDP packets of *family* after netfilter."""
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    where = socket.AF_INET if family == 4 else socket.AF_INET6
    made = opened.enter_context(socket.socket(where, kind, socket.IPPROTO_UDP))
    attach_filter(made, _program4() if family == 4 else _program6(0))
    return made


def _program4() -> list[Instruction]:
    return [
        (_LOAD_BYTE, 0, 0, 9),
        (_EQUAL, 0, 5, socket.IPPROTO_UDP),
        (_INDEX_HEADER, 0, 0, 0),
        (_LOAD_HALF_INDEXED, 0, 0, 2),
        *_accept_ports(),
    ]


def _program6(header: int) -> list[Instruction]:
    protocol = [(_LOAD_BYTE, 0, 0, 6), (_EQUAL, 0, 4, socket.IPPROTO_UDP)] if header else []
    return [*protocol, (_LOAD_HALF, 0, 0, header + 2), *_accept_ports()]


def _accept_ports() -> list[Instruction]:
    return [
        (_EQUAL, 1, 0, _PORTS[0]),
        (_EQUAL, 0, 1, _PORTS[1]),
        (_RETURN, 0, 0, 0xFFFF),
        (_RETURN, 0, 0, 0),
    ]


def _read(sock: socket.socket, family: int, *, header: bool = True) -> set[tuple[Address, int]]:
    """Return source and port of what *sock* has received; *header*: with the IP header."""
    found = set()
    for _ in range(MAX_PACKETS):
        try:
            data, sender = sock.recvfrom(256)
        except BlockingIOError:
            break
        if family == 4:
            protocol, source, start = data[9], Address(data[12:16]), 4 * (data[0] & 15)
        elif header:
            protocol, source, start = data[6], Address(data[8:24]), _IPV6_SIZE
        else:
            source = parse_address(sender[0].partition("%")[0])
            protocol, start = socket.IPPROTO_UDP, 0
        port = int.from_bytes(data[start + 2 : start + 4])
        # Other packets may have arrived before the filter was attached.
        if protocol == socket.IPPROTO_UDP and port in _PORTS:
            found.add((source, port))
    return found
