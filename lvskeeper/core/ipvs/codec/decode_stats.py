"""Reads connections and counters of each destination from a dump.

In messages of equal length, all values have equal offsets. So only the first one is read attribute
by attribute, and the others in one step: 4 us instead of 60.
"""

from struct import Struct, error
from typing import Final, final

from lvskeeper.core.ipvs.codec.decode import MAX_CACHED, nest, places_of
from lvskeeper.core.ipvs.codec.decode_control import read_destination_stats
from lvskeeper.core.ipvs.codec.encode import ATTR_DEST
from lvskeeper.core.ipvs.kernel_info import Counters, DestinationStats
from lvskeeper.core.ipvs.types import DestKey, Family
from lvskeeper.units import Address

_FAMILY: Final = 11
"""``IPVS_DEST_ATTR_ADDR_FAMILY``, which older kernels lack."""
_VALUES: Final = (1, 2, 7, 8, 9)
"""Address, port, and active, inactive and persistent connections (``IPVS_DEST_ATTR_*``)."""
_STATS, _STATS64 = 10, 12
_COUNTERS: Final = range(1, 11)
_FORMATS: Final = {2: "I2s", 4: "II", 8: "IQ", 16: "I16s"}
"""Format of an attribute's header and value, by the value's length."""


@final
class DestinationStatsReader:
    """Reads GET_DEST replies of one kernel."""

    def __init__(self) -> None:
        self._forms: dict[int, tuple[Struct, tuple[int, ...], Family | None]] = {}
        """By message length: headers and values in turn, the expected headers, the own family."""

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
                    Address(address[:4] if (known or family) is Family.INET else address),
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
        text, last = "=", start
        try:
            for at, stop in (values[kind] for kind in _VALUES):
                text, last = f"{text}{at - 4 - last}x{_FORMATS[stop - at]}", stop
            if own := values.get(_FAMILY):  # compared with its header and padding
                text, last = f"{text}{own[0] - 4 - last}xQ0s", own[0] + 4
            else:
                text += "0s0s"
            counters = places_of(data, *(values.get(_STATS64) or values[_STATS]))
            for at, stop in (counters[kind] for kind in _COUNTERS):
                text, last = f"{text}{at - 4 - last}x{_FORMATS[stop - at]}", stop
            layout = Struct(text)
        except (KeyError, error):  # a value is missing, or in another order
            return
        if len(self._forms) >= MAX_CACHED:
            self._forms.clear()
        headers = layout.unpack_from(data, start)[::2]
        self._forms[end - start] = layout, headers, family if own else None
