"""Replace definitions, and apply conditions and sequences.

The syntax is keepalived's: ``$NAME=`` and ``${NAME}``, ``@id`` and ``@^id``, ``~SEQ`` and ``~LST``
(lib/parser.c). docs/reference/keepalived.md lists intended differences. A line remembers the
original place of each part, so that diagnostics refer to the file.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, LimitError, error, warning
from lvskeeper.config.diagnostics.source import Expansion, Source, Span, Surroundings
from lvskeeper.config.syntax.builtin_definitions import MAX_WORDS, standard
from lvskeeper.config.syntax.definition import Definition
from lvskeeper.config.syntax.expanded_line import Line
from lvskeeper.config.syntax.sequences import SequenceError, parse_list, parse_sequence
from lvskeeper.config.values.pattern import pattern

MAX_DEPTH: Final = 32
"""Maximum depth of nested definitions and sequences."""

MAX_LINE: Final = 65_536
"""Maximum length of a line in characters, before and after replacement; 1023 in keepalived."""

MAX_MADE: Final = 200_000
"""Maximum number of lines and references that all definitions and sequences produce."""

MAX_TEXT: Final = 32 * 1024 * 1024
"""Maximum number of characters in these lines."""

MAX_SHOWN: Final = 200
"""Maximum number of characters of a line that are kept to report a limit."""

DEFINES: Final = pattern(r"(?:@\S+\s+)?\$[A-Za-z_][A-Za-z0-9_]*=")
"""Beginning of a line with a definition, which may be conditional."""

_DEFINITION: Final = pattern(r"\$(?P<name>[A-Za-z_][A-Za-z0-9_]*)=\s*")
_CONDITION: Final = pattern(r"@(?P<other>\^?)(?P<name>\S*)\s*")
_TEMPLATE: Final = pattern(r"@[A-Za-z_]\w*@(?:\s|\Z)", re.ASCII)
_REFERENCE: Final = pattern(
    r"\$(?:\{(?P<braced>[A-Za-z_][A-Za-z0-9_]*)(?P<words>(?:[ \t]+[^\s{}]+)*)[ \t]*\}"
    r"|(?P<bare>[A-Za-z_][A-Za-z0-9_]*)(?=[\s,)]|\Z))"
)
_BARE: Final = pattern(r"\$([A-Za-z_][A-Za-z0-9_]*)")


@final
class At(Struct, frozen=True):
    """The original line that is being read."""

    source: Source
    number: int
    more: tuple[tuple[str, int], ...] = ()
    """The other lines of a definition with several lines, and their numbers."""


@final
class Expander:
    """Stores the definitions of a configuration, and replaces them in its lines."""

    def __init__(
        self,
        surroundings: Surroundings,
        found: list[Diagnostic],
        nodes: Callable[[], Mapping[str, str]],
    ) -> None:
        """Report problems in *found*; *nodes* returns the nodes that were read so far."""
        self.surroundings = surroundings
        self.nodes = nodes
        self.found = found
        self.known: dict[str, Definition] = {}
        self.ids: dict[str, Span] = {}
        """The names in the conditions so far, in their order."""
        self.made = 0
        self.size = 0

    def lines(self, at: At, line: Line, depth: int = 0) -> Iterator[Line]:
        """Yield the lines that *line* produces; none for a definition or a false condition.

        Lines are produced one by one, because a line can use definitions of the previous ones.
        Raises :class:`LimitError` if there are too many.
        """
        if depth > MAX_DEPTH:
            raise self._too_deep(at, line)
        for _ in range(MAX_DEPTH):
            self._spend(at, line)
            if line.text.startswith("@"):
                kept = self._conditional(at, line)
                if kept is None:
                    return
                line = kept
            before = line
            if defines := _DEFINITION.match(line.text):
                self._define(at, line, defines["name"], defines.end())
                return
            if line.text.startswith(("~SEQ", "~LST")):
                yield from self._sequence(at, line, depth)
                return
            line, *rest = self._replace(at, line)
            if rest:
                for part in (line, *rest):
                    yield from self.lines(at, part, depth + 1)
                return
            if line is before:
                yield line
                return
        raise self._too_deep(at, line)

    def view(self, at: At, line: Line) -> Source:
        """Return the file of *line* with the definitions that produced it."""
        if not line.used:
            return at.source
        names: dict[str, Span | None] = {}
        for definition, index in line.used:
            spans = definition.places
            names[f"${definition.name}"] = spans[index] if spans else None
        return at.source.through(Expansion(line.text, tuple(names.items())))

    def span(self, at: At, line: Line, start: int, end: int) -> Span:
        """Return the original place of a part of *line*."""
        column, length = line.place(start, end)
        return Span(self.view(at, line), at.number, column, length)

    def _spend(self, at: At, line: Line) -> None:
        """Count another line, and check the limits."""
        if line.used or line.sequenced:
            self.made += 1
            self.size += len(line.text)
        if self.made > MAX_MADE:
            message = f"definitions and sequences produce more than {MAX_MADE} lines and values"
        elif self.size > MAX_TEXT:
            message = f"definitions and sequences produce more than {MAX_TEXT} characters"
        else:
            return
        raise self._limit(at, line, message)

    def _limit(self, at: At, line: Line, message: str) -> LimitError:
        short = replace(line, text=line.text[:MAX_SHOWN])
        return LimitError(self.span(at, short, 0, 1), message)

    def _too_long(self, at: At, line: Line) -> LimitError:
        names = {definition.name for definition, _ in line.used}
        loop = next(filter(None, map(self._loop, sorted(names))), "")
        message = (
            loop
            or f"the line has more than {MAX_LINE} characters after the definitions are replaced"
        )
        return self._limit(at, line, message)

    def _too_deep(self, at: At, line: Line) -> LimitError:
        names = {definition.name for definition, _ in line.used}
        loop = next(filter(None, map(self._loop, sorted(names))), "")
        message = loop or f"definitions and sequences are nested more than {MAX_DEPTH} deep"
        return self._limit(at, line, message)

    def _loop(self, name: str) -> str:
        """Return the loop by which the definition of *name* contains itself, if there is one."""
        ways: dict[str, tuple[str, ...]] = {name: (name,)}
        queue = [ways[name]]
        for way in queue:
            known = self.known.get(way[-1])
            for match in _REFERENCE.finditer("\n".join(known.lines) if known else ""):
                other = match["braced"] or match["bare"]
                if other == name:
                    return f"${name} contains itself: ${' -> $'.join((*way, name))}"
                if other not in ways:
                    ways[other] = (*way, other)
                    queue.append(ways[other])
        return ""

    def _conditional(self, at: At, line: Line) -> Line | None:
        """Return the rest of a line whose condition is true, or None."""
        condition = _CONDITION.match(line.text)
        assert condition is not None
        own = self.surroundings.config_id
        if _TEMPLATE.match(line.text) and condition["name"] != own:
            return line  # the placeholder @NAME@ of a template, which is reported later
        if condition.end() == len(line.text):
            message = f"'{line.text}' is a condition without a keyword, so the line is ignored"
            hint = "Write `@ID KEYWORD ...`. Put a value that begins with @ in quotes."
            span = self.span(at, line, 0, len(line.text))
            self.found.append(warning(Code.LANGUAGE, span, message, hint))
            return None
        if not (name := condition["name"]):
            self._without_id(at, line, is_read=bool(condition["other"]))
        elif name not in self.ids:
            self.ids[name] = self.span(at, line, 0, len(name) + 1)
            if name != own and name.partition(".")[0].lower() == own.lower():
                message = f"@{name} does not match this director, whose id is '{own}'"
                hint = f"Write @{own}: the id is the host name up to its first dot, or --config-id."
                self.found.append(warning(Code.LANGUAGE, self.ids[name], message, hint))
        holds = (condition["name"] == own) is not bool(condition["other"])
        return line.cut(condition.end()) if holds else None

    def _without_id(self, at: At, line: Line, *, is_read: bool) -> None:
        """Report ``@ `` and ``@^ ``, on which the versions of keepalived disagree."""
        mark, fate = ("@^", "always read") if is_read else ("@", "never read")
        message = (
            f"'{mark}' has no id, so the line is {fate}; keepalived after 2.4.3 may do the opposite"
        )
        hint = f"Write the id of a director directly after it: `{mark}ID KEYWORD ...`."
        self.found.append(warning(Code.LANGUAGE, self.span(at, line, 0, len(mark)), message, hint))

    def _define(self, at: At, line: Line, name: str, start: int) -> None:
        texts = [line.text[start:]]
        spans = [self.span(at, line, 0, start)]
        if texts[0].endswith("\\"):
            texts[0] = texts[0].rstrip("\\").rstrip()
        for text, number in at.more:
            texts.append(text)
            spans.append(Span(at.source, number, 1))
        self.known[name] = Definition(name, tuple(texts), tuple(spans))

    def _lookup(self, at: At, line: Line, match: re.Match[str]) -> Definition | None:
        name = match["braced"] or match["bare"]
        words = (match["words"] or "").split()
        if not words and (known := self.known.get(name)) is not None:
            return known
        if name not in MAX_WORDS:
            return None
        try:
            nodes = self.nodes() if name == "_NODE" else {}
            text = standard(name, words, at.source.path, self.surroundings, nodes)
            return Definition(name, (text,))
        except ValueError as bad:
            span = self.span(at, line, match.start(), match.end())
            self.found.append(error(Code.LANGUAGE, span, f"'{match[0]}': {bad}"))
            return Definition(name, ("",))

    def _replace(self, at: At, line: Line) -> list[Line]:
        """Return *line* with its references replaced once, or unchanged if it has none."""
        if "$" not in line.text:
            return [line]
        pieces: list[tuple[int, int, Definition]] = []
        last: Definition | None = None
        for match in _REFERENCE.finditer(line.text):
            definition = self._lookup(at, line, match)
            if definition is None:
                continue
            if len(definition.lines) > 1:
                if match.end() != len(line.text):
                    continue
                last = definition
            pieces.append((match.start(), match.end(), definition))
        if not pieces:
            self._not_replaced(at, line)
            return [line]
        size = len(line.text) + sum(len(definition.lines[0]) for _, _, definition in pieces)
        if size > MAX_LINE + sum(end - start for start, end, _ in pieces):
            raise self._too_long(at, line)
        self.made += len(pieces)
        self._spend(at, line)
        made = line.replaced(pieces)
        if last is None:
            return [made]
        start, end, _ = pieces[-1]
        rest = [line.stand_in(start, end, last, index) for index in range(1, len(last.lines))]
        return [made, *rest]

    def _not_replaced(self, at: At, line: Line) -> None:
        """Warn about defined names that are not replaced because of their position."""
        for match in _BARE.finditer(line.text):
            known = self.known.get(match[1])
            if known is None:
                continue
            if len(known.lines) > 1:
                message = (
                    f"'{match[0]}' has several lines, and is only replaced at the end of a line"
                )
                hint = "Move it to its own line."
            else:
                message = f"'{match[0]}' is not replaced here"
                hint = f"Write ${{{match[1]}}}."
            span = self.span(at, line, match.start(), match.end())
            self.found.append(warning(Code.NOT_REPLACED, span, message, hint))

    def _sequence(self, at: At, line: Line, depth: int) -> Iterator[Line]:
        """Yield the lines of a ``~SEQ`` or ``~LST``."""
        end = line.text.find(")") + 1
        try:
            head = self._head(at, line.upto(end or len(line.text)))
            read = parse_sequence if head.text.startswith("~SEQ") else parse_list
            names, rounds = read(head.text, MAX_MADE)
        except SequenceError as bad:
            span = self.span(at, line, 0, end or len(line.text))
            message = f"'{span.text}': {bad}"
            self.found.append(error(Code.LANGUAGE, span, message, bad.hint, logged=True))
            return
        place = self.span(at, line, 0, end)
        body = line.cut(end).stripped()
        for values in rounds:
            for name, value in zip(names, values, strict=True):
                self.known[name] = Definition(name, (value,), (place,))
            yield from self.lines(at, body.in_sequence(), depth + 1)

    def _head(self, at: At, head: Line) -> Line:
        """Return the part in parentheses with its references replaced."""
        for _ in range(MAX_DEPTH):
            self._spend(at, head)
            before = head
            head = self._replace(at, head)[0]
            if head is before:
                return head
        raise self._too_deep(at, head)
