"""Reads the nftables sets in which the SYN cookie rules record floods and count SYNs."""

import contextlib
import os
import socket
from collections.abc import Iterator

from lvskeeper.core.fullnat.nft_parts import SYN_DEVICES, TABLE, family_digit
from lvskeeper.core.fullnat.synproxy import Floods
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.kernel.nft.dumps import Element, TableReader
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address


def read_floods(*, sent: bool = False) -> Floods:
    """Return the floods, with *sent* also the recent cookies. Raises :class:`OperatorError`."""
    with TableReader(numbered(TABLE)) as table:
        return Floods(
            flooded=_seconds_left(table, "syn_flood"),
            sent=_seconds_left(table, "syn_sent") if sent else {},
            devices=frozenset(_devices(table)),
        )


def read_answered() -> dict[ServiceKey, int]:
    """Return how many SYNs the rules of this table have answered. Raises :class:`OperatorError`."""
    with TableReader(numbered(TABLE)) as table:
        return {key: element.packets for key, element in _services(table, "syn_count")}


def read_handshakes() -> dict[ServiceKey, tuple[int, int]]:
    """Return this table's answered SYNs and valid cookies. Raises :class:`OperatorError`."""
    with TableReader(numbered(TABLE)) as table:
        valid = {key: element.packets for key, element in _services(table, "syn_valid")}
        answered = _services(table, "syn_count")
        return {key: (element.packets, valid.get(key, 0)) for key, element in answered}


def _devices(table: TableReader) -> Iterator[int]:
    for element in table.elements(SYN_DEVICES):
        with contextlib.suppress(OSError):  # the interface is gone
            yield socket.if_nametoindex(os.fsdecode(element.key.partition(b"\0")[0]))


def _seconds_left(table: TableReader, prefix: str) -> dict[ServiceKey, float]:
    return {key: element.seconds_left for key, element in _services(table, prefix)}


def _services(table: TableReader, prefix: str) -> Iterator[tuple[ServiceKey, Element]]:
    """Yield the elements of the four sets that begin with *prefix*, each with its service."""
    for family, size in ((Family.INET, 4), (Family.INET6, 16)):
        for kind in ("port", "any"):
            for element in table.elements(f"{prefix}_{kind}{family_digit(family)}"):
                data = element.key
                port = int.from_bytes(data[size : size + 2])
                yield ServiceKey(family, Protocol.TCP, Address(data[:size]), port), element
