"""Read keepalived.conf files into directives.

Parsing dominates the loading time of large files. A directive therefore stores only two integers,
and computes the column of a word when its place is needed.
"""

import re
from enum import Enum
from itertools import islice, takewhile
from typing import Final, final
lazy from collections.abc import Iterator

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import LimitError, error, warning
from lvskeeper.config.diagnostics.source import Source, Span
from lvskeeper.config.keywords.table import BLOCKS, COMMANDS, NESTED, ROOT
from lvskeeper.config.syntax.commands import REGEX, read_command
from lvskeeper.config.syntax.definitions import DEFINES, MAX_LINE, At
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.syntax.expanded_line import Line, decomment
from lvskeeper.config.syntax.include import INCLUDES
from lvskeeper.config.syntax.lexer import PLAIN, Kind, Token, comment_start, scan
from lvskeeper.config.syntax.tree_parser import TreeParser

MAX_NESTING: Final = 32
"""Maximum depth of nested blocks; no keyword needs more than five."""

MAX_PIECES: Final = 10_000
"""Maximum number of lines in a definition."""

MAX_ERRORS: Final = 1000
"""Maximum number of syntax errors before reading stops."""

REPEATED: Final = "real_server"
"""The keyword whose blocks are compared with earlier ones: large files have many equal ones."""

_HEAD: Final = re.compile(
    r"""\s{0,99}real_server\s{1,99}([0-9a-fA-F.:]{1,50})\s{1,99}([0-9]{1,5})\s{1,99}\{\s{0,99}"""
)
"""The usual first line of such a block."""

_SPLIT_AGAIN: Final = frozenset({*COMMANDS, REGEX})

AMBIGUOUS: Final = frozenset({"track_file", "track_group"})
"""Top-level keywords that also exist in blocks that this module does not examine."""


def read_text(parser: TreeParser, source: Source, into: list[Directive], block: str) -> None:
    """Append the directives of *source* to *into*, the content of *block*."""
    _TextReader(parser, source, into, block).run()


@final
class _Form(Enum):
    """Type of a line."""

    EMPTY = "nothing"
    PLAIN = "words"
    OPEN = "words and an opening brace"
    CLOSE = "a closing brace"
    OTHER = "any other line, for the lexer"


def _form(line: str) -> tuple[_Form, list[str]]:
    """Return the type of a line, and its words if they are plain."""
    words = line.split()
    if not words:
        return _Form.EMPTY, words
    plain = PLAIN.fullmatch(line)
    if plain is not None and len(line) <= MAX_LINE and words[0] not in INCLUDES:
        brace = plain[1]
        if not brace:
            return _Form.PLAIN, words
        if brace == "{" and words[-1] == "{" and len(words) > 1:
            return _Form.OPEN, words[:-1]
        if brace == "}" and words == ["}"]:
            return _Form.CLOSE, words
    return _Form.OTHER, words


@final
class _TextReader:
    """Parses one keepalived.conf file; a file must close the blocks that it opens."""

    def __init__(
        self, parser: TreeParser, source: Source, into: list[Directive], block: str
    ) -> None:
        self.parser = parser
        self.source = source
        self.block = block
        self.here = into
        self.before = into[-1] if into else None
        """The last directive before this file; a brace in this file must not follow it."""
        self.stack: list[tuple[Directive, list[Directive]]] = []
        self.rest: Iterator[tuple[int, str]] = iter(enumerate(source.lines, 1))
        self.at: At | None = None
        self.made: Line | None = None
        """The current line after the replacement of definitions."""
        self.blocks: dict[str, tuple[Directive, list[str]]] = {}
        """Real servers with only plain lines, by the first of these lines."""
        self.seldom = 0
        """The last line that was not plain."""
        self.surplus = _braces(source.text)
        """Number of unclosed braces; negative for surplus closing ones. It decides the repair."""

    def run(self) -> None:
        # Large files have few different lines, so split each only once.
        known: dict[str, tuple[_Form, list[str]]] = {}
        source, stack, here, lines = self.source, self.stack, self.here, self.source.lines
        plain, opening, closing = _Form.PLAIN, _Form.OPEN, _Form.CLOSE
        balanced = not self.surplus
        for number, line in self.rest:
            found = known.get(line)
            if found is None:
                found = known[line] = _form(line)
            form, words = found
            if form is plain and balanced:
                here.append(Directive(words, source, number))
            elif form is opening and not self.surplus and len(stack) < MAX_NESTING:
                # Inlined code of _open and _push for balanced braces; the same applies below.
                inner: list[Directive] = []
                directive = Directive(words, source, number, 0, inner)
                here.append(directive)
                if len(stack) == 1 and words[0] == REPEATED and self._skip(directive):
                    continue
                stack.append((directive, here))
                self.here = here = inner
            elif form is closing and stack:
                opened, here = stack.pop()
                opened.closed = number
                self.here = here
                if len(stack) == 1 and opened.words[0] == REPEATED and opened.line > self.seldom:
                    self.blocks[lines[opened.line]] = opened, lines[opened.line : number]
            elif form is not _Form.EMPTY:
                self._seldom(form, words, line, number)
                here = self.here
        for opened, _ in self.stack:
            message = f"'{opened}' opens a block, but does not close it"
            self._error(Code.BRACE_MISSING, opened.span(), message, "Add the missing '}'.")

    def _skip(self, directive: Directive) -> bool:
        """Skip the block of *directive* if an earlier real server has an equal one.

        Also read the following real servers, as long as their blocks are equal, too.
        """
        source, lines, start = self.source, self.source.lines, directive.line
        first = lines[start] if start < len(lines) else ""
        known = self.blocks.get(first)
        if known is None:
            return False
        earlier, block = known
        end = start + len(block)
        if lines[start:end] != block:
            del self.blocks[first]  # otherwise a long block could be compared repeatedly
            return False
        directive.like, directive.closed = earlier, end
        match, size = _HEAD.fullmatch, len(block) + 1
        while end < len(lines) and (head := match(lines[end])):
            at, after = end + 1, end + size
            if lines[at:after] != block:
                break
            words = [REPEATED, *head.groups()]
            self.here.append(Directive(words, source, at, 0, [], None, after, earlier))
            end = after
        next(islice(self.rest, end - start - 1, None))
        return True

    def _seldom(self, form: _Form, words: list[str], line: str, number: int) -> None:
        """Read a line of a rare type, or in a file with unbalanced braces."""
        self.seldom = number
        if form is _Form.PLAIN:
            directive = self._add(words, number, 0)
            if self.surplus > 0 and self.stack and self._is_outside(words[0]):
                self._repair(directive, words[0])
            elif self.surplus < 0 and self._lacks_brace(words[0], number):
                self._error(
                    Code.BRACE_MISSING,
                    directive.span(len(words)),
                    f"'{directive}' begins a block, but has no '{{'",
                    "Add the '{' at the end of the line.",
                )
                self.surplus += 1
                directive.words = [word for word in words if word not in {"(", "["}]
                directive.inner = []
                self._push(directive)
        elif form is _Form.OPEN:
            self._open(self._add(words, number, 0))
        elif form is _Form.CLOSE:
            self._close(number, line.index("}"))
        else:
            self._slow(line, number)

    def _error(
        self, code: Code, span: Span, message: str, hint: str = "", *, blocks_switch: bool = False
    ) -> None:
        diagnostics = self.parser.tree.diagnostics
        diagnostics.append(error(code, span, message, hint, blocks_switch=blocks_switch))
        if len(diagnostics) > MAX_ERRORS:
            raise LimitError(span, f"more than {MAX_ERRORS} errors")

    def _slow(self, line: str, number: int) -> None:
        if len(line) > MAX_LINE:
            whole = self.source
            span = Span(Source(whole.path, "", whole.order, whole.included_from), number, 1)
            raise LimitError(span, f"the line has more than {MAX_LINE} characters")
        if "$" in line or line.lstrip().startswith(("@", "~")):
            self._expand(line, number)
        else:
            self._take(line, 0, number)

    def _expand(self, line: str, number: int) -> None:
        """Read the lines that a line with definitions produces."""
        written = decomment(line)
        counted = _braces(line)
        more: list[tuple[str, int]] = []
        if DEFINES.match(written.text) and _goes_on(line, written.text):
            more, extra = self._continued()
            counted += extra
        at = At(self.source, number, tuple(more))
        self.surplus -= counted
        for made in self.parser.expander.lines(at, written):
            self.surplus += _braces(made.text)
            if made.used:
                self.at, self.made = at, made
                self._take(made.text, 0, number)
                self.at = self.made = None
            else:
                self._take(line, made.place(0, 0)[0] - 1, number)

    def _continued(self) -> tuple[list[tuple[str, int]], int]:
        """Return the other lines of a definition, and their number of unclosed braces."""
        more: list[tuple[str, int]] = []
        counted = 0
        for number, line in self.rest:
            counted += _braces(line)
            text = decomment(line).text
            if text or not line.strip():
                more.append((text.rstrip("\\").rstrip(), number))
                if len(more) > MAX_PIECES:
                    message = f"the definition has more than {MAX_PIECES} lines"
                    raise LimitError(Span(self.source, number, 1), message)
                if not _goes_on(line, text):
                    break
        return [position for position in more if position[0]], counted

    def _take(self, line: str, start: int, number: int) -> None:
        """Read the directives of *line* from the column *start*."""
        comments = self.made is None
        rest = scan(line, start, comments=comments)
        code = line[: comment_start(line)] if comments else line
        words: list[Token] = []
        first = True
        while (token := next(rest, None)) is not None:
            if token.kind is Kind.WORD and first and token.text in INCLUDES:
                self._include(line[start:], [token, *rest], number)
                return
            first = False
            if token.kind is Kind.WORD and not words and token.text in _SPLIT_AGAIN:
                end = self._add_command(code, token, rest, number)
                rest = scan(code, end, comments=comments)
                continue
            match token.kind:
                case Kind.WORD:
                    words.append(token)
                case Kind.UNCLOSED:
                    words.append(token)
                    self._unclosed(token, number)
                case Kind.OPEN:
                    self._open_at(words, number, token)
                    words = []
                case Kind.CLOSE:
                    self._add_tokens(words, number)
                    words = []
                    self._close(number, token.start)
        self._add_tokens(words, number)

    def _unclosed(self, token: Token, number: int, *, blocks_switch: bool = False) -> None:
        message = "the quoted text does not end on this line"
        self._error(Code.QUOTE, self._span(number, token), message, blocks_switch=blocks_switch)

    def _add_command(self, line: str, keyword: Token, rest: Iterator[Token], number: int) -> int:
        """Add the directive of a command in *line*; return the column of its end."""
        ordinary = [*takewhile(lambda token: token.kind in {Kind.WORD, Kind.UNCLOSED}, rest)]
        as_keepalived = self.parser.surroundings.as_keepalived
        reading = read_command(line, keyword, ordinary, as_keepalived=as_keepalived)
        words = [keyword, *reading.words]
        directive = self._directive(words, number)
        self.here.append(directive)
        if directive.marks is None and reading.words is not ordinary:
            directive.marks = [(number, word.start + 1, word.end - word.start) for word in words]
        if words[-1].kind is Kind.UNCLOSED:
            self._unclosed(words[-1], number, blocks_switch=True)
        if reading.code is not None:
            span, changed = directive.span(1), reading.code is Code.NOT_UTF8
            hint = "Move the command into a script." if changed else ""
            found = warning(reading.code, span, reading.message, hint, blocks_switch=changed)
            self.parser.tree.diagnostics.append(found)
        return reading.end

    def _span(self, number: int, token: Token) -> Span:
        """Return the original place of a token."""
        if self.at is not None and self.made is not None:
            return self.parser.expander.span(self.at, self.made, token.start, token.end)
        return Span(self.source, number, token.start + 1, token.end - token.start)

    def _add(self, words: list[str], number: int, start: int) -> Directive:
        directive = Directive(words, self.source, number, start)
        self.here.append(directive)
        return directive

    def _add_tokens(self, words: list[Token], number: int) -> Directive | None:
        if not words:
            return None
        directive = self._directive(words, number)
        self.here.append(directive)
        return directive

    def _directive(self, words: list[Token], number: int) -> Directive:
        directive = Directive([token.text for token in words], self.source, number, words[0].start)
        if self.at is not None and self.made is not None:
            directive.source = self.parser.expander.view(self.at, self.made)
            directive.marks = [
                (number, *self.made.place(token.start, token.end)) for token in words
            ]
        return directive

    def _open_at(self, words: list[Token], number: int, brace: Token) -> None:
        directive = self._add_tokens(words, number)
        if directive is None:
            last = self.here[-1] if self.here else None
            if last is None or last is self.before or last.children is not None:
                span = self._span(number, brace)
                if self.surplus == 1:
                    hint = "Remove it: the file has more '{' than '}'."
                    self._error(Code.BRACE_STRAY, span, "'{' without a keyword before it", hint)
                    self.surplus -= 1
                    return
                self._error(Code.BRACE_STRAY, span, "'{' without a keyword before it")
                # Keep its content in a separate block without a name, so that '}' closes only this
                # block.
                directive = Directive(["{"], span.source, number, brace.start)
                directive.marks = [(number, span.column, 1)]
                directive.inner = []
                self._push(directive)
                return
            directive = last
        self._open(directive)

    def _push(self, directive: Directive) -> None:
        """Enter the block of *directive*."""
        assert directive.children is not None
        if len(self.stack) >= MAX_NESTING:
            message = f"blocks are nested more than {MAX_NESTING} deep"
            raise LimitError(directive.span(), message)
        self.stack.append((directive, self.here))
        self.here = directive.children

    def _open(self, directive: Directive) -> None:
        name = directive.words[0]
        block = self.stack[-1][0].words[0] if self.stack else self.block
        known = NESTED.get(block)
        odd = (
            name not in known
            if known is not None
            else (name in NESTED[ROOT] and name not in AMBIGUOUS) or self._is_outside(name)
        )
        if odd and self.surplus:
            self._repair(directive, name)
        directive.inner = []
        self._push(directive)

    def _lacks_brace(self, name: str, number: int) -> bool:
        """Return whether the block *name* begins on line *number*, but its brace is missing."""
        block = self.stack[-1][0].words[0] if self.stack else self.block
        following = next(filter(str.strip, self.source.lines[number:]), "}").strip()
        return name in NESTED.get(block, ()) and following[0] not in "{}"

    def _is_outside(self, name: str) -> bool:
        """Return whether *name* is a keyword of the outer block, but not of this one."""
        block = self.stack[-1][0].words[0] if self.stack else self.block
        outer = self.stack[-2][0].words[0] if len(self.stack) > 1 else self.block
        return name in BLOCKS.get(outer, ()) and name not in BLOCKS.get(block, ())

    def _repair(self, directive: Directive, name: str) -> None:
        """Find the missing or surplus brace before a block that is not allowed here."""
        if self.surplus > 0:
            outer = [opened.words[0] for opened, _ in self.stack]
            for depth in range(len(self.stack) - 1, -1, -1):
                if name not in BLOCKS.get(outer[depth - 1] if depth else self.block, ()):
                    continue
                opened = self.stack[depth][0]
                span = opened.span()
                message = f"'{opened}' opens a block, but does not close it"
                hint = f"Add the missing '}}' before '{directive}' in line {directive.line}."
                self._error(Code.BRACE_MISSING, span, message, hint)
                self.surplus -= len(self.stack) - depth
                self.here.remove(directive)
                self.here = self.stack[depth][1]
                del self.stack[depth:]
                self.here.append(directive)
                return
        elif len(self.here) > 1:
            last = self.here[-2]
            if last.children is None or name not in NESTED.get(last.words[0], ()):
                return
            line = last.closed
            column = max(1, self.source.lines[line - 1].rfind("}") + 1)
            message = f"this '}}' closes '{last}' too early"
            hint = f"Remove one '}}': line {directive.line} ('{directive}') belongs to the block."
            self._error(Code.BRACE_EXTRA, Span(self.source, line, column), message, hint)
            self.surplus += 1
            self.here.remove(directive)
            self.stack.append((last, self.here))
            self.here = last.children
            self.here.append(directive)

    def _close(self, number: int, column: int) -> None:
        if not self.stack:
            span = self._span(number, Token(Kind.CLOSE, "}", column, column + 1))
            hint = ""
            if self.parser.order > 1 and self.source.included_from:
                hint = "Close the block in the file that opens it."
            self._error(Code.BRACE_EXTRA, span, "'}' closes no block", hint)
            return
        opened, self.here = self.stack.pop()
        opened.closed = number

    def _include(self, line: str, found: list[Token], number: int) -> None:
        directive = self._directive(found, number)
        if len(found) < 2:
            keyword = directive.words[0]
            self._error(Code.NO_VALUE, directive.span(), f"{keyword} needs a file name")
            return
        # The rest of the line is the pattern, which may contain spaces and braces.
        text = line if self.made is not None else decomment(line).text
        pattern = text.strip()[len(found[0].text) :].strip()
        block = self.stack[-1][0].words[0] if self.stack else self.block
        self.parser.include(directive, pattern.strip('"'), self.here, block)


def _goes_on(line: str, text: str) -> bool:
    """Return whether a definition continues after *line*; *text* is the line without comment."""
    return text.endswith("\\") or line.rstrip().endswith("\\")


def _braces(text: str) -> int:
    """Return the number of unclosed braces in *text*."""
    return text.count("{") - text.count("}")
