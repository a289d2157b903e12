"""Assign the comments of files to directives, to keep them when a file is converted.

A comment on its own line belongs to the next directive in the same block, or else to the end of the
block. A comment after a directive belongs to this directive.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, final

from msgspec import Struct
lazy import yaml

from lvskeeper.config.diagnostics.source import Source
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.syntax.lexer import comment_start
lazy from lvskeeper.config.syntax.yaml_source import with_plain_blanks

MADE: Final = " Made by lvskeeper convert"
"""Beginning of the comment at the top of a converted file; the next conversion removes it."""

_YAML: Final = re.compile(r"(?:^|(?<=[ \t]))#")


@final
class Comment(Struct, frozen=True):
    """A comment without its ``#`` or ``!``."""

    line: int
    text: str
    alone: bool
    """Whether it is alone on its line."""


@final
class Remarks(Struct):
    """The comments of a tree, by the identity of their directive."""

    head: list[str] = []
    """Comments at the top of the first file, before an empty line."""
    before: dict[int, list[str]] = {}
    beside: dict[int, str] = {}
    foot: dict[int, list[str]] = {}
    """Comments at the end of a block; 0 means the end of the file."""
    left_out: set[int] = set()
    """Identities of ignored directives, which become comments."""
    made: list[Directive] = []
    """Directives that only these comments refer to, kept so that their identities stay unique."""


def comments_of(source: Source) -> list[Comment]:
    """Return the comments of a file."""
    return list(_of_yaml(source) if source.is_yaml else _of_text(source))


def _of_text(source: Source) -> Iterator[Comment]:
    for number, line in enumerate(source.lines, 1):
        if (start := comment_start(line)) < len(line):
            yield Comment(number, line[start + 1 :].rstrip(), not line[:start].strip())


def _of_yaml(source: Source) -> Iterator[Comment]:
    taken: dict[int, list[tuple[int, int]]] = {}
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    for token in yaml.scan(with_plain_blanks(source.text), Loader=loader):
        first, last = token.start_mark, token.end_mark
        if isinstance(token, yaml.ScalarToken) and first and last:
            for row in range(first.line, last.line + 1):
                start = first.column if row == first.line else 0
                end = last.column if row == last.line else len(source.text)
                taken.setdefault(row + 1, []).append((start, end))
    for number, line in enumerate(source.lines, 1):
        for match in _YAML.finditer(line):
            at = match.start()
            if not any(start <= at < end for start, end in taken.get(number, ())):
                yield Comment(number, line[at + 1 :].rstrip(), not line[:at].strip())
                break


def remarks_of(directives: Sequence[Directive]) -> Remarks:
    """Return the comments of all files of *directives*, assigned to their directives."""
    places: dict[int, _Places] = {}
    _gather(directives, places)
    found = Remarks()
    for order in sorted(places):
        places[order].assign_all(found, first=order == 0)
    return found


def _gather(directives: Iterable[Directive], places: dict[int, _Places]) -> None:
    for directive in directives:
        if directive.source.order not in places:
            places[directive.source.order] = _Places(directive.source)
        places[directive.source.order].add(directive)
        _gather(directive.children or (), places)


@final
class _Places:
    """The directives of one file, by line."""

    def __init__(self, source: Source) -> None:
        self.source = source
        self.first: dict[int, Directive] = {}
        """The first directive that begins on a line."""
        self.last: dict[int, Directive] = {}
        """The last directive with a word on a line."""
        self.closing: dict[int, Directive] = {}
        self.lines: list[int] = []
        self.ends: list[int] = []

    def add(self, directive: Directive) -> None:
        lines = {mark[0] for mark in directive.marks} if directive.marks else {directive.line}
        self.first.setdefault(min(lines), directive)
        self.last.update(dict.fromkeys(lines, directive))
        if directive.closed:
            self.closing[directive.closed] = directive

    def assign_all(self, found: Remarks, *, first: bool) -> None:
        """Assign each comment of the file to a directive."""
        self.lines, self.ends = sorted(self.first), sorted(self.closing)
        before = self.source.lines[: self.lines[0] - 1] if first else []
        empty = [number for number, line in enumerate(before, 1) if not line.strip()]
        top = empty[-1] if empty else 0
        for comment in comments_of(self.source):
            if comment.text.startswith(MADE):
                continue
            preceding = None if comment.alone else self.last.get(comment.line)
            if comment.alone and comment.line < top:
                found.head.append(comment.text)
            elif preceding is None:
                self.assign(comment, found)
            elif id(preceding) in found.beside:
                found.beside[id(preceding)] += f";{comment.text}"
            else:
                found.beside[id(preceding)] = comment.text

    def assign(self, comment: Comment, found: Remarks) -> None:
        """Assign a comment to the next directive, or to the end of its block or file."""
        at = bisect_right(self.lines, comment.line)
        following = self.lines[at] if at < len(self.lines) else 0
        at = bisect_left(self.ends, comment.line)
        end = self.ends[at] if at < len(self.ends) else 0
        if end and (not following or end < following):
            found.foot.setdefault(id(self.closing[end]), []).append(comment.text)
        elif following:
            found.before.setdefault(id(self.first[following]), []).append(comment.text)
        else:
            found.foot.setdefault(0, []).append(comment.text)


def lines_of(directive: Directive, remarks: Remarks, pad: str = "") -> Iterator[str]:
    """Yield a directive, with its comments, as the lines of a comment."""
    beside = remarks.beside.get(id(directive))
    tail = "" if beside is None else f" #{beside}"
    line = pad + " ".join(directive.words)
    if directive.children is None:
        yield f" left out: {line}{tail}"
        return
    yield f" left out: {line} {{{tail}"
    for child in directive.children:
        yield from (f" left out: {pad}    #{text}" for text in remarks.before.get(id(child), ()))
        yield from lines_of(child, remarks, f"{pad}    ")
    yield from (f" left out: {pad}    #{text}" for text in remarks.foot.get(id(directive), ()))
    yield f" left out: {pad}}}"
