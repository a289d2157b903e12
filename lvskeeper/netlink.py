"""Encodes and decodes netlink messages and attributes, independent of their meaning.

The format follows ``linux/netlink.h`` and ``linux/genetlink.h``: host byte order, everything padded
to four bytes.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Final, final

HEADER: Final = Struct("=IHHII")
"""``struct nlmsghdr``: length, type, flags, sequence, port id."""
HEADER_SIZE: Final = HEADER.size
GENERIC: Final = Struct("=BBH")
"""``struct genlmsghdr``: command, version, reserved."""
PAYLOAD: Final = HEADER_SIZE + GENERIC.size
"""Offset of the first attribute of a generic netlink message."""
ATTRIBUTE: Final = Struct("=HH")
"""``struct nlattr``: length with this header, type."""
ERROR: Final = Struct("=i")

NLMSG_ERROR: Final = 2
NLMSG_DONE: Final = 3
NLMSG_MIN_TYPE: Final = 16
"""netlink itself uses the types below this one."""
NLM_F_REQUEST: Final = 0x001
NLM_F_MULTI: Final = 0x002
NLM_F_ACK: Final = 0x004
NLM_F_DUMP: Final = 0x300
NLM_F_EXCL: Final = 0x200
NLM_F_CREATE: Final = 0x400
NLA_TYPE_MASK: Final = 0x3FFF
"""Removes ``NLA_F_NESTED`` and ``NLA_F_NET_BYTEORDER``."""


@final
class CodecError(Exception):
    """The bytes are not a netlink message, or not the expected one."""


def aligned(length: int) -> int:
    """Return *length* rounded up to netlink's four bytes."""
    return (length + 3) & ~3


def messages(data: bytes) -> Iterator[tuple[int, int, int, int]]:
    """Yield type, sequence, start and end of each message in a received datagram.

    Raises :class:`CodecError` if a length is invalid.
    """
    offset, size, unpack = 0, len(data), HEADER.unpack_from
    while offset < size:
        if size - offset < HEADER_SIZE:
            raise CodecError(f"{size - offset} bytes are too few for a netlink header")
        length, kind, _, sequence, _ = unpack(data, offset)
        end = offset + length
        if length < HEADER_SIZE or end > size:
            raise CodecError(f"a netlink message of {length} bytes in {size - offset}")
        yield kind, sequence, offset, end
        offset = end + 3 & ~3  # aligned(end), without the cost of a call per message


def last_message(data: bytes) -> tuple[int, int, int, int]:
    """Return type, sequence, start and end of the last message in a received datagram.

    Raises :class:`CodecError` if a length is invalid, or if there is no message.
    """
    start, end, size, unpack = 0, 0, len(data), HEADER.unpack_from
    length = kind = sequence = 0
    while end < size:
        start = end + 3 & ~3
        if size - start < HEADER_SIZE:
            break
        length, kind, _, sequence, _ = unpack(data, start)
        end = start + length
        if length < HEADER_SIZE:
            break
        last = size - length
        if not start and data[last : last + HEADER_SIZE] == data[:HEADER_SIZE]:
            return kind, sequence, last, size  # messages with this header fill the datagram
    if not size or end != size:
        raise CodecError(f"messages that do not fill a datagram of {size} bytes")
    return kind, sequence, start, end


def walk(data: bytes, start: int, end: int) -> Iterator[tuple[int, int, int]]:
    """Yield type (without flags), start and end of the value of each attribute in a range.

    Raises :class:`CodecError` if a length is invalid.
    """
    unpack = ATTRIBUTE.unpack_from
    while start < end:
        if end - start < 4:
            raise CodecError(f"{end - start} bytes are too few for an attribute header")
        length, kind = unpack(data, start)
        if length < 4 or start + length > end:
            raise CodecError(f"an attribute of {length} bytes in {end - start}")
        yield kind & NLA_TYPE_MASK, start + 4, start + length
        start += aligned(length)


def error_of(data: bytes, start: int, end: int) -> int:
    """Return the positive errno of an ``NLMSG_ERROR`` or ``NLMSG_DONE``, 0 for success."""
    if end - start < PAYLOAD:
        raise CodecError("an error message without its number")
    value: int = ERROR.unpack_from(data, start + HEADER_SIZE)[0]
    return -value


def command_of(data: bytes, start: int, end: int) -> int:
    """Return the generic netlink command of the message at *start*."""
    if end - start < PAYLOAD:
        raise CodecError("a message without its generic netlink header")
    return data[start + HEADER_SIZE]


def attribute(kind: int, value: bytes) -> bytes:
    """Return *value* as an attribute, padded."""
    length = len(value) + 4
    return ATTRIBUTE.pack(length, kind) + value + bytes(-length & 3)


def message(kind: int, flags: int, sequence: int, payload: bytes) -> bytes:
    """Return a netlink message around *payload*."""
    return HEADER.pack(HEADER_SIZE + len(payload), kind, flags, sequence, 0) + payload
