"""Reads services, local addresses and sync daemons from the kernel's dumps, for printing."""

from collections.abc import Iterable, Iterator, Sequence
from struct import Struct
from sys import byteorder
from typing import Final, NamedTuple

from lvskeeper.core.ipvsadm.request import INET, SYNPROXY, Key
from lvskeeper.netlink import NLMSG_MIN_TYPE, PAYLOAD, CodecError, messages, walk

_STATS: Final = 10
_STATS64: Final = 12

type Counters = tuple[int, ...]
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


type _ServiceForm = tuple[Struct, Sequence[bytes], Sequence[int]]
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
