"""Reads chosen attributes and the counters of real servers from a dump.

A kernel writes the same attributes in the same order into each message of a dump. So the first
message of each length shows where the values are, and the others are unpacked in one step.

``lvskeeper ipvs`` imports this module, so it must not import slow ones such as msgspec.
"""

from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter
from struct import Struct
from typing import Any, Final, final

from lvskeeper.netlink import HEADER, NLMSG_MIN_TYPE, PAYLOAD, CodecError, messages, walk

ADDRESS: Final = 1
PORT: Final = 2
FORWARD: Final = 3
WEIGHT: Final = 4
UPPER: Final = 5
LOWER: Final = 6
ACTIVE: Final = 7
INACTIVE: Final = 8
TEMPLATES: Final = 9
STATS: Final = 10
FAMILY: Final = 11
STATS64: Final = 12
TUNNEL_TYPE: Final = 13
TUNNEL_PORT: Final = 14
TUNNEL_FLAGS: Final = 15
"""Attributes of a real server (``IPVS_DEST_ATTR_*``)."""

_REAL_SERVER: Final = 2
"""``IPVS_CMD_ATTR_DEST``."""
_COUNTERS: Final = range(1, 11)
"""Connections, packets in and out, bytes in and out; then the rates of these five."""
_TOTALS: Final = _COUNTERS[:5]
_BYTES: Final = frozenset({ADDRESS, PORT, TUNNEL_PORT})
"""Attributes in network byte order, which stay bytes."""
_INTEGERS: Final = {1: "B", 2: "H", 4: "I", 8: "Q"}

type Row = tuple[Any, ...]
"""A real server: its address in 16 bytes and its port in 2, the wanted attributes, its address
family (empty if the kernel leaves it out), then its counters or totals if they are wanted."""

type _Field = tuple[int, int, str]
"""Start, end and format of a value."""
type _Layout = tuple[Struct, Callable[[Row], Row] | None]
"""The format of a message, and the function that puts its values into the order of a row."""


@final
class RowReader:
    """Reads the attributes *wanted* of real servers; an attribute that the kernel lacks is empty.

    With *counters*, a row ends with the ten counters. With *totals*, it ends with the first five
    as one string of bytes, which is cheap to store and to compare; see :meth:`unpack_totals`.
    """

    def __init__(
        self, wanted: Sequence[int], *, counters: bool = False, totals: bool = False
    ) -> None:
        self.wanted: Final = (ADDRESS, PORT, *wanted, FAMILY)
        self.by_place: Final = itemgetter(len(wanted) + 2, 0, 1)
        """Sorts rows by address family, address and port."""
        self._with_counters: Final = counters
        self._with_totals: Final = totals
        self._layouts: dict[int, _Layout] = {}
        """By the length of a message. Padding before 64-bit counters also changes the length."""
        self._totals_formats: dict[int, Struct] = {}

    def rows(self, datagrams: Iterable[bytes], sequence: int) -> list[Row]:
        """Return the rows in the reply to request *sequence*, in the kernel's order.

        Raises :class:`~lvskeeper.netlink.CodecError`.
        """
        found: list[Row] = []
        for data in datagrams:
            length, kind, _, number, _ = HEADER.unpack_from(data)
            rest = data
            if kind >= NLMSG_MIN_TYPE and number == sequence and PAYLOAD < length <= len(data):
                size = len(data) - len(data) % length
                if _have_length(servers := data[:size], length):
                    layout, pick = self._layouts.get(length) or self._learn(data[:length])
                    rows = layout.iter_unpack(servers)
                    found += map(pick, rows) if pick else rows
                    rest = data[size:]
            if len(rest) <= PAYLOAD:  # nothing, or the message that ends the dump
                continue
            for kind, number, start, end in messages(rest):
                if kind >= NLMSG_MIN_TYPE and number == sequence:
                    layout, pick = self._layouts.get(end - start) or self._learn(rest[start:end])
                    row = layout.unpack_from(rest, start)
                    found.append(pick(row) if pick else row)
        return found

    def unpack_totals(self, totals: bytes) -> tuple[int, ...]:
        """Return connections, packets in and out, and bytes in and out in the *totals* of a row."""
        return self._totals_formats[len(totals)].unpack(totals)

    def _learn(self, message: bytes) -> _Layout:
        """Store and return the layout of messages with the length of *message*."""
        end = len(message)
        outer = _places(message, PAYLOAD, end)
        places = _places(message, *outer.get(_REAL_SERVER, (end, end)))
        if ADDRESS not in places or PORT not in places:
            raise CodecError("a real server without address or port")
        fields = [
            _field(*places.get(kind, (end, end)), as_bytes=kind in _BYTES) for kind in self.wanted
        ]
        stats = places.get(STATS64) or places.get(STATS, (end, end))
        if self._with_counters:
            fields += _counter_fields(message, stats, _COUNTERS)
        if self._with_totals:
            totals = _counter_fields(message, stats, _TOTALS)
            first, last = min(totals)[0], max(totals)[1]
            self._totals_formats[last - first] = _format(totals, first, last)
            fields.append(_field(first, last, as_bytes=True))
        order = sorted(range(len(fields)), key=fields.__getitem__)
        pick = None if order == sorted(order) else itemgetter(*map(order.index, sorted(order)))
        self._layouts[end] = _format(fields, 0, end), pick
        return self._layouts[end]


def _places(data: bytes, start: int, end: int) -> dict[int, tuple[int, int]]:
    """Return where the value of each attribute begins and ends, by its kind."""
    return {kind: (at, stop) for kind, at, stop in walk(data, start, end)}


def _field(start: int, end: int, *, as_bytes: bool = False) -> _Field:
    size = end - start
    if as_bytes or not size:
        return start, end, f"{size}s"
    if size not in _INTEGERS:
        raise CodecError(f"an integer of {size} bytes")
    return start, end, _INTEGERS[size]


def _counter_fields(message: bytes, stats: tuple[int, int], kinds: range) -> list[_Field]:
    places = _places(message, *stats)
    if not places.keys() >= set(kinds):
        raise CodecError("a real server without counters")
    return [_field(*places[kind]) for kind in kinds]


def _format(fields: Iterable[_Field], start: int, end: int) -> Struct:
    """Return the format that reads *fields*, and skips the other bytes from *start* to *end*."""
    text, last = "=", start
    for at, stop, code in sorted(fields):
        text += f"{at - last}x{code}"
        last = stop
    return Struct(f"{text}{end - last}x")


def _have_length(data: bytes, length: int) -> bool:
    """Return whether all messages in *data* have this *length*, as the first one."""
    if length % 4:
        return False
    lengths = memoryview(data).cast("I")[:: length // 4].tolist()
    return lengths.count(length) == len(lengths)
