"""Reads connections and counters of each destination from a dump.

In messages of equal length, all values have equal offsets. So only the first one is read attribute
by attribute, and the others in one step: 4 us instead of 60.
"""

from struct import Struct, error
from typing import Final, final

from lvskeeper.ipvs.decode import MEMO_LIMIT, nest, places_of
from lvskeeper.ipvs.decode_control import read_destination_stats
from lvskeeper.ipvs.encode import ATTR_DEST
from lvskeeper.ipvs.kernel_info import Counters, DestinationStats
from lvskeeper.ipvs.types import DestKey, Family
from lvskeeper.units import Address

_FAMILY: Final = 11
_VALUES: Final = (1, 2, 7, 8, 9, _FAMILY)
"""Address, port, active, inactive and persistent connections, family (``IPVS_DEST_ATTR_*``)."""
_STATS64: Final = 12
_COUNTERS: Final = range(1, 11)
_FORMATS: Final = {2: "I2s", 4: "II", 8: "IQ", 16: "I16s"}
"""Format of an attribute's header and value, by the value's length."""


@final
class DestinationStatsReader:
    """Reads GET_DEST replies of one kernel."""

    def __init__(self) -> None:
        self._forms: dict[int, tuple[Struct, tuple[int, ...], Family]] = {}
        """By message length: headers and values in turn, the expected headers, the family."""

    def read(self, data: bytes, start: int, end: int, family: Family) -> DestinationStats:
        """Return the destination in the message at *start*; *family* is the service's.

        Raises :class:`~lvskeeper.netlink.CodecError`.
        """
        if form := self._forms.get(end - start):
            layout, headers, known = form
            found = layout.unpack_from(data, start)
            if found[::2] == headers:
                address, port, active, inactive, persistent, _, *counters = found[1::2]
                key = DestKey(
                    Address(address[:4] if known is Family.INET else address),
                    int.from_bytes(port, "big"),
                )
                return DestinationStats(key, active, inactive, persistent, Counters(*counters))
        stats = read_destination_stats(data, start, end, family)
        if form is None:
            self._learn(data, start, end, Family.of(stats.key.address))
        return stats

    def _learn(self, data: bytes, start: int, end: int, family: Family) -> None:
        """Store the format of messages of this length, if all values are there and in order."""
        values = places_of(data, *nest(data, start, end, ATTR_DEST))
        if _STATS64 not in values:
            return
        counters = places_of(data, *values[_STATS64])
        text, last = "=", start
        try:
            for at, stop in [
                *(values[kind] for kind in _VALUES),
                *(counters[kind] for kind in _COUNTERS),
            ]:
                text += f"{at - 4 - last}x"
                if at == values[_FAMILY][0]:  # compared as a part of its header, with the padding
                    text, last = text + "Q0s", at + 4
                else:
                    text, last = text + _FORMATS[stop - at], stop
            layout = Struct(text)
        except (KeyError, error):  # a value is missing, or in another order
            return
        if len(self._forms) >= MEMO_LIMIT:
            self._forms.clear()
        self._forms[end - start] = layout, layout.unpack_from(data, start)[::2], family
