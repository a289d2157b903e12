"""Hide passwords, keys and command arguments in diagnostics.

A diagnostic shows its line, and reports end up in logs that many users can read. The parser may not
have understood the line, so only its text decides: the text after a keyword with ``secret``, or
after a similar name, is hidden. Each character becomes a star, so that the caret keeps its place.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from difflib import get_close_matches
from functools import cache, lru_cache
from typing import Final

from msgspec.structs import replace

from lvskeeper.config.builder.habits import QUOTES
from lvskeeper.config.diagnostics.diagnostic import Diagnostic
from lvskeeper.config.diagnostics.source import Expansion, Source
from lvskeeper.config.keywords.keyword import Secret
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.values.shell_syntax import WITHOUT_COMMAND

_SUSPICIOUS: Final = r"pass|secret|token|hmac|pwd|pw\b"
"""Part of an unknown name whose value is hidden."""
_WORD: Final = re.compile(
    r"""(?P<first>(?:^|[{,\[])[\s"']*(?:-\s+)*)?(?<![\w./-])(?P<name>[\w-]{1,64})["']?(?=(?P<gap>[^\w\s"']*[\s:={};]+)\S)"""
)
"""A word that may be a keyword, with what stands between it and its value."""
_DEFINITION: Final = re.compile(r"(?:^|[\s{}\"$])([A-Za-z_][\w ]*)(=\s*(?=\S))?")
"""``$NAME=``, with or without ``$``. It also consumes words without ``=``, to avoid rescans."""
_YAML_ENTRY: Final = re.compile(r"""[^\w#:]*([A-Za-z_][\w-]*)\W*:(?:[\s"']|$)""")
"""A line with a key at its beginning."""
_YAML_KEY: Final = re.compile(r"""[^#:]*?([A-Za-z_][\w-]*)\W*:(?:[\s"']|$)""")
"""A line with a key anywhere."""
_HEADS: Final = frozenset({"address", "port", "name", "fwmark", "group", "check"})
"""Keys of YAML that are no keywords."""
_BRACE: Final = re.compile(r"(?:(?<![\w-])([\w-]+)\s*)?\{|\}")
_KEY: Final = re.compile(r"/\S*\s*$|\d{1,3}\s+(?:file:\S*\s*$)?")
"""The path of a key file, or the number before a key."""
_PROGRAM: Final = re.compile(r"""[\s\[]*(?P<quote>["']?)[^\w\s/"'-]*[\w./+@~:-]*[^\w\s"'-]*""")
_PATH: Final = re.compile(r"""(?:^|(?<=[\s"'\[]))(?=/\w+/\w)""")
_INCLUDE: Final = re.compile(r"""\s*(?:@\S+\s+)?include[a-z]?:?\s+["']?\S+\s*$""")
"""A line whose path is no command."""
_USER: Final = re.compile(r"(?:\s+:?[A-Za-z_][\w.-]*){0,2}\s*(?:[#!{].*)?$")
"""Text after a program that is not an argument: its user and group, or a comment."""
_MADE: Final = r"\$\{\w+\}|\{\{[\w .-]*\}\}"
"""The placeholder of a template."""
_TEMPLATE: Final = re.compile(r"(?:\$\{|\{\{\s*)\Z")
_OPERATOR: Final = re.compile(rf"(?<!\S)[<>&|;]+(?!\S)|;(?=\"|$)|{_MADE}")
"""Shell operators and template placeholders, which are never secret."""
_ARGUMENT: Final = re.compile(
    r"""(?<![^\s"'])(?:\d?[<>&|]+\d?|master|backup|fault|stop|\d+(?:\.\d+){3}(?:/\d+)?"""
    r"""|(?<=[;|&] )/[\w./-]+|[\d<>&]*/(?:dev|etc|proc|run|s?bin|sys|usr|var)/[\w./@*?-]+)"""
    rf"""(?=;?(?:["'\s]|$))|;(?=["'\s]|$)|{_MADE}""",
    re.IGNORECASE,
)
"""An argument that is no secret: an operator, a program behind it, a state, an address, a path."""
_OPEN: Final = re.compile(
    rf"""[\s\["'{QUOTES}]*(?:[\w/]*/)?(?:\[(?=\s)|arping|ifconfig|ip|ipvsadm|kill|killall|netstat"""
    r"""|pgrep|pidof|ping6?|pkill|route|service|sleep|ss|sysctl|systemctl|test|touch|grep|head"""
    r"""|tail|wc)(?:["'\s]|$)|\s*$"""
)
"""A program whose arguments are never secret."""
_LETTER: Final = re.compile(r"\w")
_SHELL: Final = re.compile(r"""\s*(?:[\w/]*/)?(?:ba|da)?sh\s+-c\s+['"]?""")
_PIECE: Final = re.compile(r"""[^\s"',\[\]{}*`]+""")
_QUOTED: Final = re.compile(r"`\"/bin/sh -c '.+'\"`|'[^`]+?'(?=[\s:,;.?)]|$)")
"""The parts of a message or hint that quote the file."""

MIN_WORD: Final = 5
"""Minimum length of a word to hide outside quotes, where messages have words of their own."""
MAX_FOLDED: Final = 50
"""Highest number of lines of a block or YAML value that are examined."""


type _Hidden = dict[tuple[int, int, str], tuple[str, set[str]]]
"""Results of :func:`_hide` by file and line: a long line may have a thousand diagnostics."""


def without_secrets(diagnostics: Iterable[Diagnostic]) -> list[Diagnostic]:
    """Return *diagnostics* without secrets."""
    lines: dict[int, list[str]] = {}
    hidden: _Hidden = {}
    return [_without_secrets(diagnostic, lines, hidden) for diagnostic in diagnostics]


def _without_secrets(
    diagnostic: Diagnostic, known: dict[int, list[str]], hidden: _Hidden
) -> Diagnostic:
    source, index = diagnostic.span.source, diagnostic.span.line - 1
    if not 0 <= index < len(source.lines):
        return diagnostic
    line = source.lines[index]

    def hide(text: str) -> tuple[str, set[str]]:
        position = source.order, index, text
        if position not in hidden:
            hidden[position] = _hide(text, source, index)
        return hidden[position][0], {*hidden[position][1]}

    shown, words = hide(line)
    if source.is_yaml:
        for at in range(index + 1, min(index + MAX_FOLDED, len(source.lines))):
            if not _goes_on(source.lines[at], source, at):
                break
            words.update(source.lines[at].split())
    visible, expansion = shown, source.expansion
    if expansion is not None:
        text, more = hide(expansion.text)
        if any(_is_secret(name.removeprefix("$"), source) for name, _ in expansion.names):
            more.update(expansion.text.split())
            text = _stars(text)
        visible, words = f"{shown} {text}", words | more
        expansion = Expansion(text, expansion.names)
    if not words:
        return diagnostic
    lines = known.setdefault(source.order, [*source.lines])
    lines[index] = shown
    seen = Source(source.path, "", source.order, source.included_from, expansion, lines)
    return replace(
        diagnostic,
        span=replace(diagnostic.span, source=seen),
        message=_without(
            diagnostic.message,
            visible,
            words,
            "what is wrong here cannot be shown without a secret",
        ),
        hint=_hint(diagnostic, visible, words),
    )


def _hint(diagnostic: Diagnostic, shown: str, words: Iterable[str]) -> str:
    """Return the hint, or a general one if it has a secret: with stars it could not be pasted."""
    if _without(diagnostic.hint, shown, words, "") == diagnostic.hint:
        return diagnostic.hint
    return WITHOUT_COMMAND if "/bin/sh -c" in diagnostic.hint else diagnostic.code.hint


@lru_cache(maxsize=8)
def _stars(text: str) -> str:
    """Return *text* with a star for each character; many diagnostics may have the same text."""
    return re.sub(r"\S", "*", text)


@lru_cache(maxsize=8)
def _pieces(shown: str) -> frozenset[str]:
    """Return the keywords, and the pieces of the words of *shown*."""
    return _keywords() | {"/bin/sh", "-c"} | frozenset(_PIECE.findall(shown))


def _without(text: str, shown: str, words: Iterable[str], instead: str) -> str:
    """Return the message *text* without the hidden *words*; *shown* is the censored line.

    Messages put text from the file in quotes; such text stays only if *shown* has it too. If quotes
    in the file make the end of a quotation unclear, return *instead*.
    """
    known = _pieces(shown)

    def quoted(match: re.Match[str]) -> str:
        return _PIECE.sub(
            lambda piece: piece[0] if piece[0] in known or not _LETTER.search(piece[0]) else "***",
            match[0],
        )

    text = _QUOTED.sub(quoted, text)
    plain = (word for word in words if len(word) >= MIN_WORD and not word.islower())
    return instead if any(word in text for word in plain) else text


@cache
def _keywords() -> frozenset[str]:
    return frozenset(name for table in BLOCKS.values() for name in table)


def _hide(line: str, source: Source, index: int) -> tuple[str, set[str]]:
    """Return *line* with its secret replaced by stars, and the words of the secret."""
    start, end, kind = _find(line, source, index)
    secret, plain = line[start:end], _ARGUMENT if kind is Secret.ARGUMENTS else _OPERATOR
    shown, words, last = line[:start], set[str](), 0
    for match in (*plain.finditer(secret), None):
        hidden = secret[last : match.start() if match else None]
        words.update(word for part in hidden.split() for word in (part, part.strip("\"',[]{}")))
        shown += re.sub(r"\S", "*", hidden)
        if match:
            shown += match[0]
            last = match.end()
    return shown + line[end:], words - {""}


def _find(line: str, source: Source, index: int) -> tuple[int, int, Secret]:
    """Return the start and end of the secret in a line; they are equal if there is none.

    The third value says whether the secret consists only of command arguments.
    """
    if _goes_on(line, source, index):
        return 0, len(line), Secret.VALUE
    found = [position for position in _places(line, source) if position[0] < position[1]]
    if not found:
        return 0, 0, Secret.VALUE
    starts, ends, kinds = zip(*found, strict=True)
    only = set(kinds) == {Secret.ARGUMENTS}
    return min(starts), max(ends), Secret.ARGUMENTS if only else Secret.VALUE


def _places(line: str, source: Source) -> Iterator[tuple[int, int, Secret]]:
    for match in _DEFINITION.finditer(line):
        if match[2] and _is_secret(match[1].strip(), source):
            yield match.end(), len(line), Secret.VALUE
    until = 0
    """The end of the last command."""
    for match in _WORD.finditer(line):
        kind = _kind_of(match["name"], first=match["first"] is not None)
        start = match.end("gap")
        if opened := _TEMPLATE.search(line, max(0, start - 4), start):
            start = opened.start()
        if kind is Secret.ARGUMENTS and (end := _open_command(line, start)):
            until = end
        elif kind is not None:
            extent = _extent(kind, line, start, yaml=source.is_yaml)
            yield *extent, kind
            until = max(until, extent[1])
    for match in () if _INCLUDE.match(line) else _PATH.finditer(line):
        start = match.start()
        if start < until or (until := _open_command(line, start)):
            continue
        yield *_extent(Secret.ARGUMENTS, line, start, yaml=source.is_yaml), Secret.ARGUMENTS


def _open_command(line: str, start: int) -> int:
    """Return the end of the command at *start* if it has no secret, and otherwise 0."""
    begin = start + line[start : start + 1].count('"')
    closed = line.find('"', begin)
    end = closed if closed >= 0 else len(line)
    shell = _SHELL.match(line, begin, end)
    command = line[shell.end() if shell else begin : end]
    return end if all(map(_OPEN.match, re.split(r"[;|&]+", command))) else 0


def _extent(kind: Secret, line: str, start: int, *, yaml: bool) -> tuple[int, int]:
    """Return the start and end of the secret after a keyword of *kind*."""
    end = len(line)
    if kind is Secret.KEY and not yaml and (known := _KEY.match(line, start)):
        return known.end(), end
    if kind is Secret.ARGUMENTS and (program := _PROGRAM.match(line, start)):
        quoted = program["quote"] or line[:start].endswith('"')
        start = program.end()
        if yaml:
            return start, end
        closed = line.find('"', start) if quoted and line.count('"') % 2 == 0 else -1
        if closed >= 0:
            return start, closed
        if not quoted and _USER.match(line, start):
            return start, start
    return start, end


def _goes_on(line: str, source: Source, index: int) -> bool:
    """Return whether a line continues a secret of the lines above it."""
    above = (source.lines[at] for at in range(index - 1, -1, -1))
    if not source.is_yaml:
        before = next(filter(str.strip, above), "").rstrip()
        wrapped = before.endswith("\\") and ("$" in before or _names_secret(before, first=True))
        if before.count('"') % 2 or wrapped or line.lstrip().startswith("-"):
            return True
        if before and _kind_of(before.split()[-1], first=True) is not None:
            return True
        known = _WORD.match(line)
        block = _block(source.lines, index)
        return block in _secret_blocks() and (known is None or known["name"] not in BLOCKS[block])
    if (entry := _YAML_ENTRY.match(line)) and entry[1].removesuffix("s") in _keywords() | _HEADS:
        return False
    key = next(filter(None, map(_YAML_KEY.match, above)), None)
    return key is not None and (
        key[1] in _secret_blocks() or _kind_of(key[1], first=True) is not None
    )


def _block(lines: Sequence[str], index: int) -> str:
    """Return the name of the block around a line, if the block begins shortly before."""
    closed = 0
    for at in range(index - 1, max(-1, index - MAX_FOLDED), -1):
        for brace in reversed(list(_BRACE.finditer(lines[at]))):
            if brace[0] == "}":
                closed += 1
            elif closed:
                closed -= 1
            else:
                return brace[1] or ""
    return ""


def _is_secret(name: str, source: Source) -> bool:
    """Return whether a definition is a secret, by its *name* or its use in the file."""
    if re.search(_SUSPICIOUS, name, re.IGNORECASE) is not None:
        return True
    lines = _lines_with_secrets(tuple(source.lines))
    return f"${name}" in lines or f"${{{name}}}" in lines


@lru_cache(maxsize=8)
def _lines_with_secrets(lines: Sequence[str]) -> str:
    """Return the lines with the keyword of a secret: a long file may have many diagnostics."""
    return "\n".join(line for line in lines if _names_secret(line, first=False))


def _names_secret(line: str, *, first: bool) -> bool:
    """Return whether a line has the name of a secret; with *first*, also a similar one."""
    return any(_kind_of(word[0], first=first) for word in re.finditer(r"[\w-]{3,64}", line))


@cache
def _secrets() -> dict[str, Secret]:
    """Return the secret part after each name, in whatever block it stands."""
    return {
        name: keyword.secret
        for table in BLOCKS.values()
        for name, keyword in table.items()
        if keyword.secret and not keyword.block
    }


@cache
def _secret_blocks() -> frozenset[str]:
    return frozenset(
        name
        for table in BLOCKS.values()
        for name, keyword in table.items()
        if keyword.secret and keyword.block
    )


@lru_cache(maxsize=1024)
def _kind_of(name: str, *, first: bool) -> Secret | None:
    """Return the secret part after *name*; the *first* word of a line may be misspelt."""
    known = _secrets()
    if name in known or name in _keywords():
        return known.get(name)
    if first and (close := get_close_matches(name.lower(), known, n=1, cutoff=0.7)):
        return known[close[0]]
    return Secret.VALUE if re.search(_SUSPICIOUS, name) else None
