"""Readers of keywords without effect; their values are still checked."""

import re
from collections.abc import Sequence
from typing import Final

from lvskeeper.config.values import readers
from lvskeeper.config.values.numbers import to_int
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, type_of, typed
from lvskeeper.keepalived_rules import to_umask
lazy from lvskeeper.config.values.vrrp import to_device

_BITS: Final = {
    f"I{right}{who}": bit << shift
    for right, bit in (("R", 4), ("W", 2), ("X", 1))
    for who, shift in (("USR", 6), ("GRP", 3), ("OTH", 0))
}
_RANGE: Final = pattern(r"[0-9a-fA-F.:]+(?:-[0-9a-fA-F.:]+)?")


@open_ended
@typed(Kind.WORDS)
def buffer_policy(words: Sequence[str]) -> str | int:
    """Read ``vrrp_rx_bufs_policy MTU|ADVERT|N``."""
    if words[1].upper() in {"MTU", "ADVERT"}:
        return words[1].upper()
    return to_int(words[1], 1, 0, 2**32 - 1, "MTU, ADVERT or a number of bytes")


@open_ended
@typed(Kind.WORDS)
def umask(words: Sequence[str]) -> int:
    """Read a mask as a number, or as the names of its bits."""
    word = words[1]
    names = set(re.split(r"\s*\|\s*|\s+", " ".join(words[1:])))
    mask = sum(_BITS[name] for name in names) if names <= _BITS.keys() else to_umask(word)
    if mask is None:
        raise BadValueError(1, f"'{word}' is not a mask", "Write for example 022 or IWGRP|IWOTH.")
    return mask


@typed(Kind.CHOICE, choices=("MII", "ETHTOOL", "IOCTL"))
def _poll(words: Sequence[str]) -> str:
    return str(readers.choice("MII", "ETHTOOL", "IOCTL")(words)) if len(words) > 1 else ""


@typed(Kind.WORDS)
def polled_link(words: Sequence[str]) -> tuple[str, str]:
    """Read an entry ``INTERFACE [MII|ETHTOOL|IOCTL]`` of ``linkbeat_interfaces``."""
    return to_device(words[0], 0), _poll(words)


@typed(Kind.WORDS)
def match_range(words: Sequence[str]) -> str:
    """Read ``FIRST-LAST[:PORT-PORT]`` of DPVS's SNAT services."""
    addresses, colon, ports = words[1].partition(":")
    if words[1].count(":") > 1:
        addresses, colon, ports = words[1], "", ""
    if not _RANGE.fullmatch(addresses):
        raise BadValueError(
            1, f"'{words[1]}' is not a range of addresses", "Write for example 192.0.2.1-192.0.2.9."
        )
    if colon:
        for port in ports.split("-"):
            to_int(port, 1, 0, 65_535, "a port number")
    return words[1]


def optional(read: readers.Reader) -> readers.Reader:
    """Return a reader like *read* for an optional value."""

    def value(words: Sequence[str]) -> object:
        return read(words) if len(words) > 1 else None

    known = type_of(read)
    return typed(known.kind, low=known.low, high=known.high)(value)


@typed(Kind.TEXT)
def name(words: Sequence[str]) -> str:
    """Read an optional name."""
    return readers.text(words) if len(words) > 1 else ""


@open_ended
@typed(Kind.WORDS)
def names(words: Sequence[str]) -> tuple[str, ...]:
    """Read one or more names."""
    return tuple(
        str(readers.read_from(words, index, readers.text)) for index in range(len(words) - 1)
    )
