"""Find out whether a port answers a client: a TCP connection without data, or a DNS query."""

import asyncio
import contextlib
import socket
import struct
from enum import Enum
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.served_ports import Port
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import machine_addresses
from lvskeeper.units import NO_ADDRESS, Address, format_address, parse_address

ANSWER_TIMEOUT: Final = 1.5
"""Seconds. Enough for a second SYN."""

_QUERY: Final = b"lk\0\0\0\1" + bytes(6) + b"\7version\4bind\0\0\x10\0\3"
"""Name servers answer or refuse it by themselves, also while their upstream is slow."""
_RECEIVE_ERRORS: Final = {4: (socket.IPPROTO_IP, 11), 16: (socket.IPPROTO_IPV6, 25)}
"""``IP_RECVERR``: the socket keeps each ICMP error, with its code and its sender."""
_ERROR: Final = struct.Struct("=4xBBB9x")
"""Origin, type and code in ``struct sock_extended_err``; the sender's socket address follows."""
_PORT_UNREACHABLE: Final = frozenset({(2, 3, 3), (3, 1, 4)})
_PROHIBITED: Final = frozenset({(2, 3, 9), (2, 3, 10), (2, 3, 13), (3, 1, 1), (3, 1, 5), (3, 1, 6)})
"""Origin 2 is ICMP, and 3 is ICMPv6."""


@final
class Outcome(Enum):
    """What a client meets."""

    ANSWERS = "answers"
    REFUSES = "refuses"
    IS_REJECTED = "is rejected by a firewall"
    IS_SILENT = "is silent"
    OTHER_SOURCE = "replies from another address"
    UNASKED = "cannot be asked from here"


@final
class Reply(NamedTuple):
    """An outcome, and the address of a reply that clients discard."""

    outcome: Outcome
    source: Address = NO_ADDRESS


async def knock(device: str, address: Address, port: Port) -> Reply:
    """Ask *port* at *address* through *device*."""
    family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
    kind = socket.SOCK_DGRAM if port.is_udp else socket.SOCK_STREAM
    try:
        with socket.socket(family, kind) as sock:
            sock.setblocking(False)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
            sock.setsockopt(*_RECEIVE_ERRORS[len(address)], 1)
            target = format_address(address), port.number
            try:
                if port.is_udp:
                    return await _query(sock, address, target)
                async with asyncio.timeout(ANSWER_TIMEOUT):
                    await asyncio.get_running_loop().sock_connect(sock, target)
            except OSError as error:
                return Reply(_outcome(sock, port, error))
            return Reply(Outcome.ANSWERS)
    except OSError, OperatorError:  # no descriptor, or no such device
        return Reply(Outcome.UNASKED)


def _outcome(sock: socket.socket, port: Port, error: OSError) -> Outcome:
    """Return what *error* means. Its number does not say who has refused, but ICMP does."""
    try:
        _, ((_, _, report), *_), _, _ = sock.recvmsg(0, 512, socket.MSG_ERRQUEUE)
    except BlockingIOError:
        if isinstance(error, ConnectionRefusedError):
            return Outcome.REFUSES
        return Outcome.IS_SILENT if isinstance(error, TimeoutError) else Outcome.UNASKED
    icmp, sender = _ERROR.unpack_from(report), report[_ERROR.size :]
    address = Address(sender[4:8] if sock.family == socket.AF_INET else sender[8:24])
    if icmp not in _PORT_UNREACHABLE | _PROHIBITED or address in machine_addresses():
        return Outcome.UNASKED
    # A closed TCP port answers with a reset, so only a firewall calls it unreachable.
    return Outcome.REFUSES if port.is_udp and icmp in _PORT_UNREACHABLE else Outcome.IS_REJECTED


async def _query(sock: socket.socket, address: Address, target: tuple[str, int]) -> Reply:
    """Leave the socket unconnected, so that it also gets a reply from another address."""
    for _ in range(2):
        sock.sendto(_QUERY, target)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_TIMEOUT / 2):
                while True:
                    data, sender = await asyncio.get_running_loop().sock_recvfrom(sock, 512)
                    if data[:2] == _QUERY[:2]:
                        break
            source = parse_address(sender[0].partition("%")[0])
            return Reply(Outcome.ANSWERS if source == address else Outcome.OTHER_SOURCE, source)
    return Reply(Outcome.IS_SILENT)
