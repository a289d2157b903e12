"""The sockets that concern the VIPs of a master.

The kernel filters them, and only a limited number is read. So the work in Python, which holds the
interpreter's lock, does not grow with the machine.
"""

import contextlib
import errno
import socket
import struct
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Final

from lvskeeper.core.vrrp.served_ports import (
    FIRST_DYNAMIC_PORT,
    FIRST_USER_PORT,
    Listener,
    Port,
    VipSockets,
)
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError
from lvskeeper.kernel.network.listeners import LISTEN, UNCONNECTED, ask_sock_diag
from lvskeeper.units import Address, format_address, parse_address

MAX_LISTENERS: Final = 2048
"""The limit of each protocol's sockets at well-known, checked and served ports."""
MAX_SAMPLE: Final = 256
"""The limit of each protocol's sockets at other ports, and of connections."""
MAX_BYTECODE: Final = 65_000
"""Bytes. A filter must fit into one netlink attribute."""
_CONNECTED: Final = sum(1 << state for state in (1, 4, 5, 6, 8, 9, 11))
"""TCP's states after a handshake. TIME_WAIT shows a client of the last minute."""
_STATES: Final = {socket.IPPROTO_TCP: 1 << LISTEN, socket.IPPROTO_UDP: 1 << UNCONNECTED}
_FAMILIES: Final = {0: socket.AF_UNSPEC, 4: socket.AF_INET, 16: socket.AF_INET6}
_OPERATION: Final = struct.Struct("=BBH")
"""``struct inet_diag_bc_op``: the code, and the bytes to advance if it matches and if not."""
_HOST: Final = struct.Struct("=BBxxi")
"""``struct inet_diag_hostcond``: family, prefix length and port; the address follows."""
_JUMP, _PORT_FROM, _PORT_UP_TO, _LOCAL_END = 1, 2, 3, 7
"""``INET_DIAG_BC_*``"""
_ANY_PORT: Final = -1
_DISCARD_PORT: Final = 9


def read_vip_sockets(
    vips: AbstractSet[Address],
    others: AbstractSet[Address],
    checked: AbstractSet[Port],
    served: AbstractSet[Listener],
) -> VipSockets | None:
    """Return what listens at *vips* and *others*, and the clients of sockets not yet *served*.

    The listeners at well-known, *checked* and *served* ports are complete, and all else is a
    sample. The result is ``None`` if that is impossible. The kernel walks all its sockets for this.
    """
    try:
        ports = {port.number for port in checked} | {found.port.number for found in served}
        listeners = _listeners(vips | others, ports)
        unused = [
            _local_end(found.address, found.port.number, is_exact=any(found.address))
            for found in listeners - served
            if not found.port.is_udp
            and found.port.may_serve_clients
            and (found.address in vips or not any(found.address))
        ]
        groups = [unused, [*map(_local_end, vips)]]
        ends = _ask(socket.IPPROTO_TCP, _CONNECTED, groups, MAX_SAMPLE) if unused else []
    except NetlinkError, NetlinkLostError, OperatorError:
        return None
    return VipSockets(listeners, {(Port(number), vip) for vip, number in ends})


def reply_source(vip: Address) -> Address:
    """Return the source that the kernel chooses for a client beside *vip*. This sends nothing."""
    for bits in range(1, 256):
        client = format_address(Address(vip[:-1] + bytes([vip[-1] ^ bits])))
        with (
            contextlib.suppress(OSError),  # no route, or a broadcast address
            socket.socket(_FAMILIES[len(vip)], socket.SOCK_DGRAM) as sock,
        ):
            sock.connect((client, _DISCARD_PORT))
            if (source := sock.getsockname()[0]) != client:  # else this machine has that address
                return parse_address(source)
    return vip


def _listeners(addresses: AbstractSet[Address], ports: Iterable[int]) -> set[Listener]:
    places = [*map(_local_end, (bytes(4), bytes(16), *addresses))]
    needed = [_limit(_PORT_UP_TO, FIRST_USER_PORT - 1), *(_local_end(b"", it) for it in ports)]
    further = [_limit(_PORT_FROM, FIRST_USER_PORT)], [_limit(_PORT_UP_TO, FIRST_DYNAMIC_PORT - 1)]
    listeners = set[Listener]()
    for protocol, states in _STATES.items():
        ends = _ask(protocol, states, [needed, places], MAX_LISTENERS + 1)
        if len(ends) > MAX_LISTENERS:
            raise NetlinkError(errno.E2BIG)
        ends += _ask(protocol, states, [*further, places], MAX_SAMPLE)
        is_udp = protocol == socket.IPPROTO_UDP
        listeners.update(Listener(Port(number, is_udp), address) for address, number in {*ends})
    return listeners


def _ask(
    protocol: int, states: int, groups: list[list[bytes]], limit: int
) -> list[tuple[Address, int]]:
    """Return the local ends of sockets that meet one condition in each of the *groups*."""
    step, code = _OPERATION.size, b""
    # All jumps lead forwards, so the filter is built from its end. One beyond the end rejects.
    for conditions in reversed(groups):
        rest = len(code)
        code = _OPERATION.pack(_JUMP, step, rest + 2 * step) + code
        for condition in conditions:
            code = condition + _OPERATION.pack(_JUMP, step, len(code) - rest + step) + code
            if len(code) > MAX_BYTECODE:
                raise NetlinkError(errno.E2BIG)
    with contextlib.closing(ask_sock_diag(protocol, states, code)) as ends:
        return [*islice(ends, limit)]


def _local_end(address: bytes, port: int = _ANY_PORT, *, is_exact: bool = True) -> bytes:
    """Return the condition for *address*, or only for its family; an empty one has any family."""
    prefix = 8 * len(address) if is_exact else 0
    return _condition(_LOCAL_END, _HOST.pack(_FAMILIES[len(address)], prefix, port) + address)


def _limit(code: int, port: int) -> bytes:
    return _condition(code, _OPERATION.pack(0, 0, port))


def _condition(code: int, argument: bytes) -> bytes:
    """Return an operation that skips the jump behind it, unless it matches."""
    size = _OPERATION.size + len(argument)
    return _OPERATION.pack(code, size, size + _OPERATION.size) + argument
