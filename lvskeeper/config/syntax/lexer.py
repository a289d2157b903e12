r"""Split a line into words and braces, according to keepalived's rules.

Words are separated by spaces. ``"..."`` is one word, may be empty, has no escapes, and ends the
word before it. ``#`` and ``!`` outside quotes start a comment anywhere; ``\#`` and ``\!`` are the
characters themselves. Braces always end a word. There are no continuation lines. ``${NAME}`` and
``{{ name }}`` are single words, so that they can be reported.

Commands have further rules: :mod:`lvskeeper.config.syntax.commands`.

Lines after the replacement of definitions (:mod:`lvskeeper.config.syntax.definitions`) have no
comments.
"""

import re
from collections.abc import Iterator
from enum import Enum
from typing import Final, NamedTuple, final

from lvskeeper.config.values.pattern import pattern


@final
class Kind(Enum):
    """Type of a token."""

    WORD = "word"
    OPEN = "{"
    CLOSE = "}"
    UNCLOSED = "quote"
    """A quote that does not end on its line; the text has the rest of the line."""


@final
class Token(NamedTuple):
    """A token with its position: ``line[start:end]``."""

    kind: Kind
    text: str
    start: int
    end: int


_TOKEN: Final = pattern(
    r"""\s+
    | "(?P<quoted>[^"]*)"
    | "(?P<unclosed>.*)
    | [#!].*
    | (?P<word>(?: \$\{[^{}]*\} | \{\{[^{}]*\}\} | \\[#!] | [^\s"{}#!$\\]+ | [$\\] )+)
    | (?P<brace>[{}])
    """,
    re.VERBOSE | re.DOTALL,
)

_EXPANDED: Final = pattern(
    r"""\s+
    | "(?P<quoted>[^"]*)"
    | "(?P<unclosed>.*)
    | (?P<word>(?: \$\{[^{}]*\} | \{\{[^{}]*\}\} | [^\s"{}$]+ | \$ )+)
    | (?P<brace>[{}])
    """,
    re.VERBOSE | re.DOTALL,
)

_CODE: Final = pattern(r'(?:"[^"]*(?:"|\Z)|\\[#!]|[^"#!])*+')
_ESCAPED_CODE: Final = pattern(r'(?:"(?:\\.|[^"\\])*+"|\\.?|[^"#!\\])*+')
"""The text before a comment, where a backslash escapes a double quote too."""

PLAIN: Final = re.compile(r"""[^"'#!\\$@~{}]*([{}]?)\s*""")
"""A line of plain words, as in ``str.split``, perhaps with a brace at its end."""


def comment_start(line: str) -> int:
    r"""Return where the comment of *line* begins; its length if it has none.

    As in keepalived, ``\"`` is no quote, unless that would leave a quote open.
    """
    code = _ESCAPED_CODE.match(line) if '\\"' in line else None
    if code is None or line.startswith('"', code.end()):
        code = _CODE.match(line)
    assert code is not None
    return code.end()


def tokens(line: str, start: int = 0, *, comments: bool = True) -> list[Token]:
    """Return the tokens of *line* from *start*, without comments.

    If *comments* is false, ``#`` and ``!`` are normal characters.
    """
    return list(scan(line, start, comments=comments))


def scan(line: str, start: int = 0, *, comments: bool = True) -> Iterator[Token]:
    """Yield the same tokens as :func:`tokens`, one by one."""
    for match in (_TOKEN if comments else _EXPANDED).finditer(line, start):
        match match.lastgroup:
            case "word":
                text = match[0]
                if comments and "\\" in text:
                    text = text.replace("\\#", "#").replace("\\!", "!")
                kind = Kind.WORD
            case "quoted":
                kind, text = Kind.WORD, match["quoted"]
            case "brace":
                text = match[0]
                kind = Kind.OPEN if text == "{" else Kind.CLOSE
            case "unclosed":
                kind, text = Kind.UNCLOSED, match["unclosed"].rstrip()
            case _:
                continue
        yield Token(kind, text, match.start(), match.end())
