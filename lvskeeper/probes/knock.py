"""Find out whether a port answers a client: a TCP connection without data, or a DNS query."""

import asyncio
import contextlib
import socket
from enum import Enum
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.served_ports import Port
from lvskeeper.units import NO_ADDRESS, Address, format_address, parse_address

ANSWER_TIMEOUT: Final = 1.5
"""Seconds. Enough for a second SYN."""

_QUERY: Final = b"lk\0\0\0\1" + bytes(6) + b"\7version\4bind\0\0\x10\0\3"
"""Name servers answer or refuse it by themselves, also while their upstream is slow."""
_RECEIVE_ERRORS: Final = {4: (socket.IPPROTO_IP, 11), 16: (socket.IPPROTO_IPV6, 25)}
"""``IP_RECVERR``: without it, an unconnected socket does not learn of a refusal."""


@final
class Outcome(Enum):
    """What a client meets."""

    ANSWERS = "answers"
    REFUSES = "refuses"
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
            target = format_address(address), port.number
            if port.is_udp:
                return await _query(sock, address, target)
            async with asyncio.timeout(ANSWER_TIMEOUT):
                await asyncio.get_running_loop().sock_connect(sock, target)
            return Reply(Outcome.ANSWERS)
    except ConnectionRefusedError:
        return Reply(Outcome.REFUSES)
    except TimeoutError:
        return Reply(Outcome.IS_SILENT)
    except OSError:  # no route or descriptor, or a firewall that rejects this machine
        return Reply(Outcome.UNASKED)


async def _query(sock: socket.socket, address: Address, target: tuple[str, int]) -> Reply:
    """Leave the socket unconnected, so that it also gets a reply from another address."""
    sock.setsockopt(*_RECEIVE_ERRORS[len(address)], 1)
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
