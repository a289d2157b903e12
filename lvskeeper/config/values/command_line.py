r"""Split the command line of a script into arguments, without a shell.

keepalived knows a few more escapes than lvskeeper, and its ``\x`` takes any number of digits.
:mod:`lvskeeper.config.syntax.commands` translates its commands into lvskeeper's.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, final

from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.value_error import BadValueError

_ESCAPES: Final = {
    "a": "\a", "b": "\b", "E": "\x1b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v",
}  # fmt: skip
_PIECE: Final = pattern(
    r"\\x(?P<hex>[0-9A-Fa-f]{2})|\\(?P<octal>[0-7]{3})|\\c(?P<control>[@-_a-z])"
    r"|\\(?P<escape>.)|(?P<quote>[\"'])|(?P<blank>\s+)|(?P<plain>[^\\\"'\s]+|\\)",
    re.DOTALL,
)
_KEEPALIVED_PIECE: Final = pattern(
    r"\\x(?P<hex>[0-9A-Fa-f]+)|\\(?P<octal>[0-7]{1,3})|\\c(?P<control>.)|\\(?P<escape>.)"
    r"|(?P<quote>[\"'])|(?P<blank>\s+)|(?P<brace>[{}])|(?P<plain>[^\\\"'\s{}]+|\\)",
    re.DOTALL,
)
_BREAK_ESCAPES: Final = {"\n": r"\n", "\r": r"\r", "\0": r"\000", '"': r"\042"}
_BREAK_TABLE: Final = str.maketrans(_BREAK_ESCAPES)
_PLAIN_WORD: Final = pattern(r"[\w@%+=:,./-]+")


@final
class Word(NamedTuple):
    """A word without its quotes and escapes, and its place: ``line[start:end]``."""

    text: str
    start: int
    end: int


def split_command(command_line: str) -> tuple[str, ...]:
    r"""Split a command line into its arguments.

    Both quotes group words, adjacent parts are joined, and escapes such as ``\n``, ``\t``,
    ``\xHH``, ``\NNN`` and ``\cX`` work everywhere. Raises :class:`BadValueError` if a quote is not
    closed.
    """
    argv = tuple(word.text for word in _join_pieces(_PIECE.finditer(command_line)))
    if any("\0" in word for word in argv):
        raise BadValueError(1, "a command cannot contain a NUL character")
    return argv


def keepalived_words(line: str, start: int = 0, *, until_brace: bool = False) -> list[Word]:
    """Split *line* from *start* as keepalived does; raise as :func:`split_command` does.

    An escape with a number is one byte; bytes above 127 are in the form of ``surrogateescape``.
    """
    pieces = _KEEPALIVED_PIECE.finditer(line, start)
    return [*_join_pieces(pieces, as_bytes=True, until_brace=until_brace)]


def _join_pieces(
    pieces: Iterable[re.Match[str]], *, as_bytes: bool = False, until_brace: bool = False
) -> Iterator[Word]:
    parts: list[str] = []
    quote, start, end = "", 0, 0
    for match in pieces:
        kind = match.lastgroup
        if kind == "brace" and until_brace and not quote:
            break
        if kind == "blank" and not quote:
            if parts:
                yield Word("".join(parts), start, end)
            parts = []
            continue
        start, end = start if parts else match.start(), match.end()
        if kind == "quote" and quote in {"", match[0]}:
            quote = "" if quote else match[0]
            parts.append("")
        elif as_bytes and kind in {"hex", "octal"}:
            parts.append(_literal(match).encode("latin-1").decode("ascii", "surrogateescape"))
        else:
            parts.append(_literal(match))
    if quote:
        hint = r"Close it. Outside double quotes, # and ! begin a comment: write \# and \!."
        raise BadValueError(1, f"a {quote} in the command is not closed", hint)
    if parts:
        yield Word("".join(parts), start, end)


def join_command(argv: Iterable[str]) -> str:
    """Return a command line that both lvskeeper and keepalived split into *argv*."""
    return " ".join(
        word if _PLAIN_WORD.fullmatch(word) else "'" + escape(word, "'") + "'" for word in argv
    )


def escape(text: str, special: str) -> str:
    """Return *text* with escapes for backslashes, control characters and those in *special*."""

    def escaped(char: str) -> str:
        if char < " " or char == "\x7f":
            return f"\\{ord(char):03o}"
        return f"\\{char}" if char == "\\" or char in special else char

    return "".join(map(escaped, text))


def unquoted(command_line: str) -> list[str]:
    """Return the words of a command, with a NUL for each part that is quoted or escaped."""
    text, quote = "", ""
    for match in _PIECE.finditer(command_line):
        if match.lastgroup == "quote" and quote in {"", match[0]}:
            quote = "" if quote else match[0]
            text += "\0"
        else:
            plain = not quote and match.lastgroup in {"blank", "plain"}
            text += match[0] if plain else "\0"
    return text.split()


def unescape(text: str) -> str:
    r"""Return *text* with the escapes of :func:`split_command` replaced; quotes stay."""
    return "".join(map(_literal, _PIECE.finditer(text)))


def escape_breaks(text: str) -> str:
    """Return *text* with escapes of :func:`unescape` for line breaks, NUL and double quotes."""
    return "".join(
        _BREAK_ESCAPES.get(match[0].removeprefix("\\")) or match[0].translate(_BREAK_TABLE)
        for match in _PIECE.finditer(text)
    )


def unescape_bytes(text: str) -> bytes:
    """Return the bytes of *text*: escapes with a number are one byte, all other text is UTF-8."""
    return b"".join(
        bytes((ord(_literal(match)),))
        if match.lastgroup in {"hex", "octal"}
        else _literal(match).encode()
        for match in _PIECE.finditer(text)
    )


def _literal(match: re.Match[str]) -> str:
    """Return the characters that a part represents."""
    match match.lastgroup:
        case "hex":
            return chr(int(match["hex"][-2:], 16))
        case "octal":
            return chr(int(match["octal"], 8) & 0xFF)
        case "control":
            return chr(match["control"].encode(errors="replace")[0] & 0x1F)
        case "escape":
            return _ESCAPES.get(match["escape"], match["escape"])
        case _:
            return match[0]
