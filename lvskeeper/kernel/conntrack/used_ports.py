"""Counts the ports of the LIPs that conntrack has given to connections."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from lvskeeper.core.fullnat.capacity import Place
from lvskeeper.core.ipvs.types import DestKey, Family, Protocol
from lvskeeper.kernel.conntrack.client import (
    SOURCE_NAT,
    TUPLE_REPLY,
    ConntrackClient,
    pack_tuple,
    refuse,
    status_filter,
)
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import NESTED
from lvskeeper.netlink import CodecError, attribute
from lvskeeper.units import Address

_SIZES: Final = {Family.INET: 4, Family.INET6: 16}


def _reply_pattern(family: Family) -> re.Pattern[bytes]:
    """Return a pattern for a reply's server, LIP, protocol, port of the server and of the LIP.

    To walk the attributes of each entry would take ten times as long.
    """
    size = _SIZES[family]
    server, local = DestKey(Address(b"S" * size), 0x5454), DestKey(Address(b"L" * size), 0x4D4D)
    sample = attribute(TUPLE_REPLY | NESTED, pack_tuple(Protocol.SCTP, server, local, family))
    pattern = re.escape(sample).replace(bytes((Protocol.SCTP,)), b"(.)")
    for value in (server.address, local.address, b"TT", b"MM"):
        pattern = pattern.replace(value, b"(.{%d})" % len(value))
    return re.compile(pattern, re.DOTALL)


def used_ports(
    conntrack: ConntrackClient, lips: Mapping[Place, frozenset[Address]]
) -> dict[Place, Counter[Address]]:
    """Return the ports in use at each place, for each of its *lips*.

    It walks the whole table, so call it in a thread. Raises :class:`OperatorError`.
    """
    counted: dict[Place, Counter[Address]] = {place: Counter() for place in lips}
    places: dict[tuple[bytes, ...], list[tuple[Place, frozenset[Address]]]] = {}
    for place, addresses in lips.items():
        key = place.server.address, bytes((place.protocol,)), place.server.port.to_bytes(2)
        places.setdefault(key, []).append((place, addresses))
    for family in {Family.of(place.server.address) for place in lips}:
        for server, lip, protocol, port, local_port in _replies(conntrack, family):
            for place, addresses in places.get((server, protocol, port), ()):
                if lip in addresses and place.first <= int.from_bytes(local_port) <= place.last:
                    counted[place][Address(lip)] += 1
    return counted


def _replies(conntrack: ConntrackClient, family: Family) -> Iterator[tuple[bytes, ...]]:
    pattern = _reply_pattern(family)
    try:
        for data in conntrack.datagrams(status_filter(SOURCE_NAT, SOURCE_NAT), family):
            yield from pattern.findall(data)
    except (NetlinkError, NetlinkLostError, CodecError) as error:
        refuse("connections", error)
