"""Directives: words and blocks with their places, before keywords are interpreted."""

from itertools import islice
from typing import final

from msgspec import Struct

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic
from lvskeeper.config.diagnostics.source import NOWHERE, Source, Span, Surroundings
from lvskeeper.config.syntax.lexer import Kind, scan


@final
class Directive(Struct, eq=False):
    """A keyword with its words, and its block if it has one."""

    words: list[str]
    """Words of the directive. Equal lines of a file share this list, so it must not be changed."""
    source: Source
    line: int
    start: int = 0
    """Column at which the directive starts, because a line can have several."""
    inner: list[Directive] | None = None
    """Its block. Read it through :attr:`children`, which parses a skipped block on demand."""
    marks: list[tuple[int, int, int]] | None = None
    """Line, column and length of each word. Only set where they cannot be computed from the line:
    for YAML, replaced definitions and some commands."""
    closed: int = 0
    """Line of the closing brace."""
    like: Directive | None = None
    """An earlier block with identical lines; set only until this block is parsed."""

    @property
    def children(self) -> list[Directive] | None:
        """The directives in its block; ``None`` if it has no block."""
        if self.like is not None:
            self.like = None
            self.inner = _read_block(self.source, self.line, self.closed)
        return self.inner

    def span(self, index: int = 0) -> Span:
        """Return the place of word *index*, or of the last word if there are fewer."""
        if self.marks is not None:
            line, column, length = self.marks[min(index, len(self.marks) - 1)]
            return Span(self.source, line, column, length)
        # Read only as much of the line as needed, because it may be long and have many directives.
        words = (
            token
            for token in scan(self.source.lines[self.line - 1], self.start)
            if token.kind in {Kind.WORD, Kind.UNCLOSED}
        )
        *_, token = islice(words, min(index, len(self.words) - 1) + 1)
        return Span(self.source, self.line, token.start + 1, token.end - token.start)

    def __str__(self) -> str:
        return " ".join(self.words)


def _read_block(source: Source, opened: int, closed: int) -> list[Directive]:
    """Return the directives between two lines; the lines have only words, or a brace at the end."""
    here: list[Directive] = []
    stack: list[tuple[Directive, list[Directive]]] = []
    for number, line in enumerate(source.lines[opened : closed - 1], opened + 1):
        words = line.split()
        if words == ["}"]:
            block, here = stack.pop()
            block.closed = number
        elif words and words[-1] == "{":
            inner: list[Directive] = []
            here.append(Directive(words[:-1], source, number, 0, inner))
            stack.append((here[-1], here))
            here = inner
        elif words:
            here.append(Directive(words, source, number))
    return here


@final
class Tree(Struct):
    """The directives of a file and its includes, and the errors in their syntax."""

    directives: list[Directive] = []
    diagnostics: list[Diagnostic] = []
    sources: list[Source] = []
    """The files, in the order of reading."""
    nodes: tuple[str, ...] = ()
    """The names of the nodes in the ``cluster`` blocks."""
    ids: tuple[str, ...] = ()
    """The names in conditions such as ``@lb1``."""
    surroundings: Surroundings = NOWHERE
    """What the files were read with."""

    @property
    def has_wrong_braces(self) -> bool:
        """Whether a brace is missing or surplus."""
        codes = {Code.BRACE_MISSING, Code.BRACE_EXTRA, Code.BRACE_STRAY}
        return any(diagnostic.code in codes for diagnostic in self.diagnostics)
