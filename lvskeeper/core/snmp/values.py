"""SNMP's types, encoded as AgentX sends them (RFC 2741, 5.4).

Each function returns ``None`` for ``None``: the row has no such value.
"""

import struct
from typing import Final

type Oid = tuple[int, ...]
type Value = tuple[int, bytes]
"""The number of a type, and the encoded content."""

NO_OBJECT: Final[Value] = 128, b""
NO_INSTANCE: Final[Value] = 129, b""
END_OF_VIEW: Final[Value] = 130, b""
EMPTY_TEXT: Final[Value] = 4, bytes(4)
MAX_TEXT_SIZE: Final = 255
"""Bytes of a DisplayString."""
_WORD: Final = 2**32


def encode_oid(oid: Oid) -> bytes:
    """Return *oid* without a shortened prefix."""
    return struct.pack(f">Bxxx{len(oid)}I", len(oid), *oid)


def encode_octets(data: bytes) -> bytes:
    """Return *data* with its length, padded to whole words."""
    return len(data).to_bytes(4) + data + bytes(-len(data) % 4)


def integer(number: int | None) -> Value | None:
    """Return an Integer32."""
    return None if number is None else (2, (number % _WORD).to_bytes(4))


def truth(true: object) -> Value | None:
    """Return a TruthValue; this also fits other two-valued types in which 1 means true."""
    return integer(1 if true else 2)


def octets(data: bytes | None) -> Value | None:
    """Return an OCTET STRING, such as an InetAddress; nothing for an empty one."""
    return (4, encode_octets(data)) if data else None


def text(words: str | None) -> Value | None:
    """Return a DisplayString; nothing for an empty one."""
    return octets((words or "").encode(errors="replace")[:MAX_TEXT_SIZE])


def identifier(oid: Oid) -> Value:
    """Return an OBJECT IDENTIFIER."""
    return 6, encode_oid(oid)


def ip_address(address: bytes) -> Value:
    """Return an IpAddress, which is IPv4."""
    return 64, encode_octets(address)


def counter(number: int) -> Value:
    """Return a Counter32, which wraps."""
    return 65, (number % _WORD).to_bytes(4)


def gauge(number: float | None) -> Value | None:
    """Return a Gauge32 or Unsigned32, capped at its maximum."""
    return None if number is None else (66, min(int(number), _WORD - 1).to_bytes(4))


def ticks(seconds: float) -> Value:
    """Return TimeTicks."""
    return 67, (int(seconds * 100) % _WORD).to_bytes(4)


def counter64(number: int) -> Value:
    """Return a Counter64."""
    return 70, (number % _WORD**2).to_bytes(8)
