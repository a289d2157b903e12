"""Find braces that a comment hides by mistake: ``virtual_ipaddress # the second address {``."""

import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple, final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import error
from lvskeeper.config.diagnostics.source import Source, Span
from lvskeeper.config.syntax.comments import Comment, comments_of
from lvskeeper.config.syntax.directive import Tree

MAX_TRIED: Final = 8
"""Highest number of such braces in a file that are tried."""
_BRACE: Final = re.compile(r"[{}]")


@final
class HiddenBrace(NamedTuple):
    """A brace in a comment that has no counterpart there."""

    span: Span
    text: str
    """The text of the file with the brace, or with the line, in place of the comment."""
    alone: bool
    """Whether the comment is alone on its line."""


def unhide(tree: Tree, read: Callable[[dict[str, str]], Tree]) -> Tree:
    """Return *tree*, or if a comment hides a brace, a repaired tree with an error that says so.

    *read* parses the files again, with replacement texts for some of them.
    """
    sources = (source for source in tree.sources if not source.is_yaml)
    found = (brace for source in sources for brace in hidden_braces(source))
    for span, text, alone in islice(found, MAX_TRIED):
        again = read({span.source.path: text})
        if not again.has_wrong_braces:
            message = f"this '{span.text}' is part of a comment, so it has no effect"
            hint = f"Write the '{span.text}' before the comment."
            if alone:
                hint = "Remove the '#' or '!' before it, or comment out the whole block."
            again.diagnostics.append(error(Code.BRACE_MISSING, span, message, hint))
            return again
    return tree


def hidden_braces(source: Source) -> Iterator[HiddenBrace]:
    """Yield the braces of a file that its comments may hide by mistake.

    Consecutive full-line comments are examined together, because they may hold a whole block.
    """
    run: list[Comment] = []
    for comment in comments_of(source):
        if not comment.alone:
            yield from _unpaired(source, [comment])
            continue
        if run and run[-1].line + 1 != comment.line:
            yield from _unpaired(source, run)
            run = []
        run.append(comment)
    yield from _unpaired(source, run)


def _unpaired(source: Source, comments: list[Comment]) -> Iterator[HiddenBrace]:
    """Yield the last opening and the first closing brace without a counterpart."""
    opened: list[HiddenBrace] = []
    for comment in comments:
        line = source.lines[comment.line - 1]
        start = len(line.rstrip()) - len(comment.text)
        for match in _BRACE.finditer(comment.text):
            if match[0] == "}" and opened:
                opened.pop()
                continue
            column = start + match.start()
            kept = comment.text if comment.alone else " " * match.start() + match[0]
            code = f"{line[: start - 1]} {kept}"
            lines = [*source.lines]
            lines[comment.line - 1] = code
            at = Span(source, comment.line, column + 1)
            found = HiddenBrace(at, "\n".join(lines), comment.alone)
            if match[0] == "}":
                yield found
            else:
                opened.append(found)
    yield from opened
