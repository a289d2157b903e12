"""Diagnostics: errors, warnings and notes about a configuration, with their place and a hint."""

import unicodedata
from enum import Enum
from typing import Final, final

from msgspec import Struct

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.source import Span

MAX_SHOWN: Final = 200
"""Highest number of characters of a line that are shown."""

MAX_MESSAGE: Final = 600
"""Highest number of characters of a message; some contain text from the file."""

BEFORE: Final = 60
"""Characters shown before the caret if only a part of the line is shown."""


@final
class Severity(Enum):
    """An error rejects the configuration, a warning names a likely mistake, and a note informs."""

    ERROR = "error"
    WARNING = "warning"
    NOTE = "note"


@final
class Diagnostic(Struct, frozen=True):
    """An error, a warning or a note."""

    severity: Severity
    code: Code
    span: Span
    message: str
    hint: str = ""
    logged: bool | None = None
    """Whether keepalived logs this error and continues; None: its code decides."""
    ignored: bool = False
    """Whether keepalived ignores the line, entry or block at the place of the error."""
    blocks_switch: bool = False
    """Whether a check, a tracker or a notification may work with keepalived, but not here."""
    harms: bool = False
    """Whether the file makes it certain that clients or a fail-over suffer, so it is a problem."""
    relaxed: bool = False
    """Whether it would be an error without ``--compat``."""
    reason: str = ""
    """For a warning about a script: what the machine has against it, without the consequence."""

    def __str__(self) -> str:
        return f"{self.span}: {self.severity.value}: {self.message} [{self.code.number}]"


def error(
    code: Code, span: Span, message: str, hint: str = "", *, logged: bool | None = None,
    ignored: bool = False, blocks_switch: bool = False,
) -> Diagnostic:  # fmt: skip
    """Return a diagnostic that rejects the configuration."""
    text = _short(message, MAX_MESSAGE)
    logged = True if ignored else logged
    hint = hint or code.hint
    return Diagnostic(Severity.ERROR, code, span, text, hint, logged, ignored, blocks_switch)


def warning(
    code: Code, span: Span, message: str, hint: str = "", *, blocks_switch: bool = False,
    harms: bool = False, reason: str = "",
) -> Diagnostic:  # fmt: skip
    """Return a diagnostic that does not reject the configuration."""
    text = _short(message, MAX_MESSAGE)
    hint = hint or code.hint
    return Diagnostic(
        Severity.WARNING,
        code,
        span,
        text,
        hint,
        blocks_switch=blocks_switch,
        harms=harms,
        reason=reason,
    )


def note(code: Code, span: Span, message: str, hint: str = "") -> Diagnostic:
    """Return a diagnostic about a line that works as its author means it."""
    return Diagnostic(Severity.NOTE, code, span, _short(message, MAX_MESSAGE), hint or code.hint)


@final
class LimitError(Exception):
    """The configuration exceeds a limit, so reading stops with *diagnostic*."""

    def __init__(self, span: Span, message: str) -> None:
        super().__init__(message)
        self.diagnostic = error(Code.LIMIT, span, f"{message}; the rest of the file is not read")


def render_text(diagnostic: Diagnostic) -> str:
    """Return the diagnostic for a terminal: place, line, caret line and hint."""
    span = diagnostic.span
    parts = [str(diagnostic)]
    lines = span.source.lines
    text = lines[span.line - 1].rstrip() if 0 < span.line <= len(lines) else ""
    if text:
        number = str(span.line)
        shown, before, under = _window(text, span)
        # Keep tabs, so that the caret is under its word with every tab width.
        pad = "".join("\t" if char == "\t" else " " * _width(char) for char in before)
        carets = "^" * max(1, sum(map(_width, under)))
        parts += [f"  {number} | {shown}", f"  {' ' * len(number)} | {pad}{carets}"]
    if (expansion := span.source.expansion) is not None:
        parts.append(f"  read as: {_short(expansion.text)}")
        parts += [f"  {name} is set at {at}" for name, at in expansion.names if at is not None]
    included = span.source.included_from
    while included is not None:
        parts.append(f"  included from {included}")
        included = included.source.included_from
    if diagnostic.hint:
        parts.append(f"  hint: {diagnostic.hint}")
    return "\n".join(map(printable, parts))


def _window(text: str, span: Span) -> tuple[str, str, str]:
    """Return the shown part of a line, the part before the carets, and the part above them."""
    start = span.column - 1
    under = text[start : start + span.length]
    if len(text) <= MAX_SHOWN:
        return text, text[:start], under
    first = max(0, min(start - BEFORE, len(text) - MAX_SHOWN))
    last = first + MAX_SHOWN
    head, tail = "..." if first else "", "..." if last < len(text) else ""
    return f"{head}{text[first:last]}{tail}", head + text[first:start], under[: last - start]


def _width(char: str) -> int:
    """Return the width of a character in terminal columns."""
    if char.isascii():
        return 1
    if not char.isprintable():
        return 1  # shown as U+FFFD
    if unicodedata.combining(char):
        return 0
    return 2 if unicodedata.east_asian_width(char) in "WF" else 1


def printable(text: str) -> str:
    """Return *text* with control characters replaced, so that a terminal cannot interpret them."""
    return "".join(char if char.isprintable() or char == "\t" else "\ufffd" for char in text)


def render_github(diagnostic: Diagnostic) -> str:
    """Return the diagnostic as a workflow command, so that GitHub shows it at its line.

    https://docs.github.com/actions/reference/workflow-commands-for-github-actions
    """
    span = diagnostic.span
    parts = [f"{diagnostic.message} [{diagnostic.code.number}]"]
    if (expansion := span.source.expansion) is not None:
        parts.append(f"read as: {_short(expansion.text)}")
    if diagnostic.hint:
        parts.append(f"hint: {diagnostic.hint}")
    message = "%0A".join(printable(part).replace("%", "%25") for part in parts)
    path = printable(span.source.path).replace("%", "%25").replace(":", "%3A").replace(",", "%2C")
    position = f"line={span.line},col={span.column},endColumn={span.column + span.length - 1}"
    level = "notice" if diagnostic.severity is Severity.NOTE else diagnostic.severity.value
    return f"::{level} file={path},{position}::{message}"


def as_json(diagnostic: Diagnostic) -> dict[str, object]:
    """Return the diagnostic as a dictionary for JSON."""
    span = diagnostic.span
    chain: list[str] = []
    included = span.source.included_from
    while included is not None:
        chain.append(str(included))
        included = included.source.included_from
    return {
        "severity": diagnostic.severity.value,
        "code": diagnostic.code.number,
        "path": span.source.path,
        "line": span.line,
        "column": span.column,
        "length": span.length,
        "message": diagnostic.message,
        "hint": diagnostic.hint,
        "included_from": chain,
        **_expansion(span),
    }


def _expansion(span: Span) -> dict[str, object]:
    expansion = span.source.expansion
    if expansion is None:
        return {}
    names = {name: str(at) if at else "" for name, at in expansion.names}
    return {"read_as": _short(expansion.text), "definitions": names}


def _short(text: str, limit: int = MAX_SHOWN) -> str:
    return text if len(text) <= limit else f"{text[:limit]}..."
