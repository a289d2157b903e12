"""The format of the files that ``allow``, ``deny`` and ``no_track`` name."""

import re
from collections.abc import Iterator
from typing import Final

from lvskeeper.access.spec import Networks
from lvskeeper.config.values.access import to_networks
from lvskeeper.config.values.value_error import BadValueError

MAX_ENTRIES: Final = 1_000_000

_COMMENT: Final = re.compile(r"[#;!][^\r\n]*")
_WORD: Final = re.compile(r"[^\s,\ufeff]+")


class TooManyEntriesError(Exception):
    """A file exceeds :data:`MAX_ENTRIES`; the text follows the file's name."""


def parse_list(text: str) -> Networks:
    """Return the networks of a file. Raises ``BadValueError`` and ``TooManyEntriesError``."""
    words = _WORD.findall(_COMMENT.sub("", text))
    if len(words) > MAX_ENTRIES:
        raise TooManyEntriesError(f"has {len(words):,} entries, but {MAX_ENTRIES:,} is the maximum")
    return Networks.of(network for word in words for network in to_networks(word))


def invalid_entries(line: str) -> Iterator[tuple[re.Match[str], BadValueError]]:
    """Yield the place of each invalid entry in *line*, and what is wrong with it."""
    for word in _WORD.finditer(_COMMENT.sub(lambda found: " " * len(found[0]), line)):
        try:
            to_networks(word[0])
        except BadValueError as bad:
            yield word, bad
