"""Readers for values of ``cluster``."""

from collections.abc import Sequence
from typing import Final

from lvskeeper.config.values import readers
from lvskeeper.config.values.numbers import to_address, to_int
from lvskeeper.config.values.value_type import Kind, typed

MAX_NUMBER: Final = 255
"""Highest number of a node: it may be a byte of an address."""


@typed(Kind.WORDS)
def node(words: Sequence[str]) -> dict[str, object]:
    """Read ``node NAME NUMBER [ADDRESS]``."""
    values = {"name": readers.name(words), "number": to_int(words[2], 2, 1, MAX_NUMBER)}
    return values | ({"address": to_address(words[3], 3)} if len(words) > 3 else {})
