"""``--compat keepalived``: use the valid part of a wrong line, unless it is too important."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from lvskeeper.config.keywords import checks
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.numbers import is_address, with_unit
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.readers import Reader
from lvskeeper.config.values.value_error import BadValueError

_SERVING: Final = frozenset(
    {
        "virtual_ipaddress", "virtual_ipaddress_excluded", "unicast_peer", "static_ipaddress",
        "virtual_server_group", "local_address_group", "virtual_server", "real_server",
        "backup_real_server",
        "vrrp_instance", *(block.name for block in checks.BLOCKS),
    }
)  # fmt: skip
"""Blocks that contain addresses, peers or checks, or that are checks."""

_NEEDED: Final = frozenset({"auth_pass", "key", "active_key", "virtual_router_id"})
"""Keywords that must be equal on all routers and have no default; otherwise each router becomes
master."""

_EXACT: Final = frozenset(
    {"virtual_router_id", "version", "vrrp_version", "advert_int", "persistence_timeout"}
)
"""Keywords that keepalived ignores if a number has more characters after it."""

_NOTES: Final = ("//", "/*", ";")
"""Comment markers of other languages."""

_NUMBER: Final = pattern(r"\+?(-?\d+)(?:[^\d.:].*|\.\d+|)", re.ASCII | re.DOTALL)
_RANGE: Final = pattern(r"([0-9a-fA-F.:]+)-.*", re.DOTALL)
_PREFIX: Final = pattern(r"([0-9a-fA-F.:]+)/(\d*).*", re.ASCII | re.DOTALL)


def salvage(
    read: Reader, words: Sequence[str], bad: BadValueError, *, least: int, value: int = 1
) -> tuple[object, list[str], bool]:
    """Return the value of the valid part of *words*, that part, and whether the rest is harmless.

    *bad* is the first error; the first *least* words are required, and *value* is the index of the
    value. Raises :class:`BadValueError` if no valid value remains.
    """
    notes = (at for at in range(value + 1, len(words)) if words[at].startswith(_NOTES))
    if not bad.usable and (before := [*words[: next(notes, 0)]]):
        with suppress(BadValueError):
            return read(before), before, False
    first, harmless = bad, bad.harmless
    while not bad.usable:
        for shorter in _shorter(words, bad, least):
            try:
                return read(shorter), shorter, harmless
            except BadValueError as again:
                if again.usable or again.index > bad.index or len(shorter) < len(words):
                    words, bad = shorter, again
                    break
        else:
            raise first
        harmless = harmless and bad.harmless
    left = [*words]
    if bad.word:
        left[bad.index] = bad.word
    return bad.kept, left, harmless


def _shorter(words: Sequence[str], bad: BadValueError, least: int) -> Iterator[list[str]]:
    """Yield *words* with a shorter form of the invalid word, and then without this word."""
    if bad.index < len(words) and words[0] not in _EXACT:
        for word in _beginnings(words[bad.index]):
            if word != words[bad.index]:
                yield [*words[: bad.index], word, *words[bad.index + 1 :]]
    start = bad.index - bad.before
    if least <= start < len(words):
        yield [*words[:start], *words[bad.index + 1 :]]


def _beginnings(word: str) -> Iterator[str]:
    """Yield the parts of a word that keepalived may read: its first digits, or its address."""
    if time := with_unit(word):
        yield f"{time:g}"  # the intended value; keepalived would read microseconds
    if (span := _RANGE.fullmatch(word)) and is_address(span[1]):
        yield span[1]
    elif number := _NUMBER.fullmatch(word):
        yield number[1]
    elif (network := _PREFIX.fullmatch(word)) and is_address(network[1]):
        yield f"{network[1]}/{network[2]}"
        yield network[1]


def is_needed(directive: Directive) -> bool:
    """Return whether an instance cannot do without the value of a line."""
    return directive.words[0] in _NEEDED


def keeps_part(directive: Directive, block: str) -> bool:
    """Return whether keepalived uses any content of an invalid block within *block*.

    keepalived ignores only the first line and the braces, and reads the content as part of *block*.
    """
    return any(
        (child.words[0] in _SERVING and child.words[0] in BLOCKS[block]) or keeps_part(child, block)
        for child in directive.children or ()
    )
