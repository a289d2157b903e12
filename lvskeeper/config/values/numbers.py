"""Read numbers, addresses, ports and ranges, which are parts of several values."""

import re
from collections.abc import Iterator
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import Final

from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.units import Address, format_address, parse_address

MAX_RANGE: Final = 4096
"""Maximum number of addresses in a range."""

_PORTS: Final = {
    "http": 80, "https": 443, "smtp": 25, "dns": 53, "domain": 53, "imap": 143, "ldap": 389,
    "mysql": 3306, "postgresql": 5432, "ssh": 22,
}  # fmt: skip
"""Ports that users write by name; used for hints."""
_BYTES: Final = {str(byte): bytes((byte,)) for byte in range(256)}
_SUFFIX: Final = pattern(
    r"\A(\d+(?:\.\d+)?)\s*(us|ms|s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?)\Z"
)
"""A number with a unit, which is never allowed; used for hints."""
_FACTORS: Final = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86_400.0}


def to_int(word: str, index: int, low: int, high: int, what: str = "a whole number") -> int:
    """Return *word* as a whole number from *low* to *high*."""
    if not (word.isdecimal() and word.isascii()):
        raise BadValueError(index, f"'{word}' is not {what}", _number_hint(word, low, high))
    if len(word) > 20 or not low <= (number := int(word)) <= high:
        raise BadValueError(index, f"{word} is not between {low} and {high}")
    return number


def to_whole_seconds(
    word: str, index: int, low: int, high: int, what: str = "a time in whole seconds"
) -> int:
    """Return *word* as whole seconds from *low* to *high*."""
    try:
        return to_int(word, index, low, high, what)
    except BadValueError as bad:
        if seconds := with_unit(word):
            bad.hint = f"Write {max(1, round(seconds))}: times are in seconds, without a unit."
        raise


def with_unit(word: str) -> float:
    """Return the seconds of a time with a unit, or 0."""
    found = _SUFFIX.match(word)
    if found is None:
        return 0.0
    return float(found[1]) * (_FACTORS.get(found[2]) or _FACTORS[found[2][0]])


def _number_hint(word: str, low: int, high: int) -> str:
    if _SUFFIX.match(word):
        return "Remove the unit."
    if word[:1] in {"-", "+"} and low >= 0 and word[1:].isdecimal():
        return f"Write {word[1:]} without a sign."
    return f"Write a decimal number from {low} to {high}."


@lru_cache(maxsize=1024)
def _network(text: str) -> bytes:
    """Return the first three bytes of an IPv4 address; many servers have the same ones."""
    first, two, three = text.split(".")
    return _BYTES[first] + _BYTES[two] + _BYTES[three]


def to_address(word: str, index: int) -> Address:
    """Return a numeric address in packed form."""
    try:
        # Shortcut for normal IPv4 addresses, which takes a sixth of the time.
        network, _, last = word.rpartition(".")
        return Address(_network(network) + _BYTES[last])
    except KeyError, ValueError:
        pass
    try:
        return parse_address(word)
    except ValueError:
        pass
    if "%" in word:
        hint = "Remove the zone (%...), which is not supported."
    elif re.match(r"/\D|unix[:@]", word):
        hint = "Write an IP address. To check a Unix socket, use vrrp_script or MISC_CHECK."
    elif "/" in word and "://" not in word:
        hint = "Remove the prefix length."
    elif re.fullmatch(r"[0-9.]+", word) and any(
        len(part) > 1 and part.startswith("0") for part in word.split(".")
    ):
        hint = "Remove leading zeros, because some programs read such numbers as octal."
    else:
        hint = _address_hint(word)
    bad = BadValueError(index, f"'{word}' is not an address", hint)
    head, _, length = word.partition("/")
    # keepalived ignores a prefix length where it has no meaning.
    bad.harmless = length.isdecimal() and is_address(head)
    raise bad


def _address_hint(word: str) -> str:
    head, colon, port = word.rpartition(":")
    if colon and port.isdecimal() and is_address(head.strip("[]")):
        return f"Write {head.strip('[]')}, and the port {port} as a value of its own."
    parts = word.split(".")
    if all(part.isdecimal() for part in parts):
        if len(parts) != 4:
            return f"An IPv4 address has four numbers, not {len(parts)}."
        return f"Correct {next(part for part in parts if int(part) > 255)}: 255 is the highest."
    if "," in word and is_address(word.replace(",", ".")):
        return "Write a point instead of the comma."
    if is_address(word.translate({ord("O"): "0", ord("o"): "0", ord("l"): "1", ord("I"): "1"})):
        return "Write the digits 0 and 1, not letters that look like them."
    return "Write a numeric IPv4 or IPv6 address; names are not resolved."


def is_address(word: str) -> bool:
    """Return whether *word* is a numeric address."""
    try:
        parse_address(word)
    except ValueError:
        return False
    return True


@lru_cache(maxsize=1024)  # large files have few different ports
def to_port(word: str, index: int) -> int:
    """Return a port; 0 means all ports, or the port of the service."""
    try:
        return to_int(word, index, 0, 65_535, "a port number")
    except BadValueError as bad:
        if known := _PORTS.get(word.lower()):
            bad.hint = f"Write {known}."
        raise


def range_ends(word: str, index: int, width: int = 1) -> tuple[Address, Address]:
    """Return the first and the last address of ``A``, ``A-LAST`` or ``A-B``.

    LAST is the last byte of an IPv4 address in decimal, or the last *width* bytes of an IPv6
    address in hexadecimal. Local addresses of the FULLNAT fork use one byte, keepalived's groups
    use two.
    """
    head, dash, tail = word.partition("-")
    first = to_address(head, index)
    if not dash:
        return first, first
    if "." in tail or ":" in tail:
        last = to_address(tail, index)
    else:
        last = _range_end(first, tail, index, 1 if len(first) == 4 else width)
    if len(last) != len(first):
        raise BadValueError(index, "the range begins and ends with different address families")
    if last < first:
        raise BadValueError(index, f"the range ends before it starts: {format_address(last)}")
    return first, last


def to_range(word: str, index: int, width: int = 1) -> tuple[Address, int]:
    """Return the first address and the number of addresses of a range; see :func:`range_ends`."""
    first, last = range_ends(word, index, width)
    count = int.from_bytes(last) - int.from_bytes(first) + 1
    if count > MAX_RANGE:
        raise BadValueError(
            index, f"the range has {count} addresses, but {MAX_RANGE} is the maximum"
        )
    return first, count


def _range_end(first: Address, tail: str, index: int, width: int) -> Address:
    base = 10 if len(first) == 4 else 16
    try:
        number = int(tail, base) if tail.isalnum() and tail.isascii() and len(tail) < 5 else -1
    except ValueError:
        number = -1
    if not 0 <= number < 256**width:
        kind = "decimal" if base == 10 else "hexadecimal"
        part = "the last byte" if width == 1 else "the last 16 bits"
        raise BadValueError(
            index, f"'{tail}' cannot end a range", f"Write {part} in {kind}, or an address."
        )
    return Address(first[:-width] + number.to_bytes(width))


def expand(first: Address, count: int) -> Iterator[Address]:
    """Yield *count* consecutive addresses, beginning with *first*."""
    yield first
    start = int.from_bytes(first)
    for step in range(1, count):
        yield Address((start + step).to_bytes(len(first)))


def to_network(word: str, index: int) -> tuple[Address, int]:
    """Return the first address and the number of addresses in ``ADDRESS/PREFIX``."""
    try:
        network = ip_network(word, strict=False)
    except ValueError:
        raise BadValueError(index, f"'{word}' is not a network") from None
    if network.network_address != ip_address(word.partition("/")[0]):
        message = f"{word} is an address in a network, not the network itself"
        raise BadValueError(index, message, f"Write {network} for the whole network.")
    if network.num_addresses > MAX_RANGE:
        message = (
            f"the network has {network.num_addresses} addresses, but {MAX_RANGE} is the maximum"
        )
        raise BadValueError(index, message)
    return Address(network.network_address.packed), network.num_addresses
