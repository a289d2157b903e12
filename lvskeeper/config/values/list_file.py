"""The format of the files that ``allow``, ``deny`` and ``no_track`` name."""

import re
from collections.abc import Iterator
from itertools import islice
from typing import Final

from lvskeeper.config.values.access import MASKS, to_networks
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.core.access.spec import Networks
from lvskeeper.units import parse_address

MAX_ENTRIES: Final = 1_000_000
"""Networks; a range counts as the networks that it consists of."""

_IN_LINE: Final = r"[^\r\n\v\f\x85\u2028\u2029]"
_COMMENT: Final = re.compile(rf"[#;!]{_IN_LINE}*")
_QUOTES: Final = "\"'\u201c\u201d\u2018\u2019"
_LETTER: Final = rf"[^\s,\ufeff{_QUOTES}]"
_GAP: Final = rf"[ \t\xa0,{_QUOTES}]"
_MASK: Final = "|".join(map(re.escape, MASKS))
_ENTRY: Final = re.compile(
    rf"(?P<address>[\d.]+){_GAP}+(?P<mask>{_MASK})(?!{_LETTER})"
    rf"|{_LETTER}+(?:(?:(?<=[-\u2013])[ \t]+|[ \t]+(?=[-\u2013])){_LETTER}+)*"
)
"""An address with its mask, or a word; a dash joins words."""
_ADDRESS: Final = r"\d{1,3}(?:\.\d{1,3}){3}|(?:[0-9A-Fa-f]{0,4}:){2,7}[0-9A-Fa-f]{0,4}"
_HIDDEN: Final = re.compile(rf"[;!]{_GAP}*({_ADDRESS})(?![\w.:])")
"""A comment that begins with an address."""
_PAIR: Final = re.compile(
    rf"(?m)^{_GAP}*({_ADDRESS}){_GAP}+({_ADDRESS}){_GAP}*(?:[#;!]|\r?$)", re.ASCII
)


class TooManyEntriesError(Exception):
    """A file exceeds :data:`MAX_ENTRIES`; callers put the file's name before the message."""

    def __init__(self) -> None:
        super().__init__(f"has more than {MAX_ENTRIES:,} networks, which is the maximum")


def parse_list(text: str) -> Networks:
    """Return the networks of a file. Raises ``BadValueError`` and ``TooManyEntriesError``."""
    words = [*map(_word, islice(_ENTRY.finditer(_COMMENT.sub("", text)), MAX_ENTRIES + 1))]
    if len(words) > MAX_ENTRIES:
        raise TooManyEntriesError
    networks = (network for word in words for network in to_networks(word))
    found = Networks.of(islice(networks, MAX_ENTRIES))
    if next(networks, None):
        raise TooManyEntriesError
    return found


def _word(entry: re.Match[str]) -> str:
    if entry.lastgroup:
        return f"{entry['address']}/{entry['mask']}"
    word = entry[0]
    if "-" in word or not word.isascii():
        return "".join(word.split()).replace("\u2013", "-")
    return word


def invalid_entries(line: str) -> Iterator[tuple[re.Match[str], BadValueError]]:
    """Yield the place of each invalid entry in *line*, and what is wrong with it."""
    for entry in _ENTRY.finditer(_COMMENT.sub(lambda found: " " * len(found[0]), line)):
        try:
            to_networks(_word(entry))
        except BadValueError as bad:
            yield entry, bad


def doubtful_entries(text: str) -> Iterator[tuple[int, int, str, str]]:
    """Yield start, end, message and hint for valid entries that may not mean what was intended."""
    for comment in _COMMENT.finditer(text):
        if (hidden := _HIDDEN.match(text, comment.start())) and _packed(hidden[1]):
            message = f"{hidden[1]} is not in the list, because '{hidden[0][0]}' begins a comment"
            yield *hidden.span(), message, "Write it on a line of its own, or put # before it."
    for pair in _PAIR.finditer(text):
        if pair[2] not in MASKS and _may_be_range(_packed(pair[1]), _packed(pair[2])):
            message = f"{pair[1]} and {pair[2]} count as two addresses, not as a range"
            hint = f"Write {pair[1]}-{pair[2]} for a range, or each address on a line of its own."
            yield pair.start(1), pair.end(2), message, hint


def _packed(word: str) -> bytes:
    try:
        return parse_address(word)
    except ValueError:
        return b""


def _may_be_range(first: bytes, last: bytes) -> bool:
    if len(first) != len(last) or int.from_bytes(last) - int.from_bytes(first) < 2:
        return False
    return first[:2] == last[:2] or (first[-1], last[-1]) == (0, 255)


def other_format(text: str) -> tuple[str, str] | None:
    """Return the format of a file that is no address list, and a hint with FILE for its path."""
    start = text[:8192].lstrip("\ufeff \t\r\n")
    if re.match(r"\{|\[\s*[\"{\[\]]", start):
        command = "jq -r '.. | strings' FILE | grep -Ex '[0-9a-fA-F]*[.:][0-9a-fA-F.:/]+'"
        return "JSON", f"Extract the addresses into another file: {command}"
    if start.startswith("<"):
        return "a web page or XML", "A download may have failed. Download the list as plain text."
    rows = [line for line in start.splitlines() if line.strip() and not line.startswith("#")][:2]
    if len(rows) == 2:
        for sign, option in ((",", " -d,"), (";", " -d';'"), ("\t", "")):
            head, first = ([_is_entry(cell) for cell in row.split(sign)] for row in rows)
            if len(head) > 1 and not any(head) and any(first):
                command = f"grep -v '^#' FILE | tail -n +2 | cut{option} -f{first.index(True) + 1}"
                return (
                    "a table with a header",
                    f"Extract the addresses into another file: {command}",
                )
    return None


def _is_entry(cell: str) -> bool:
    return bool(_ENTRY.search(cell)) and not any(invalid_entries(cell))
