"""Reads services and real servers from the kernel's dumps, for printing.

Decoding dominates the time of a listing with tens of thousands of real servers. So the first
message of each length shows where the wanted values are, and the others are unpacked in one step.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import itemgetter
from struct import Struct
from sys import byteorder
from typing import Any, Final, NamedTuple, TypeAlias

from lvskeeper.core.ipvsadm.request import INET, SYNPROXY, Key
from lvskeeper.netlink import HEADER, NLMSG_MIN_TYPE, PAYLOAD, CodecError, messages, walk

PORT: Final = 2
FORWARD: Final = 3
WEIGHT: Final = 4
UPPER: Final = 5
LOWER: Final = 6
ACTIVE: Final = 7
INACTIVE: Final = 8
TEMPLATES: Final = 9
FAMILY: Final = 11
TUNNEL_TYPE: Final = 13
TUNNEL_PORT: Final = 14
TUNNEL_FLAGS: Final = 15
"""Attributes of a real server (``IPVS_DEST_ATTR_*``)."""

_ADDRESS: Final = 1
_STATS: Final = 10
_STATS64: Final = 12
_BYTES: Final = frozenset({_ADDRESS, PORT, TUNNEL_PORT})
"""Attributes in network byte order, which stay bytes."""
_FORMATS: Final = {1: "B", 2: "H", 4: "I", 8: "Q"}

Counters: TypeAlias = tuple[int, ...]
"""Connections, packets in and out, bytes in and out; then the rates of these five."""


class Service(NamedTuple):
    """A virtual service as the kernel describes it."""

    family: int
    protocol: int
    address: bytes
    port: int
    fwmark: int
    scheduler: str
    flags: int
    persistence: int
    netmask: bytes
    engine: str
    established: int | None
    """Timeout of established connections; only FULLNAT kernels of version 3 have it."""
    stats: bytes
    """The attribute with its counters."""
    whole: Counters = ()
    """Its counters with traffic that the kernel has not counted, if there is any."""

    @property
    def counters(self) -> Counters:
        """The ten counters."""
        return self.whole or read_counters(self.stats)

    @property
    def key(self) -> Key:
        """What identifies the service."""
        return self[:5]

    @property
    def synproxy(self) -> bool:
        """Whether a FULLNAT kernel answers for it with SYN cookies."""
        return bool(self.flags & SYNPROXY)

    def order(self) -> tuple[int, int, int, bytes, int]:
        """Return the key by which services are sorted."""
        return self.fwmark, self.family, self.protocol, self.address, self.port


def read_service(data: bytes, start: int, end: int, *, timeouts: bool) -> Service:
    """Return the service in the message at *start*.

    *timeouts* means that attribute 11 is a timeout, as on FULLNAT kernels of version 3.
    """
    values = _service_values(data, start, end)
    number = int.from_bytes
    family = number(values[1], byteorder)
    special = values.get(11, b"")
    stats = values.get(_STATS64) or values.get(_STATS, b"")
    return Service(
        family,
        number(values.get(2, b""), byteorder),
        values.get(3, bytes(16))[: 4 if family == INET else 16],
        number(values.get(4, b""), "big"),
        number(values.get(5, b""), byteorder),
        _text(values.get(6, b"")),
        number(values[7][:4], byteorder),
        number(values.get(8, b""), byteorder),
        values.get(9, b"\xff\xff\xff\xff"),
        "" if timeouts else _text(special),
        number(special, byteorder) if timeouts else None,
        stats,
    )


_ServiceForm: TypeAlias = tuple[Struct, Sequence[bytes], Sequence[int]]
"""The layout of a service: attribute headers and values in turn; its headers; their types."""
_service_forms: Final[dict[int, _ServiceForm]] = {}
"""The latest layout for each length of a message."""


def _service_values(data: bytes, start: int, end: int) -> dict[int, bytes]:
    """Return the attributes of the service in the message at *start*.

    Most services have the headers of the one before, in the same places.
    """
    length = end - start
    if length in _service_forms:
        layout, headers, kinds = _service_forms[length]
        fields = layout.unpack_from(data, start)
        if fields[::2] == headers:
            return dict(zip(kinds, fields[1::2], strict=True))
    places = list(_nest(data, start, end, 1))
    text, last = "=", start
    for _, at, stop in places:
        text += f"{at - last - 4}x4s{stop - at}s"
        last = stop
    layout = Struct(text)
    fields = layout.unpack_from(data, start)
    kinds = [kind for kind, _, _ in places]
    _service_forms[length] = layout, fields[::2], kinds
    return dict(zip(kinds, fields[1::2], strict=True))


def read_counters(stats: bytes) -> Counters:
    """Return the ten numbers in a ``STATS`` or ``STATS64`` attribute."""
    found = dict.fromkeys(range(1, 11), 0)
    for kind, at, stop in walk(stats, 0, len(stats)):
        if kind in found:
            found[kind] = int.from_bytes(stats[at:stop], byteorder)
    return tuple(found.values())


Row: TypeAlias = tuple[Any, ...]
"""A real server: its address in 16 bytes and its port in 2, the wanted attributes, its address
family (empty if the kernel leaves it out), the ten counters if wanted. The kernel sends them so."""


class ServerReader:
    """Reads the attributes *wanted* of real servers, and their counters if *counters* is true.

    An attribute that the kernel lacks is empty.
    """

    def __init__(self, wanted: Sequence[int], *, counters: bool = False) -> None:
        self.wanted: Final = (_ADDRESS, PORT, *wanted, FAMILY)
        self.by_place: Final = itemgetter(len(wanted) + 2, 0, 1)
        """Sorts rows by address family, address and port."""
        self._counters: Final = counters
        self._forms: dict[tuple[int, int], _Form] = {}

    def rows(self, datagrams: Iterable[bytes], sequence: int) -> list[Row]:
        """Return the rows in the reply to request *sequence*, in the kernel's order."""
        found: list[Row] = []
        for data in datagrams:
            length, kind, _, number, _ = HEADER.unpack_from(data)
            if kind >= NLMSG_MIN_TYPE and number == sequence and not len(data) % length:
                form, pick = self._form(data, 0, length)
                # The padding before the 64-bit counters depends on the offset of a message.
                if (
                    form.size == length
                    and not (self._counters and length & 7)
                    and _are_alike(data, length)
                ):
                    rows = form.iter_unpack(data)
                    found += map(pick, rows) if pick else rows
                    continue
            for kind, number, start, end in messages(data):
                if kind >= NLMSG_MIN_TYPE and number == sequence:
                    form, pick = self._form(data, start, end)
                    row = form.unpack_from(data, start)
                    found.append(pick(row) if pick else row)
        return found

    def _form(self, data: bytes, start: int, end: int) -> "_Form":
        """Return the layout of the message at *start*: the first one of its length is examined."""
        alike = end - start, start & 7 if self._counters else 0
        if alike not in self._forms:
            self._forms[alike] = self._learn(data, start, end)
        return self._forms[alike]

    def _learn(self, data: bytes, start: int, end: int) -> "_Form":
        places = {kind: (at, stop) for kind, at, stop in _nest(data, start, end, 2)}
        if _ADDRESS not in places or PORT not in places:
            raise CodecError("a real server without address or port")
        missing = end, end
        fields = [(*places.get(kind, missing), kind in _BYTES) for kind in self.wanted]
        if self._counters:
            stats = places.get(_STATS64) or places[_STATS]
            inner = {kind: (at, stop) for kind, at, stop in walk(data, *stats)}
            fields += [(*inner.get(kind, missing), False) for kind in range(1, 11)]
        order = sorted(range(len(fields)), key=fields.__getitem__)
        text, last = "=", start
        for at, stop, plain in sorted(fields):
            size = stop - at
            text += f"{at - last}x{f'{size}s' if plain or not size else _FORMATS[size]}"
            last = stop
        layout = Struct(f"{text}{end - last}x")
        if order == list(range(len(fields))):
            return layout, None
        return layout, itemgetter(*(order.index(at) for at in range(len(fields))))


_Form: TypeAlias = tuple[Struct, Callable[[Row], Row] | None]
"""The layout of a message, and the function that puts its values into the order of a row."""


def _are_alike(data: bytes, length: int) -> bool:
    """Return whether all messages in *data* have this *length*, as the first one."""
    count = len(data) // length
    # The length is in the first four bytes, in host byte order.
    return all(data[at::length] == data[at : at + 1] * count for at in range(4))


def _nest(data: bytes, start: int, end: int, wanted: int) -> Iterator[tuple[int, int, int]]:
    """Yield the attributes in the attribute *wanted* of the message at *start*."""
    for kind, at, stop in walk(data, start + PAYLOAD, end):
        if kind == wanted:
            return walk(data, at, stop)
    raise CodecError(f"a message without attribute {wanted}")


def read_local_addresses(
    datagrams: Iterable[bytes], sequence: int, family: int
) -> list[tuple[bytes, int, int]]:
    """Return address, port conflicts and connections of each local address in a dump."""
    found = []
    for data in datagrams:
        for kind, number, start, end in messages(data):
            if kind >= NLMSG_MIN_TYPE and number == sequence:
                values = {kind: data[at:stop] for kind, at, stop in _nest(data, start, end, 7)}
                address = values[1][: 4 if family == INET else 16]
                conflicts = int.from_bytes(values.get(2, b""), byteorder)
                connections = int.from_bytes(values.get(3, b""), byteorder)
                found.append((address, conflicts, connections))
    return found


def read_daemon(data: bytes, start: int, end: int) -> dict[int, bytes]:
    """Return the attributes of the sync daemon in the message at *start*."""
    return {kind: data[at:stop] for kind, at, stop in _nest(data, start, end, 3)}


def _text(value: bytes) -> str:
    return value.partition(b"\0")[0].decode("utf-8", "replace")
