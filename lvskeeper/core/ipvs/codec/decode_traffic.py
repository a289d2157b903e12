"""Reads what each destination has received and sent from a dump, with few steps for each.

The kernel writes all messages of a dump with the same length and order of attributes. So the first
one shows where the values are. Counters are decoded only after their bytes have changed.
"""

from collections.abc import Iterable, Iterator
from struct import Struct
from typing import Final, NamedTuple, TypeAlias, final

from lvskeeper.core.ipvs.codec.decode import FORWARDS, MAX_CACHED, nest, places_of
from lvskeeper.core.ipvs.codec.encode import ATTR_DEST
from lvskeeper.core.ipvs.types import DestKey, Family, Forward
from lvskeeper.netlink import HEADER, HEADER_SIZE, NLMSG_MIN_TYPE, CodecError
from lvskeeper.units import Address

_NAME: Final = Struct("=16s4x2s6xI")
"""Address, port and forwarding method, with the headers between them."""
_ACTIVE: Final = 7
_STATS: Final = (12, 10)
"""Attributes with the counters: of 64 bits, or on older kernels of 32."""
_COUNTERS: Final = range(1, 6)

Raw: TypeAlias = tuple[bytes, int, bytes]
"""Name, active connections and counters of a destination."""


@final
class Traffic(NamedTuple):
    """Totals of a destination since it was added to the kernel."""

    connections: int = 0
    packets_in: int = 0
    packets_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0


@final
class TrafficReader:
    """Reads GET_DEST dumps of one kernel."""

    def __init__(self) -> None:
        self._layouts: dict[int, tuple[Struct, Struct] | None] = {}
        """By message length: the format of a message, and of its counters."""
        self._counters: dict[int, Struct] = {}

    def read(self, datagrams: Iterable[bytes]) -> Iterator[Raw]:
        """Yield the destinations in *datagrams*; skip messages with another structure."""
        for data in datagrams:
            length, kind, *_ = HEADER.unpack_from(data)
            if kind < NLMSG_MIN_TYPE:
                continue
            if length not in self._layouts:
                self._learn(data, length)
            if (found := self._layouts[length]) is None:
                continue
            head = data[:HEADER_SIZE]
            # The message that ends the dump may follow in the same datagram.
            whole = data[: len(data) - len(data) % length]
            for begin, name, active, counters in found[0].iter_unpack(whole):
                if begin != head:
                    break
                yield name, active, counters

    def traffic(self, counters: bytes) -> tuple[int, ...]:
        """Return the values of *counters*, which :meth:`read` has returned, for :class:`Traffic`.

        The result is a plain tuple, because creating a :class:`Traffic` takes longer than
        unpacking.
        """
        return self._counters[len(counters)].unpack(counters)

    def _learn(self, data: bytes, length: int) -> None:
        """Find the values in the first message of *data*."""
        if len(self._layouts) >= MAX_CACHED:
            self._layouts.clear()
        self._layouts[length] = None
        try:
            places = places_of(data, *nest(data, 0, length, ATTR_DEST))
            stats = next(places[kind] for kind in _STATS if kind in places)
            values = places_of(data, *stats)
            name, active = places[1][0], places[_ACTIVE][0]
            first, last = values[_COUNTERS[0]][0], values[_COUNTERS[-1]][1]
            if places[3][1] - name != _NAME.size or not name < active < first:
                return
        except (CodecError, KeyError, StopIteration):
            return
        text, at = "=", first
        for kind in _COUNTERS:
            begin, end = values[kind]
            text += f"{begin - at}x{'Q' if end - begin == 8 else 'I'}"
            at = end
        counters = Struct(text)
        layout = Struct(
            f"={HEADER_SIZE}s{name - HEADER_SIZE}x{_NAME.size}s{active - name - _NAME.size}xI"
            f"{first - active - 4}x{last - first}s{length - last}x"
        )
        self._layouts[length] = layout, counters
        self._counters[counters.size] = counters


def read_name(name: bytes, family: Family) -> tuple[DestKey, Forward]:
    """Return the destination and the forwarding method in *name*; *family* is the service's."""
    address, port, forward = _NAME.unpack(name)
    key = DestKey(
        Address(address[:4] if family is Family.INET else address), int.from_bytes(port, "big")
    )
    return key, FORWARDS[forward & 7]
