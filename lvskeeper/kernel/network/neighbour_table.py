"""The kernel's tables of ARP and neighbour discovery; all network namespaces share their limit.

The numbers are from ``linux/neighbour.h``.
"""

import contextlib
import socket
import sys
from collections.abc import Iterable, Iterator
from itertools import islice
from struct import Struct
from typing import Final, NamedTuple, final

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.channel import (
    NetlinkChannel,
    NetlinkError,
    NetlinkLostError,
    Part,
    open_route_socket,
)
from lvskeeper.netlink import (
    HEADER_SIZE,
    NLM_F_ACK,
    NLM_F_CREATE,
    NLM_F_DUMP,
    NLM_F_REQUEST,
    attribute,
    message,
    messages,
    walk,
)
from lvskeeper.units import Address

MAX_READ: Final = 500
"""Entries that one search reads. Before Linux 4.4 it gets the entries of all devices."""

_FAMILIES: Final = {4: socket.AF_INET, 16: socket.AF_INET6}
_NEW, _GET, _NEW_TABLE, _GET_TABLE = 28, 30, 64, 66
_TABLE: Final = Struct("=B3x")
"""``struct ndtmsg``: the family."""
_TABLE_REQUESTS: Final = {
    size: message(_GET_TABLE, NLM_F_REQUEST | NLM_F_DUMP, 1, _TABLE.pack(family))
    for size, family in _FAMILIES.items()
}
_REPLY_SIZE: Final = 8192
"""Bytes. The limit of the first part of a dump (``NLMSG_GOODSIZE``)."""
_ENTRY: Final = Struct("=B3xiHBx")
"""``struct ndmsg``: family, device, state, flags."""
_STATISTICS, _DESTINATION, _LINK_ADDRESS, _DEVICE, _PROTOCOL = 7, 1, 2, 8, 12
_MAC_SIZE: Final = 6
_OWN_PROTOCOL: Final = b"\x4c"
"""Marks the reserved entries, as ``proto 76``, so that a later process finds them."""
_OVERFLOWS: Final = Struct("=80xQ")
"""``table_fulls`` of ``struct ndt_stats``."""
_UNRESOLVED: Final = 0x01 | 0x20
"""``NUD_INCOMPLETE`` and ``NUD_FAILED``."""
_REACHABLE, _PERMANENT = 0x02, 0x80
_RESOLVED: Final = _REACHABLE | 0x04 | 0x08 | 0x10 | _PERMANENT
"""With ``NUD_STALE``, ``NUD_DELAY`` and ``NUD_PROBE``."""
_USE, _EXTERNAL = 0x01, 0x10
"""``NTF_USE`` and ``NTF_EXT_LEARNED``."""
_SOLICITED_NODES: Final = bytes.fromhex("ff0200000000000000000001ff")


class Neighbour(NamedTuple):
    """A host or a multicast group on a link."""

    address: Address
    device: int

    @property
    def solicited(self) -> Neighbour:
        """The solicited-node group of this address; IPv6 needs an entry for it, too."""
        return Neighbour(Address(_SOLICITED_NODES + self.address[13:]), self.device)


def overflows() -> dict[int, int]:
    """Return how often each table was full, by the length of its addresses, as far as known."""
    found = {}
    for size, request in _TABLE_REQUESTS.items():
        # The table's own message comes first; closing the socket skips the per-device messages.
        # This runs each second, so it does without the buffers and options of a channel.
        try:
            sock = socket.SocketType(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
            try:
                sock.send(request)
                data = sock.recv(_REPLY_SIZE, socket.MSG_DONTWAIT)
            finally:
                sock.close()
        except OSError:
            continue
        kind, _, start, end = next(messages(data))
        parts = walk(data, start + HEADER_SIZE + _TABLE.size, end) if kind == _NEW_TABLE else ()
        for part, first, last in parts:
            if part == _STATISTICS and last - first >= _OVERFLOWS.size:
                found[size] = _OVERFLOWS.unpack_from(data, first)[0]
    return found


def recent_neighbours(device: int, limit: int) -> list[Address]:
    """Return up to *limit* hosts of each family that the kernel has resolved on *device*."""
    found: list[tuple[bool, Address]] = []
    for family in _FAMILIES.values():
        body = _ENTRY.pack(family, 0, 0, 0) + attribute(_DEVICE, device.to_bytes(4, sys.byteorder))
        with (
            contextlib.suppress(OperatorError, NetlinkError, NetlinkLostError),
            contextlib.closing(NetlinkChannel(open_route_socket)) as channel,
        ):
            parts = channel.stream_parts(message(_GET, NLM_F_REQUEST | NLM_F_DUMP, 1, body), 1)
            found += islice(_resolved(islice(parts, MAX_READ), device), limit)
    return [address for _, address in sorted(found)]


def ethernet_addresses() -> dict[tuple[Address, int], bytes]:
    """Return the MAC address of each resolved host, by its address and device."""
    found = {}
    request = message(_GET, NLM_F_REQUEST | NLM_F_DUMP, 1, _ENTRY.pack(socket.AF_UNSPEC, 0, 0, 0))
    with (
        contextlib.suppress(OperatorError, NetlinkError, NetlinkLostError),
        contextlib.closing(NetlinkChannel(open_route_socket)) as channel,
    ):
        for data, start, end in channel.stream_parts(request, 1):
            _, device, _, _ = _ENTRY.unpack_from(data, start + HEADER_SIZE)
            places = walk(data, start + HEADER_SIZE + _ENTRY.size, end)
            entry = {kind: data[first:last] for kind, first, last in places}
            if len(mac := entry.get(_LINK_ADDRESS, b"")) == _MAC_SIZE:
                found[Address(entry[_DESTINATION]), device] = mac
    return found


def _resolved(parts: Iterable[Part], device: int) -> Iterator[tuple[bool, Address]]:
    """Yield whether the entry of each host on *device* is unconfirmed, and its address."""
    for data, start, end in parts:
        _, index, state, _ = _ENTRY.unpack_from(data, start + HEADER_SIZE)
        if index == device and state & _RESOLVED:
            for kind, first, last in walk(data, start + HEADER_SIZE + _ENTRY.size, end):
                if kind == _DESTINATION:
                    yield not state & _REACHABLE, Address(data[first:last])


def _reserved(parts: Iterable[Part]) -> Iterator[Neighbour]:
    for data, start, end in parts:
        _, device, state, flags = _ENTRY.unpack_from(data, start + HEADER_SIZE)
        if flags & _EXTERNAL and not state & _PERMANENT:
            places = walk(data, start + HEADER_SIZE + _ENTRY.size, end)
            found = {kind: data[first:last] for kind, first, last in places}
            if found.get(_PROTOCOL) == _OWN_PROTOCOL:
                yield Neighbour(Address(found[_DESTINATION]), device)


@final
class NeighbourTable:
    """Reserves single entries (Linux 5.0). Raises :class:`OperatorError` without a socket."""

    def __init__(self) -> None:
        self._channel: Final = NetlinkChannel(open_route_socket)

    def close(self) -> None:
        """Close the socket."""
        self._channel.close()

    def has_room_for(self, neighbour: Neighbour) -> bool:
        """Return whether a packet to *neighbour* needs no new entry."""
        if (found := self._read(neighbour)) is None:
            return False
        needs_group = len(neighbour.address) == 16 and found[0] & _UNRESOLVED
        return not needs_group or self._read(neighbour.solicited) is not None

    def reserve(self, neighbour: Neighbour) -> None:
        """Exempt the entry of *neighbour* from the limit, if the kernel can.

        The kernel never evicts an external entry, but resolves it like any other.
        """
        state, flags = self._read(neighbour) or (0, 0)
        if not (state & _PERMANENT or flags & _EXTERNAL):
            mark = attribute(_PROTOCOL, _OWN_PROTOCOL)
            self._call(_NEW, NLM_F_ACK | NLM_F_CREATE, neighbour, _USE | _EXTERNAL, mark)

    def release_all(self) -> None:
        """Undo every :meth:`reserve`, of any process; the entries stay as ordinary ones."""
        with contextlib.suppress(NetlinkError, NetlinkLostError):
            for family in _FAMILIES.values():
                sequence, body = self._channel.sequence(), _ENTRY.pack(family, 0, 0, 0)
                request = message(_GET, NLM_F_REQUEST | NLM_F_DUMP, sequence, body)
                for neighbour in list(_reserved(self._channel.stream_parts(request, sequence))):
                    self._call(_NEW, NLM_F_ACK, neighbour, _USE)

    def _read(self, neighbour: Neighbour) -> tuple[int, int] | None:
        """Return the state and the flags of an entry."""
        for data, start, _ in self._call(_GET, 0, neighbour, 0) or ():
            _, _, state, flags = _ENTRY.unpack_from(data, start + HEADER_SIZE)
            return state, flags
        return None

    def _call(
        self, kind: int, how: int, neighbour: Neighbour, flags: int, more: bytes = b""
    ) -> list[Part] | None:
        """Return the answer; ``None`` if the kernel refuses."""
        address, device = neighbour
        body = _ENTRY.pack(_FAMILIES[len(address)], device, 0, flags)
        sequence = self._channel.sequence()
        request = message(
            kind, NLM_F_REQUEST | how, sequence, body + attribute(_DESTINATION, address) + more
        )
        try:
            return self._channel.call(request, sequence)
        except NetlinkError, NetlinkLostError:
            return None
