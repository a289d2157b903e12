"""Decodes the destinations of whole dumps, with few steps for each.

A kernel writes all messages of a dump with the same header, length and order of attributes. Usually
only address and weight differ between destinations. So these are unpacked, and the meaning of the
bytes around the weight is cached. Messages with another structure are decoded attribute by
attribute.
"""

from collections.abc import Iterable
from struct import Struct, pack
from typing import Final, final

from lvskeeper.core.ipvs.codec.decode import (
    FORWARDS,
    MAX_CACHED,
    header_word,
    read_destination,
    unsigned,
)
from lvskeeper.core.ipvs.codec.encode import ATTR_DEST, Command
from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.types import Destination, DestKey, Family, Forward, TunnelType
from lvskeeper.netlink import (
    HEADER,
    HEADER_SIZE,
    NLA_TYPE_MASK,
    NLMSG_DONE,
    NLMSG_ERROR,
    NLMSG_MIN_TYPE,
    PAYLOAD,
    CodecError,
    aligned,
    messages,
    walk,
)

_NEST: Final = PAYLOAD + 4
"""Offset of a destination's attributes in a message."""
_HEAD: Final = Struct("=B3xHHI")
"""What follows the netlink header: command, nested attribute, header of the address."""
_HEAD_END: Final = HEADER_SIZE + _HEAD.size
_FORM: Final = Struct("=I2s2xIII")
"""Port and forwarding method with their headers, and the header of the weight."""
_TAIL: Final = _HEAD_END + 16 + _FORM.size + 4
"""Offset of the bytes after the weight."""

_DONE_SIZE: Final = HEADER_SIZE + 4
"""The message that ends a dump may follow the last destination in its datagram."""

_TUNNEL_KINDS: Final = frozenset(TunnelType)
_MARKS: Final = {family: pack("=HHH2x", 6, 11, family) for family in Family}
"""The attribute with a destination's own family, by family."""

type _Form = tuple[int, Forward]
type _Tail = tuple[int, int, TunnelType, int, int]


_ADDRESS_WORD: Final = header_word(1, 16)
_FORM_WORDS: Final = header_word(2, 2), header_word(3, 4), header_word(4, 4)


@final
class DestinationReader:
    """Reads the destinations in GET_DEST dumps of one kernel."""

    def __init__(self, traits: Traits) -> None:
        self._tail_kinds: Final = {kind for kind, _ in traits.destination_head} - {1, 2, 3, 4}
        whole = sum(4 + aligned(size) for _, size in traits.destination_head)
        self._tail_end: Final = _NEST + whole
        self._mark: Final = traits.destination_family and _NEST + traits.destination_family
        self._layouts: dict[tuple[int, bytes, Family], Struct | None] = {}
        self._settings: dict[int, Struct | None] = {}
        self._forms: dict[bytes, _Form] = {}
        self._tails: dict[bytes, _Tail] = {}

    def read(
        self, datagrams: Iterable[bytes], sequence: int, family: Family
    ) -> dict[DestKey, Destination]:
        """Return the destinations in the reply to request *sequence*.

        *family* is the service's. Raises :class:`~lvskeeper.netlink.CodecError`.
        """
        found: dict[DestKey, Destination] = {}
        for data in datagrams:
            if self._read_alike(data, sequence, family, found):
                continue
            for kind, number, start, end in messages(data):
                if number == sequence and kind not in (NLMSG_DONE, NLMSG_ERROR):
                    destination = read_destination(data, start, end, family)
                    found[destination.key] = destination
        return found

    def fingerprint(self, datagrams: Iterable[bytes]) -> int | None:
        """Return a hash of the settings in a dump, without its counters, which change all the time.

        Returns ``None`` if the messages of a datagram differ in length.
        """
        settings: list[tuple[int, bytes, bytes]] = []
        for data in datagrams:
            length, kind, _, _, _ = HEADER.unpack_from(data)
            if kind < NLMSG_MIN_TYPE:
                continue
            if length not in self._settings:
                self._settings[length] = self._settings_in(length)
            layout, rest = self._settings[length], len(data) % length
            if layout is None or rest not in (0, _DONE_SIZE):
                return None
            found = [*layout.iter_unpack(data[: len(data) - rest])]
            if found[-1][0] != length:
                return None
            settings += found
        return hash(tuple(settings))

    def _settings_in(self, length: int) -> Struct | None:
        """Return the format with a message's length, its settings and its own family."""
        mark, size = (self._mark, len(_MARKS[Family.INET])) if self._mark else (self._tail_end, 0)
        if length < mark + size:
            return None
        return Struct(
            f"=I{HEADER_SIZE - 4}x{self._tail_end - HEADER_SIZE}s{mark - self._tail_end}x{size}s"
            f"{length - mark - size}x"
        )

    def _read_alike(
        self, data: bytes, sequence: int, family: Family, found: dict[DestKey, Destination]
    ) -> bool:
        """Read messages with equal structure; return ``False`` if one has another structure."""
        length, kind, _, number, _ = HEADER.unpack_from(data)
        head = data[:_HEAD_END]
        layout = self._layout(length, head[HEADER_SIZE:], family)
        if number != sequence or kind < NLMSG_MIN_TYPE or layout is None or len(data) % length:
            return False
        mark = _MARKS[family] if self._mark else b""
        new = tuple.__new__  # called directly, because named tuples add a Python call
        known: tuple[bytes, bytes] = b"", b""
        port, forward = 0, Forward.NAT
        upper, lower, tunnel, tunnel_port, flags = 0, 0, TunnelType.IPIP, 0, 0
        for begin, address, form, weight, tail, own_family in layout.iter_unpack(data):
            if begin != head or own_family != mark:
                return False
            if known != (form, tail):  # rarely true: the servers of a service are usually alike
                usual = self._forms.get(form) or self._learn_form(form)
                rest = self._tails.get(tail) or self._learn_tail(tail)
                if usual is None or rest is None:
                    return False
                known = form, tail
                port, forward = usual
                upper, lower, tunnel, tunnel_port, flags = rest
            key = new(DestKey, (address, port))
            found[key] = new(
                Destination, (key, forward, weight, upper, lower, tunnel, tunnel_port, flags)
            )
        return True

    def _layout(self, length: int, head: bytes, family: Family) -> Struct | None:
        """Return the format of messages of *length*, ``None`` if *head* is unusual."""
        key = length, head, family
        if key in self._layouts:
            return self._layouts[key]
        layout = None
        mark = self._mark or self._tail_end
        size = len(_MARKS[family]) if self._mark else 0
        if len(head) == _HEAD.size and length == aligned(length) and length >= mark + size:
            command, nest, kind, word = _HEAD.unpack(head)
            if (
                command == Command.NEW_DEST
                and kind & NLA_TYPE_MASK == ATTR_DEST
                and mark + size <= PAYLOAD + nest <= length
                and word == _ADDRESS_WORD
            ):
                address = "4s12x" if family is Family.INET else "16s"
                layout = Struct(
                    f"={_HEAD_END}s{address}{_FORM.size}si{self._tail_end - _TAIL}s"
                    f"{mark - self._tail_end}x{size}s{length - mark - size}x"
                )
        if len(self._layouts) >= MAX_CACHED:
            self._layouts.clear()
        self._layouts[key] = layout
        return layout

    def _learn_form(self, form: bytes) -> _Form | None:
        port_word, port, forward_word, forward, weight_word = _FORM.unpack(form)
        if (port_word, forward_word, weight_word) != _FORM_WORDS:
            return None
        if len(self._forms) >= MAX_CACHED:
            self._forms.clear()
        found = int.from_bytes(port, "big"), FORWARDS[forward & 7]
        self._forms[form] = found
        return found

    def _learn_tail(self, tail: bytes) -> _Tail | None:
        values: dict[int, bytes] = {}
        try:
            values = {kind: tail[start:end] for kind, start, end in walk(tail, 0, len(tail))}
        except CodecError:
            return None
        if values.keys() != self._tail_kinds:
            return None
        number = {kind: unsigned(value, 0, len(value)) for kind, value in values.items()}
        if number.get(13, 0) not in _TUNNEL_KINDS:
            return None
        found = (
            number[5],
            number[6],
            TunnelType(number.get(13, 0)),
            int.from_bytes(values.get(14, b""), "big"),
            number.get(15, 0),
        )
        if len(self._tails) >= MAX_CACHED:
            self._tails.clear()
        self._tails[tail] = found
        return found
