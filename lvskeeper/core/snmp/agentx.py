"""The messages of AgentX (RFC 2741) that a read-only sub-agent reads and writes."""

import struct
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.snmp.tables import Binding, Tree
from lvskeeper.core.snmp.values import END_OF_VIEW, Oid, encode_octets, encode_oid, identifier

OPEN, CLOSE, REGISTER, GET, GET_NEXT, GET_BULK, TEST_SET = 1, 2, 3, 5, 6, 7, 8
CLEANUP_SET, NOTIFY, PING, RESPONSE = 11, 12, 13, 18
TOO_BIG, GENERAL_ERROR, NOT_WRITABLE = 1, 5, 17
UNSUPPORTED_CONTEXT, DUPLICATE_REGISTRATION = 262, 263
HAS_CONTEXT, BIG_ENDIAN = 0x08, 0x10
MAX_BODY_SIZE: Final = 2**20
"""The largest body in bytes. An SNMP message has up to 64 KiB; AgentX needs up to 16 times that."""
MAX_RESPONSE_SIZE: Final = 65_000
"""Bytes. snmpd ignores a message above 64 KiB, and then ends the session for lack of an answer."""
MAX_OID_LENGTH: Final = 128
"""The largest number of sub-identifiers in an OID."""
MAX_BINDINGS: Final = 1000
"""GetBulk begins no further repetition once the response has this many bindings."""

_INTERNET: Final = (1, 3, 6, 1)
_TRAP_OID: Final = (*_INTERNET, 6, 3, 1, 1, 4, 1, 0)
_HEADS: Final = {order: struct.Struct(f"{order}BBBx4I") for order in "<>"}
_HEAD: Final = _HEADS[">"].size
_NO_ERROR: Final = bytes(8)
_DEFAULT_PRIORITY: Final = 127

type Range = tuple[Oid, bool, Oid]
"""Where a search starts, whether that OID counts, and where it ends; empty for no end."""
type Trees = Callable[[Oid, Oid], Iterable[Tree | None]]
"""Gives the trees from a start to an end in their order; ``None`` if a tree cannot be read."""


@final
class InvalidMessageError(ValueError):
    """The master agent has sent something that is not AgentX."""


@final
class Message(Struct, frozen=True, gc=False):
    """A PDU."""

    kind: int
    body: bytes = b""
    session: int = 0
    transaction: int = 0
    packet: int = 0
    flags: int = BIG_ENDIAN

    def encode(self) -> bytes:
        """Return its bytes."""
        ids = self.session, self.transaction, self.packet
        head = _HEADS[">" if self.flags & BIG_ENDIAN else "<"]
        return head.pack(1, self.kind, self.flags, *ids, len(self.body)) + self.body

    @property
    def error(self) -> int:
        """The error of a response; 0 for none."""
        if len(self.body) < 8:
            raise InvalidMessageError("a response is too short")
        return self._number(4, 6)

    @property
    def up_time(self) -> float:
        """The master's ``sysUpTime`` in a response, in seconds."""
        return self._number(0, 4) / 100

    def _number(self, start: int, end: int) -> int:
        return int.from_bytes(self.body[start:end], "big" if self.flags & BIG_ENDIAN else "little")


def split(data: bytes) -> tuple[list[Message], bytes]:
    """Return the complete messages in *data*, and the rest. Raises :class:`InvalidMessageError`."""
    messages, start = [], 0
    while len(data) - start >= _HEAD:
        head = _HEADS[">" if data[start + 2] & BIG_ENDIAN else "<"]
        version, kind, flags, session, transaction, packet, size = head.unpack_from(data, start)
        if version != 1 or size > MAX_BODY_SIZE or size % 4 or not OPEN <= kind <= RESPONSE:
            raise InvalidMessageError(f"a header has version {version}, type {kind}, {size} bytes")
        if (end := start + _HEAD + size) > len(data):
            break
        messages.append(Message(kind, data[end - size : end], session, transaction, packet, flags))
        start = end
    return messages, data[start:]


def opening(name: str) -> bytes:
    """Return the body of Open, with the master's own time limit."""
    return bytes(4) + encode_oid(()) + encode_octets(name.encode())


def registration(subtree: Oid) -> bytes:
    """Return the body of Register."""
    return bytes((0, _DEFAULT_PRIORITY, 0, 0)) + encode_oid(subtree)


def notification(trap: Oid, bindings: Iterable[Binding]) -> bytes:
    """Return the body of Notify. The master adds sysUpTime, and sends it to its receivers."""
    return _encode_bindings([(_TRAP_OID, identifier(trap)), *bindings])


def answer(request: Message, trees: Trees) -> bytes:
    """Return the response to the master's *request*; empty if it expects none.

    Raises :class:`InvalidMessageError`.
    """
    error, found = 0, []
    if request.kind == CLEANUP_SET:
        return b""
    if request.flags & HAS_CONTEXT:
        error = UNSUPPORTED_CONTEXT
    elif request.kind == TEST_SET:
        error = NOT_WRITABLE
    else:
        try:
            found = _search(request, trees)
        except _UnreadableError:
            error = GENERAL_ERROR  # "no such object" would mean to a monitor that the row is gone
    while len(bindings := _encode_bindings(found)) > MAX_RESPONSE_SIZE:
        # Only the repetitions of GetBulk may be left out; otherwise the manager asks for less.
        error, found = (0, found[: len(found) // 2]) if request.kind == GET_BULK else (TOO_BIG, [])
    body = (struct.pack(">4xHH", error, 1) if error else _NO_ERROR) + bindings
    return Message(RESPONSE, body, request.session, request.transaction, request.packet).encode()


@final
class _UnreadableError(Exception):
    """A tree that the answer needs cannot be read now."""


def _search(request: Message, trees: Trees) -> list[Binding]:
    order = ">" if request.flags & BIG_ENDIAN else "<"
    if request.kind == GET_NEXT:
        return [_after(trees, *search_range) for search_range in _ranges(request.body, order)]
    if request.kind == GET:
        return [_get(trees, oid) for oid, _, _ in _ranges(request.body, order)]
    if request.kind != GET_BULK or not request.body:
        raise InvalidMessageError(f"a message of type {request.kind} is no request")
    single, repetitions = struct.unpack_from(f"{order}HH", request.body)
    ranges = _ranges(request.body[4:], order)
    found, ranges = (
        [_after(trees, *search_range) for search_range in ranges[:single]],
        ranges[single:],
    )
    for _ in range(repetitions):
        row = [_after(trees, *search_range) for search_range in ranges]
        found += row
        if len(found) >= MAX_BINDINGS or all(value == END_OF_VIEW for _, value in row):
            break
        ranges = [(oid, False, end) for (oid, _), (_, _, end) in zip(row, ranges, strict=True)]
    return found


def _get(trees: Trees, oid: Oid) -> Binding:
    tree = next(iter(trees(oid, (*oid, 0))), Tree(()))
    if tree is None:
        raise _UnreadableError
    return oid, tree.get(oid)


def _after(trees: Trees, start: Oid, include: bool, end: Oid) -> Binding:
    for tree in trees(start, end):
        if tree is None:
            raise _UnreadableError
        if (found := tree.after(start, include, end))[1] is not END_OF_VIEW:
            return found
    return start, END_OF_VIEW


def _ranges(body: bytes, order: str) -> list[Range]:
    ranges, at = [], 0
    while at < len(body):
        start, middle = _oid(body, at, order)
        end, after = _oid(body, middle, order)
        ranges.append((start, bool(body[at + 2]), end))
        at = after
    return ranges


def _oid(body: bytes, at: int, order: str) -> tuple[Oid, int]:
    """Return the OID at the offset *at*, and the offset after it."""
    if at + 4 > len(body) or (count := body[at]) > MAX_OID_LENGTH or at + 4 + 4 * count > len(body):
        raise InvalidMessageError("an OID is cut off or too long")
    numbers = _numbers(order, count).unpack_from(body, at + 4)
    prefix = body[at + 1]
    return (*_INTERNET, prefix, *numbers) if prefix else numbers, at + 4 + 4 * count


def _encode_bindings(bindings: Iterable[Binding]) -> bytes:
    parts = [
        _numbers(">HxxBxxx", len(oid)).pack(kind, len(oid), *oid) + content
        for oid, (kind, content) in bindings
    ]
    return b"".join(parts)


@cache
def _numbers(start: str, count: int) -> struct.Struct:
    """Return the layout of *count* numbers after *start*; a walk needs it for each OID."""
    return struct.Struct(f"{start}{count}I")
