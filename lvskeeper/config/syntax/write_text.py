"""Write directives as keepalived.conf."""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error
from lvskeeper.config.keywords.table import COMMANDS
from lvskeeper.config.syntax.builtin_definitions import MAX_WORDS
from lvskeeper.config.syntax.commands import write_command
from lvskeeper.config.syntax.comments import Remarks, lines_of
from lvskeeper.config.syntax.definitions import MAX_LINE
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.command_line import escape_breaks
from lvskeeper.config.values.value_error import BadValueError

INDENT: Final = "    "

_PLAIN: Final = re.compile(r"(?:[^\s\"{}#!]|\$\{[^{}\"]*\}|\{\{[^{}\"]*\}\})+")
_FIRST: Final = frozenset("@~$")
"""First characters of lines with a special meaning."""
_STANDARD: Final = re.compile(rf"\$\{{?(?:{'|'.join(MAX_WORDS)})\b")
_QUOTING: Final = re.compile(r"""["'\\]""")
_BREAKS: Final = re.compile(r"[\n\r\0]")
_WITH_ESCAPES: Final = frozenset({"send", "expect", "regex"})


@final
class WriteError(Exception):
    """A value that keepalived.conf cannot express."""

    def __init__(self, diagnostic: Diagnostic) -> None:
        super().__init__(str(diagnostic))
        self.diagnostic = diagnostic


def write_text(directives: Sequence[Directive], remarks: Remarks) -> str:
    """Return *directives* as keepalived.conf.

    Raises :class:`WriteError` for a value that this format cannot express.
    """
    writer = _Writer(remarks)
    writer.comments(remarks.head, "")
    if remarks.head:
        writer.lines.append("")
    for number, directive in enumerate(directives):
        if number and (
            directive.children is not None or directives[number - 1].children is not None
        ):
            writer.lines.append("")
        writer.add(directive, "")
    writer.comments(remarks.foot.get(0, ()), "")
    return "\n".join([*writer.lines, ""])


@final
class _Writer:
    def __init__(self, remarks: Remarks) -> None:
        self.remarks = remarks
        self.lines: list[str] = []

    def comments(self, texts: Sequence[str], pad: str) -> None:
        self.lines += [f"{pad}#{_clean(text)}" for text in texts]

    def add(self, directive: Directive, pad: str) -> None:
        self.comments(self.remarks.before.get(id(directive), ()), pad)
        if id(directive) in self.remarks.left_out:
            self.comments([*lines_of(directive, self.remarks)], pad)
            return
        words = [_word(directive, index) for index in range(len(directive.words))]
        line = pad + " ".join(words)
        if len(line) > MAX_LINE:
            raise _refused(directive, 0, f"the line would have more than {MAX_LINE} characters")
        beside = self.remarks.beside.get(id(directive))
        tail = "" if beside is None else f" #{_clean(beside)}"
        if directive.children is None:
            self.lines.append(line + tail)
            return
        self.lines.append(f"{line} {{{tail}")
        for child in directive.children:
            self.add(child, pad + INDENT)
        self.comments(self.remarks.foot.get(id(directive), ()), pad + INDENT)
        self.lines.append(f"{pad}}}")


def _word(directive: Directive, index: int) -> str:
    word = directive.words[index]
    if _STANDARD.search(word):
        raise _refused(
            directive,
            index,
            f"'{word}' would be replaced, because it is the name of a built-in definition",
        )
    if index == 1 and directive.words[0] in COMMANDS and _QUOTING.search(word):
        with suppress(BadValueError):  # an invalid command is written as any other word
            return write_command(word)
    if index == 1 and directive.words[0] in _WITH_ESCAPES:
        word = escape_breaks(word)
    if '"' in word:
        raise _refused(directive, index, "a value cannot contain a double quote")
    if _BREAKS.search(word):
        raise _refused(directive, index, "a value cannot have several lines")
    if _PLAIN.fullmatch(word) and not (index == 0 and word[0] in _FIRST):
        return word
    return f'"{word}"'


def _refused(directive: Directive, index: int, message: str) -> WriteError:
    said = f"cannot be written as keepalived.conf: {message}"
    return WriteError(error(Code.YAML_SHAPE, directive.span(index), said))


def _clean(text: str) -> str:
    """Return a comment without line breaks."""
    return _BREAKS.sub(" ", text)
