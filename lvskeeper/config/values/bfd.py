"""Read the values of BFD keywords."""

import re
from collections.abc import Sequence
from typing import Final

from lvskeeper.config.values import readers
from lvskeeper.config.values.numbers import to_int
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, typed

MAX_NAME: Final = 31
"""Characters of a session's name that keepalived accepts."""
INTERVALS: Final = (5, 1000)
"""Milliseconds. Shortest and longest interval of fast fail-over."""
MULTIPLIERS: Final = (2, 50)
_DECIMAL: Final = pattern(r"\d+(?:\.\d{1,3})?", re.ASCII)


@typed(Kind.TEXT)
def name(words: Sequence[str]) -> str:
    """Read the name of a session."""
    given = readers.name(words)
    assert isinstance(given, str)
    if len(given) > MAX_NAME:
        message = f"the name has {len(given)} characters, and {MAX_NAME} are allowed"
        raise BadValueError(1, message, "Use a shorter name.")
    return given


def _milliseconds(word: str, index: int, low: int, high: int) -> float:
    if not _DECIMAL.fullmatch(word):
        hint = f"Write milliseconds from {low} to {high}, without a unit."
        raise BadValueError(index, f"'{word}' is not a time in milliseconds", hint)
    if len(word) > 20 or not low <= float(word) <= high:
        raise BadValueError(index, f"{word} is not between {low} and {high}")
    return float(word) / 1000


def milliseconds(low: int, high: int) -> readers.Reader:
    """Return a reader of a time from *low* to *high* milliseconds; the result is in seconds."""

    @typed(Kind.SECONDS, low=low, high=high, unit="ms")
    def read(words: Sequence[str]) -> float:
        return _milliseconds(words[1], 1, low, high)

    return read


@typed(Kind.WORDS)
def fast_failover(words: Sequence[str]) -> dict[str, object] | None:
    """Read ``[MILLISECONDS [MULTIPLIER]]``, or a flag."""
    values: dict[str, object] = {}
    if len(words) == 2 and words[1] in readers.TRUE | readers.FALSE:
        return values if words[1] in readers.TRUE else None
    if len(words) > 1:
        values["interval"] = _milliseconds(words[1], 1, *INTERVALS)
    if len(words) > 2:
        values["multiplier"] = to_int(words[2], 2, *MULTIPLIERS)
    return values
