"""Decodes timeouts, version, sync daemons and counters in the messages of the IPVS family.

Counters have 32 or 64 bits, depending on dialect and attribute; their length shows which. Functions
take a datagram and the range of one message in it, and raise
:class:`~lvskeeper.netlink.CodecError` for invalid data.
"""

from collections.abc import Iterable, Iterator
from typing import Final, final

from lvskeeper.core.ipvs.codec.decode import address_in, expect, nest, text, unsigned
from lvskeeper.core.ipvs.codec.decode_rows import ACTIVE, INACTIVE, TEMPLATES, RowReader
from lvskeeper.core.ipvs.codec.encode import ATTR_DAEMON, ATTR_SERVICE, Command
from lvskeeper.core.ipvs.kernel_info import (
    Counters,
    DestinationStats,
    Info,
    SyncDaemon,
    SyncState,
    Timeouts,
)
from lvskeeper.core.ipvs.types import DestKey, Family
from lvskeeper.netlink import PAYLOAD, CodecError, walk
from lvskeeper.units import NO_ADDRESS, Address


def read_info(data: bytes, start: int, end: int) -> Info:
    """Return the reply to GET_INFO; its top-level attributes have their own numbers."""
    expect(data, start, end, Command.SET_INFO)
    found = {kind: unsigned(data, at, stop) for kind, at, stop in walk(data, start + PAYLOAD, end)}
    return Info(version=found.get(1, 0), table_size=found.get(2, 0))


def read_timeouts(data: bytes, start: int, end: int) -> Timeouts:
    """Return the reply to GET_CONFIG."""
    expect(data, start, end, Command.SET_CONFIG)
    found = {
        kind: unsigned(data, at, stop)
        for kind, at, stop in walk(data, start + PAYLOAD, end)
        if kind in (4, 5, 6)
    }
    return Timeouts(tcp=found.get(4, 0), tcp_fin=found.get(5, 0), udp=found.get(6, 0))


def read_daemon(data: bytes, start: int, end: int) -> SyncDaemon:
    """Return the sync daemon in a GET_DAEMON reply."""
    first, last = nest(data, start, end, ATTR_DAEMON)
    numbers: dict[int, int] = {}
    interface, group = "", NO_ADDRESS
    for kind, at, stop in walk(data, first, last):
        match kind:
            case 1 | 3 | 4 | 7 | 8:
                numbers[kind] = unsigned(data, at, stop)
            case 2:
                interface = text(data, at, stop)
            case 5:
                group = address_in(data, at, stop, Family.INET)
            case 6:
                group = address_in(data, at, stop, Family.INET6)
            case _:
                pass
    state = numbers.get(1)
    if state not in (SyncState.MASTER, SyncState.BACKUP):
        raise CodecError(f"a sync daemon in state {state}")
    return SyncDaemon(
        state=SyncState(state),
        interface=interface,
        sync_id=numbers.get(3, 0),
        payload=numbers.get(4, 0),
        group=group,
        port=numbers.get(7, 0),
        ttl=numbers.get(8, 0),
    )


def read_service_counters(data: bytes, start: int, end: int) -> Counters:
    """Return the counters in a GET_SERVICE reply."""
    return _counters(data, *nest(data, start, end, ATTR_SERVICE))


@final
class DestinationStatsReader:
    """Turns the rows of GET_DEST dumps of one kernel into :class:`DestinationStats`."""

    def __init__(self) -> None:
        self._reader: Final = RowReader((ACTIVE, INACTIVE, TEMPLATES), counters=True)

    def read(
        self, datagrams: Iterable[bytes], sequence: int, family: Family
    ) -> Iterator[DestinationStats]:
        """Yield the destinations in the reply to request *sequence*; *family* is the service's."""
        for data in datagrams:  # one at a time, so that the caller can pause in a long dump
            for row in self._reader.rows((data,), sequence):
                address, port, active, inactive, persistent, own_family = row[:6]
                size = 4 if (own_family or family) == Family.INET else 16
                key = DestKey(Address(address[:size]), int.from_bytes(port, "big"))
                yield DestinationStats(key, active, inactive, persistent, Counters(*row[6:]))


def _counters(data: bytes, start: int, end: int) -> Counters:
    """Return the counters of STATS64 (12) if it is present, otherwise of STATS (10)."""
    ranges = {kind: (at, stop) for kind, at, stop in walk(data, start, end) if kind in (10, 12)}
    if not ranges:
        return Counters()
    first, last = ranges[max(ranges)]
    found = {
        kind: unsigned(data, at, stop) for kind, at, stop in walk(data, first, last) if kind <= 10
    }
    return Counters(*(found.get(kind, 0) for kind in range(1, 11)))
