"""The sockets that listen in this network namespace."""

import contextlib
import socket
import struct
from collections.abc import Generator, Iterator
from functools import partial
from itertools import islice, takewhile
from pathlib import Path
from typing import Final

from lvskeeper.core.vrrp.served_ports import Listener, Port
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.channel import (
    KernelSocket,
    NetlinkChannel,
    NetlinkError,
    NetlinkLostError,
)
from lvskeeper.netlink import HEADER_SIZE, NLM_F_DUMP, NLM_F_REQUEST, attribute, message
from lvskeeper.units import Address

_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_REQUEST: Final = struct.Struct("=BBxxI48x")
"""``struct inet_diag_req_v2``: family, protocol and states; see sock_diag(7)."""
_REPLY: Final = struct.Struct("!4xH2x16s")
"""The beginning of ``struct inet_diag_msg``: the local port and address."""
_ADDRESS_SIZES: Final = {socket.AF_INET: 4, socket.AF_INET6: 16}
_BYTECODE: Final = 1
"""``INET_DIAG_REQ_BYTECODE``"""
LISTEN: Final = 10
UNCONNECTED: Final = 7
_MAPPED: Final = bytes(10) + b"\xff\xff"
"""The prefix of an IPv4 address on an IPv6 socket, as Java has them."""


def listeners() -> set[Listener]:
    """Return the listening sockets of TCP and UDP."""
    tcp = {Listener(Port(number), address) for address, number in tcp_listeners()}
    return tcp | {Listener(Port(number, is_udp=True), at) for at, number in udp_listeners()}


def tcp_listeners() -> list[tuple[Address, int]]:
    """Return the addresses and ports of listening TCP sockets."""
    return _sockets(socket.IPPROTO_TCP, LISTEN, "tcp")


def udp_listeners() -> list[tuple[Address, int]]:
    """Return the addresses and ports of UDP sockets that accept datagrams from any sender."""
    return _sockets(socket.IPPROTO_UDP, UNCONNECTED, "udp")


def _sockets(protocol: int, state: int, file: str) -> list[tuple[Address, int]]:
    try:
        return [*ask_sock_diag(protocol, 1 << state)]
    except NetlinkError, NetlinkLostError, OperatorError:  # the module for it is missing
        found = [*_from_proc(file, state), *_from_proc(f"{file}6", state)]
    return [(Address(address.removeprefix(_MAPPED)), port) for address, port in found]


def ask_sock_diag(
    protocol: int, states: int, bytecode: bytes = b""
) -> Generator[tuple[Address, int]]:
    """Yield the local ends of the sockets that have one of the *states*, and pass *bytecode*.

    /proc takes far longer, because it also walks the table of connections. Raises
    :class:`NetlinkError`, :class:`NetlinkLostError` and :class:`OperatorError`.
    """
    channel = NetlinkChannel(partial(KernelSocket, protocol=_NETLINK_SOCK_DIAG))
    with contextlib.closing(channel):
        for family, size in _ADDRESS_SIZES.items():
            number = channel.sequence()
            body = _REQUEST.pack(family, protocol, states)
            body += attribute(_BYTECODE, bytecode) if bytecode else b""
            request = message(_SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST | NLM_F_DUMP, number, body)
            for data, start, _ in channel.stream_parts(request, number):
                port, address = _REPLY.unpack_from(data, start + HEADER_SIZE)
                yield Address(address[:size].removeprefix(_MAPPED)), port


def _from_proc(name: str, state: int) -> Iterator[tuple[bytes, int]]:
    def is_wanted(row: list[str]) -> bool:
        return int(row[3], 16) == state

    path = Path("/proc/thread-self/net", name)
    with contextlib.suppress(OSError), path.open(encoding="ascii") as file:
        rows = map(str.split, islice(file, 1, None))
        # The kernel lists TCP's listeners before the connections, which may be millions.
        wanted = takewhile(is_wanted, rows) if state == LISTEN else filter(is_wanted, rows)
        for row in wanted:
            address, _, port = row[1].partition(":")
            words = struct.iter_unpack("!I", bytes.fromhex(address))
            yield b"".join(struct.pack("=I", *word) for word in words), int(port, 16)
