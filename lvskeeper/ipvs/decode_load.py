"""Reads the number of connections of each destination from a dump, with few steps for each.

In messages of equal length, address and numbers have equal offsets. The first message shows them.
"""

from struct import Struct
from typing import Final, final

from lvskeeper.ipvs.decode import MEMO_LIMIT, address_in, header_word, nest, places_of, unsigned
from lvskeeper.ipvs.encode import ATTR_DEST
from lvskeeper.ipvs.types import DestKey, Family
from lvskeeper.netlink import PAYLOAD, CodecError
from lvskeeper.units import Address

_START: Final = PAYLOAD + 4
"""Offset of a destination's attributes in a message."""
_HEAD_SIZE: Final = 20 + 8
"""Size of address and port with their headers."""


_WORDS: Final = header_word(1, 16), header_word(2, 2), header_word(7, 4), header_word(8, 4)


@final
class LoadReader:
    """Reads the sum of active and inactive connections in GET_DEST replies of one kernel."""

    def __init__(self) -> None:
        self._forms: dict[int, Struct] = {}

    def read(self, data: bytes, start: int, end: int, family: Family) -> tuple[DestKey, int]:
        """Return the destination in the message at *start* and its connections.

        *family* is the service's; with FULLNAT it is also the destinations'. Raises
        :class:`~lvskeeper.netlink.CodecError`.
        """
        form = self._forms.get(end - start)
        if form is not None:
            first, address, second, port, third, active, fourth, idle = form.unpack_from(
                data, start + _START
            )
            if (first, second, third, fourth) == _WORDS:
                if family is Family.INET:
                    address = address[:4]
                key = DestKey(Address(address), int.from_bytes(port, "big"))
                return key, active + idle
        return self._learn(data, start, end, family)

    def _learn(self, data: bytes, start: int, end: int, family: Family) -> tuple[DestKey, int]:
        places = places_of(data, *nest(data, start, end, ATTR_DEST))
        try:
            address, port, active, idle = (places[kind] for kind in (1, 2, 7, 8))
        except KeyError as error:
            raise CodecError(f"a destination without attribute {error}") from error
        gap = active[0] - 4 - start - _START - _HEAD_SIZE
        if gap >= 0 and idle[0] == active[0] + 8:
            if len(self._forms) >= MEMO_LIMIT:
                self._forms.clear()
            # The next message of this length may differ; read() compares its attribute headers.
            self._forms[end - start] = Struct(f"=I16sI2s2x{gap}xIIII")
        number = int.from_bytes(data[port[0] : port[1]], "big")
        count = unsigned(data, *active) + unsigned(data, *idle)
        return DestKey(address_in(data, *address, family), number), count
