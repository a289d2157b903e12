"""Addresses and durations in the form that all packages share.

An address is its packed bytes: 4 for IPv4, 16 for IPv6. Packed addresses hash, compare and encode
fast, and their length shows the family.
"""

import re
from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from typing import Final, NewType

Address = NewType("Address", bytes)
"""Packed network address, 4 or 16 bytes."""

NO_ADDRESS = Address(b"")

_BYTES = tuple(map(str, range(256)))
"""The text of each byte of an IPv4 address."""

CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Characters that move the cursor, end a line or change the text direction."""
MAX_REASON: Final = 200
"""Characters of the reason that an operator gives with an order."""


def escape_controls(text: str) -> str:
    r"""Return *text* with escapes for its control characters: a line break is ``\n``."""
    return CONTROL.sub(lambda found: found[0].encode("unicode_escape").decode(), text)


def stored(text: str) -> str:
    """Return *text* as an order stores it: escaped and truncated."""
    return escape_controls(text)[:MAX_REASON]


def parse_address(text: str) -> Address:
    """Return the packed form of *text*; raise ``ValueError`` if it is not a numeric address.

    The packed form cannot hold a zone such as ``%eth0``, so an address with one is refused too.
    """
    if "%" in text:
        raise ValueError(f"'{text}' has a zone, which is not supported")
    return Address(ip_address(text).packed)


def is_link_local(address: Address) -> bool:
    """Return whether *address* is in fe80::/64, so that each link may have it."""
    return len(address) == 16 and address.startswith(b"\xfe\x80")


def is_in_network(address: bytes, member: bytes, prefix: int) -> bool:
    """Return whether *address* shares its first *prefix* bits with *member*."""
    differing = (int.from_bytes(address) ^ int.from_bytes(member)).bit_length()
    return len(address) == len(member) and differing <= 8 * len(member) - prefix


def address_text(address: Address) -> str:
    """Return the text of *address*, or an empty string for ``NO_ADDRESS``."""
    return format_address(address) if address != NO_ADDRESS else ""


def format_address(address: Address) -> str:
    """Return the usual text of *address*; the inverse of :func:`parse_address`."""
    match len(address):
        case 4:
            # Far faster than IPv4Address, and some calls format ten thousand addresses.
            a, b, c, d = address
            return f"{_BYTES[a]}.{_BYTES[b]}.{_BYTES[c]}.{_BYTES[d]}"
        case 16:
            return str(IPv6Address(bytes(address)))
        case _:
            raise ValueError(f"an address has 4 or 16 bytes, not {len(address)}")


@lru_cache(maxsize=1)  # a check usually has the endpoint of its server, and both are named together
def mapped_address(address: Address) -> bytes:
    """Return *address* in 16 bytes: an IPv4 address as ``::ffff:a.b.c.d``."""
    return address if len(address) == 16 else bytes(10) + b"\xff\xff" + address


def format_endpoint(address: Address, port: int) -> str:
    """Return ``192.0.2.1:80`` or ``[2001:db8::1]:80``."""
    text = format_address(address)
    return f"[{text}]:{port}" if len(address) == 16 else f"{text}:{port}"


def format_count(count: int, name: str) -> str:
    """Return a number with its noun: ``1 warning``, ``3 warnings``."""
    return f"{count} {name}" if count == 1 else f"{count} {name}s"


def format_duration(seconds: float) -> str:
    """Return a duration as readable text: ``0.8 ms``, ``340 ms``, ``3 min 5 s``."""
    if seconds < 0.01:
        return f"{seconds * 1000:.1f} ms"
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 120:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes} min {rest} s"
