"""Readers of the values of checks; see :mod:`lvskeeper.config.values.readers`."""

import re
from collections.abc import Sequence
from typing import Final
lazy from difflib import get_close_matches

from lvskeeper.config.values import entry_grammar as entry_words
from lvskeeper.config.values.command_line import unescape, unescape_bytes
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.readers import choice, integer, seconds, signed, text
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, typed
from lvskeeper.core.health.dns import TYPES, encode_name
from lvskeeper.core.health.regex_options import OPTIONS

MAX_ANSWER: Final = 255
"""Maximum length of a value in a DNS record, in characters."""
MAX_FLAPS: Final = 100

_PAYLOAD: Final = pattern(r"(?:[0-9a-f]{2})+")
_REPLY: Final = pattern(r"(?:[0-9a-fx]{2})+")
_USER_AGENT: Final = pattern(r"[!-~]+(?: [!-~]+)*")
_DNS_NAME: Final = pattern(r"[A-Za-z0-9._-]+", re.ASCII)
_USUAL_TYPES: Final = ("A", "AAAA", "CNAME", "MX", "NS", "PTR", "SOA", "SRV", "TXT")
_DNS_NUMBER: Final = pattern(r"TYPE([0-9]{1,5})", re.ASCII)


@typed(Kind.TEXT)
def device(words: Sequence[str]) -> str:
    """Read the name of a network device."""
    return entry_words.device(text(words), 1)


@typed(Kind.PATH)
def file(words: Sequence[str]) -> str:
    """Read the name of a file."""
    word = text(words)
    if not word.startswith("/"):
        raise BadValueError(
            1, f"'{word}' is not an absolute path", "Write a path that starts with /."
        )
    if "\0" in word:
        raise BadValueError(1, "a path cannot contain a NUL character")
    return word


@typed(Kind.TEXT)
def regex(words: Sequence[str]) -> str:
    """Read a regular expression with keepalived's quotes and escapes."""
    word = text(words)
    if len(word) > 1 and word[0] == word[-1] == "'":
        word = word[1:-1]
    pattern = unescape(word)
    if not pattern or "\0" in pattern:
        raise BadValueError(
            1, "the regex is empty" if not pattern else "the regex contains a NUL character"
        )
    return pattern


@typed(Kind.TEXT)
def data(words: Sequence[str]) -> str:
    r"""Read text with escapes such as ``\r\n`` and ``\x0a``; return its bytes in hexadecimal."""
    found = unescape_bytes(text(words))
    if not found:
        raise BadValueError(1, "the text is empty")
    return found.hex()


@typed(Kind.TEXT)
def user_agent(words: Sequence[str]) -> str:
    """Read the value of the ``User-Agent`` header."""
    word = text(words)
    if not _USER_AGENT.fullmatch(word):
        hint = "Use printable ASCII characters, with single spaces between words."
        raise BadValueError(1, f"'{word}' cannot be sent in a request", hint)
    return word


_option = choice(*OPTIONS)


@open_ended
@typed(Kind.WORDS)
def regex_options(words: Sequence[str]) -> tuple[str, ...]:
    """Read the names of PCRE2 options."""
    for index in range(1, len(words)):
        try:
            _option(words[index - 1 : index + 1])
        except BadValueError as bad:
            raise BadValueError(index, bad.message, bad.hint) from bad
    return tuple(dict.fromkeys(words[1:]))


@open_ended
@typed(Kind.WORDS)
def payload(words: Sequence[str]) -> str:
    """Read pairs of hexadecimal digits."""
    return _digits(words, _PAYLOAD, "Write pairs of hexadecimal digits, for example 0d0a.")


@open_ended
@typed(Kind.WORDS)
def reply(words: Sequence[str]) -> str:
    """Read pairs of hexadecimal digits, with ``x`` for any digit; may be empty."""
    if len(words) == 1:
        return ""
    return _digits(
        words,
        _REPLY,
        "Write pairs of hexadecimal digits, with x for any digit, for example 0dxx0a.",
    )


def _digits(words: Sequence[str], form: re.Pattern[str], hint: str) -> str:
    digits = "".join(words[1:]).lower()
    if not form.fullmatch(digits):
        raise BadValueError(1, f"'{' '.join(words[1:])}' is not hexadecimal", hint)
    return digits


@typed(Kind.WORDS)
def dns_type(words: Sequence[str]) -> int:
    """Read a DNS record type; return its number."""
    word = words[1].upper()
    if number := _DNS_NUMBER.fullmatch(word):
        value = int(number[1])
        if not 0 < value < 65_536:
            raise BadValueError(1, f"{words[1]} is not within TYPE1 to TYPE65535")
        return value
    if (known := TYPES.get(word)) is None:
        close = get_close_matches(word, TYPES, n=1, cutoff=0.7)
        meant = f"Did you mean '{close[0]}'? " if close else ""
        usual = ", ".join(_USUAL_TYPES)
        hint = f"{meant}Use a type such as {usual}, or TYPE with its number."
        raise BadValueError(1, f"'{words[1]}' is not a DNS record type", hint)
    return known


@typed(Kind.TEXT)
def dns_name(words: Sequence[str]) -> str:
    """Read a DNS name."""
    word = text(words)
    if not _DNS_NAME.fullmatch(word):
        raise BadValueError(
            1, f"'{word}' is not a DNS name", "Use only letters, digits, '-', '_' and '.'."
        )
    try:
        encode_name(word)
    except ValueError as bad:
        raise BadValueError(1, str(bad)) from bad
    return word


@open_ended
@typed(Kind.WORDS)
def dns_answer(words: Sequence[str]) -> tuple[str, ...]:
    """Read the required values of DNS records; may be empty."""
    for index, word in enumerate(words[1:], 1):
        if not 0 < len(word) <= MAX_ANSWER:
            raise BadValueError(index, f"a value must have 1 to {MAX_ANSWER} characters")
    return tuple(words[1:])


_count = integer(2, MAX_FLAPS)
_seconds = seconds()


@typed(Kind.WORDS)
def damping(words: Sequence[str]) -> tuple[int, float]:
    """Read ``COUNT SECONDS``."""
    try:
        within = _seconds(words[1:3])
    except BadValueError as bad:
        raise BadValueError(2, bad.message, bad.hint) from bad
    count = _count(words)
    assert isinstance(count, int)
    assert isinstance(within, float)
    return count, within


_file_weight = signed(1 - 2**31, 2**31 - 1)


@typed(Kind.WORDS)
def file_weight(words: Sequence[str]) -> dict[str, object]:
    """Read ``weight N [reverse|noreverse]``."""
    values: dict[str, object] = {"weight": _file_weight(words)}
    if len(words) > 2:
        try:
            values["reverse"] = choice("reverse", "noreverse")(words[1:3]) == "reverse"
        except BadValueError as bad:
            raise BadValueError(2, bad.message, bad.hint) from bad
    return values
