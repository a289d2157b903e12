"""Types of values, for the schema, the documentation and shell completion."""

from collections.abc import Callable, Sequence
from enum import Enum
from typing import Final, final
from weakref import WeakKeyDictionary, WeakSet

from msgspec import Struct

type Reader = Callable[[Sequence[str]], object]
"""Converts the words of a directive, with the keyword first, to a value; see :mod:`.values`."""


@final
class Kind(Enum):
    """Basic type of a value."""

    FLAG = "yes or no"
    INTEGER = "whole number"
    SECONDS = "time in seconds"
    CHOICE = "one of the words that are listed"
    ADDRESS = "address"
    PATH = "path of a file"
    COMMAND = "command, and who runs it"
    TEXT = "one word, or a text in quotes"
    WORDS = "words in a form of its own"


@final
class ValueType(Struct, frozen=True):
    """Type of a value with its limits."""

    kind: Kind
    low: float | None = None
    high: float | None = None
    choices: tuple[str, ...] = ()
    """Allowed words; for a number, allowed in addition to numbers."""
    unit: str = ""


_TYPES: Final[WeakKeyDictionary[Reader, ValueType]] = WeakKeyDictionary()
"""Weak keys, because some readers create a temporary reader for a single line."""
_OPEN_ENDED: Final[WeakSet[Reader]] = WeakSet()


def typed[R: Reader](
    kind: Kind,
    *,
    low: float | None = None,
    high: float | None = None,
    choices: Sequence[str] = (),
    unit: str = "",
) -> Callable[[R], R]:
    """Return a decorator that registers the type of a reader's values."""
    value_type = ValueType(kind, low, high, tuple(choices), unit)

    def register(reader: R) -> R:
        _TYPES[reader] = value_type
        return reader

    return register


def whole[R: Reader](
    low: int, high: int, unit: str = "", choices: Sequence[str] = ()
) -> Callable[[R], R]:
    """Return a decorator that registers whole numbers from *low* to *high* as the type."""
    return typed(Kind.INTEGER, low=low, high=high, choices=choices, unit=unit)


def open_ended[R: Reader](reader: R) -> R:
    """Mark a reader of a list or of options, which also gets the words beyond the maximum."""
    _OPEN_ENDED.add(reader)
    return reader


def is_open_ended(reader: Reader) -> bool:
    """Return whether *reader* is marked with :func:`open_ended`."""
    return reader in _OPEN_ENDED


def type_of(reader: Reader) -> ValueType:
    """Return the type of the values of *reader*.

    Raises :class:`KeyError` if no type is registered, which is a bug.
    """
    return _TYPES[reader]
