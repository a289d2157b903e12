"""Reads the sets in which the rules of SYN cookies note floods and count SYNs.

A listing by nft would take a hundred times as long. The numbers are from ``nf_tables.h``.
"""

import contextlib
import errno
import sys
from collections.abc import Iterator
from typing import Final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.fullnat.nft_parts import SYN_DEVICES, TABLE, family_digit
from lvskeeper.fullnat.synproxy import Floods
from lvskeeper.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.kernel.network.netlink import NetlinkChannel, NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import (
    FIRST,
    INET,
    NFTABLES,
    attributes,
    open_netfilter_socket,
    request,
)
from lvskeeper.netlink import NLM_F_DUMP, CodecError, attribute, walk
from lvskeeper.units import Address

_GET_ELEMENTS: Final = NFTABLES << 8 | 13
_LIST_TABLE, _LIST_SET, _LIST_ELEMENTS = 1, 2, 3
_KEY, _EXPIRATION, _EXPRESSION = 1, 5, 7
_VALUE: Final = 1
_EXPRESSION_DATA: Final = 2
_COUNTER_PACKETS: Final = 2


def read_floods(*, sent: bool = False) -> Floods:
    """Return the floods, with *sent* also who got cookies lately. Raises :class:`OperatorError`."""
    with contextlib.closing(NetlinkChannel(open_netfilter_socket)) as channel:
        return Floods(
            flooded=_seconds_left(channel, "syn_flood"),
            sent=_seconds_left(channel, "syn_sent") if sent else {},
            devices=frozenset(
                int.from_bytes(_inner(one[_KEY], _VALUE), sys.byteorder)
                for one in _elements(channel, SYN_DEVICES)
            ),
        )


def read_answered() -> dict[ServiceKey, int]:
    """Return how many SYNs the rules of this table have answered. Raises :class:`OperatorError`."""
    with contextlib.closing(NetlinkChannel(open_netfilter_socket)) as channel:
        return {
            key: int.from_bytes(_inner(element[_EXPRESSION], _EXPRESSION_DATA, _COUNTER_PACKETS))
            for key, element in _services(channel, "syn_count")
            if _EXPRESSION in element
        }


def _seconds_left(channel: NetlinkChannel, prefix: str) -> dict[ServiceKey, float]:
    return {
        key: int.from_bytes(element.get(_EXPIRATION, b"")) / 1000
        for key, element in _services(channel, prefix)
    }


def _services(
    channel: NetlinkChannel, prefix: str
) -> Iterator[tuple[ServiceKey, dict[int, bytes]]]:
    """Yield the elements of the four sets that begin with *prefix*, each with its service."""
    for family, size in ((Family.INET, 4), (Family.INET6, 16)):
        for kind in ("port", "any"):
            for element in _elements(channel, f"{prefix}_{kind}{family_digit(family)}"):
                data = _inner(element[_KEY], _VALUE)
                port = int.from_bytes(data[size : size + 2])
                yield ServiceKey(family, Protocol.TCP, Address(data[:size]), port), element


def _elements(channel: NetlinkChannel, name: str) -> list[dict[int, bytes]]:
    """Return the attributes of each element of a set; none if it does not exist."""
    body = attribute(_LIST_TABLE, TABLE.encode() + b"\0")
    body += attribute(_LIST_SET, name.encode() + b"\0")
    sequence = channel.sequence()
    try:
        parts = channel.dump(request(_GET_ELEMENTS, NLM_F_DUMP, sequence, INET, body), sequence)
        lists = [attributes(data, at + FIRST, end).get(_LIST_ELEMENTS) for data, at, end in parts]
        return [
            attributes(found, start, end)
            for found in filter(None, lists)
            for _, start, end in walk(found, 0, len(found))
        ]
    except (NetlinkError, NetlinkLostError, CodecError) as error:
        if isinstance(error, NetlinkError) and error.number == errno.ENOENT:
            return []
        message = f"cannot read the nftables set {name}: {error}"
        raise OperatorError(message, status=ExitStatus.KERNEL) from error


def _inner(data: bytes, *kinds: int) -> bytes:
    """Return the attribute at the path *kinds* in nested attributes."""
    for kind in kinds:
        data = attributes(data, 0, len(data)).get(kind, b"")
    return data
