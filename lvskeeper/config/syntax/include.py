"""Open the files of a configuration, and find the files of an ``include``.

keepalived (lib/parser.c) has six forms of include, which differ in their checks. They work in the
same way here, with one exception: for plain ``include``, a missing file is an error, because a
reload without it would remove services. ``includer`` allows a missing file.
"""

import posixpath
import re
from collections.abc import Iterator, Sequence
from typing import Final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.diagnostics.source import Files, Source, Span
from lvskeeper.config.syntax.glob_braces import expand_braces

INCLUDES: Final = frozenset({"include", "includer", "includem", "includew", "includeb", "includea"})

MAX_DEPTH: Final = 32
"""Maximum depth of nested includes, which also stops loops through links."""

MAX_FILES: Final = 10_000
"""Maximum number of files in a configuration, because loops through links can branch."""

_MAY_MISS: Final = frozenset({"includer", "includeb"})
_WILD: Final = frozenset({"includew", "includea"})
_BRACES: Final = frozenset({"includeb", "includea"})


type Branches = list[tuple[str, Sequence[str]]]
"""The patterns that the braces of a pattern produce, with the files of each."""
_WILDCARD: Final = re.compile(r"[*?[]")


def open_source(
    path: str,
    files: Files,
    order: int,
    include: tuple[str, Span] | None,
    found: list[Diagnostic],
) -> Source | None:
    """Return the file at *path*, or None with a diagnostic added to *found*.

    *include* is the include keyword with its place.
    """
    keyword, included_from = include or ("", None)
    try:
        if included_from is not None:
            files.check_include(path)
        text = files.read_text(path)
    except OSError as failure:
        reason = failure.strerror or str(failure)
        span = included_from or Span(Source(path, ""), 1, 1)
        message = f"cannot read {path}: {reason}"
        if isinstance(failure, FileNotFoundError) and keyword in _MAY_MISS:
            found.append(
                warning(Code.UNREADABLE, span, message, "Use includem to make this an error.")
            )
        elif isinstance(failure, FileNotFoundError) and keyword:
            hint = "Correct the path, or use includer if the file may be missing."
            found.append(error(Code.UNREADABLE, span, message, hint))
        else:
            hint = (
                "Run the command as root. The daemon's user must be able to read the file, too."
                if isinstance(failure, PermissionError)
                else ""
            )
            found.append(error(Code.UNREADABLE, span, message, hint))
        return None
    if "\r" in text and "\n" not in text:
        text = text.replace("\r", "\n")  # line breaks of old Macs
    source = Source(path, text.removeprefix("\ufeff"), order, included_from)
    return source if _is_text(source, found) else None


def _is_text(source: Source, found: list[Diagnostic]) -> bool:
    """Report invalid characters; return whether the rest of the file can be read."""
    text = source.text
    nul, odd = text.find("\0"), text.find("\ufffd")
    # A file with many NULs is UTF-16, which causes all other errors.
    wide = nul >= 0 and text.count("\0") > len(text) // 4
    if odd >= 0 and not wide:
        message = "the file is not UTF-8, so invalid bytes are replaced"
        found.append(warning(Code.NOT_UTF8, _place(source, odd), message))
    if nul >= 0:
        hint = "Save the file as UTF-8; it looks like UTF-16." if wide else ""
        message = "the file contains a NUL character"
        found.append(error(Code.NUL, _place(source, nul), message, hint))
    return nul < 0 or not (wide or source.is_yaml)


def _place(source: Source, at: int) -> Span:
    line = source.text.count("\n", 0, at)
    return Span(source, line + 1, at - source.text.rfind("\n", 0, at))


def checks_for(keyword: str, checks: frozenset[str]) -> frozenset[str]:
    """Return the checks for the pattern of an include; *checks* come from ``include_check``."""
    if keyword == "include":
        return checks
    wild = {"wildcard_match"} if keyword in _WILD else set[str]()
    return frozenset(wild | ({"brace_match"} if keyword in _BRACES else set()))


def resolve_include(
    checks: frozenset[str], pattern: str, span: Span, files: Files, found: list[Diagnostic]
) -> list[str]:
    """Return the paths of an include; missing files are reported to *found*.

    *checks* apply to its pattern.
    """
    base = posixpath.dirname(span.source.path)
    full = posixpath.join(base, pattern)
    wild = any(char in pattern for char in "*?[{")
    try:
        branches = (
            [(alternative, files.glob(alternative)) for alternative in expand_braces(full)]
            if wild
            else []
        )
    except OSError as failure:
        reason = failure.strerror or str(failure)
        found.append(error(Code.UNREADABLE, span, f"cannot search for {full}: {reason}"))
        return []
    paths = sorted({path for _, matched in branches for path in matched}) if wild else [full]
    if wild:
        found += _unmatched(checks, full, branches, span)
    good: list[str] = []
    for path in paths:
        if posixpath.normpath(path) in {posixpath.normpath(used) for used in span.source.chain}:
            found.append(error(Code.INCLUDE_LOOP, span, _loop(path, span.source)))
        elif len(span.source.chain) > MAX_DEPTH:
            message = f"includes are nested more than {MAX_DEPTH} deep"
            found.append(error(Code.INCLUDE_DEPTH, span, message))
        else:
            good.append(path)
    return good


def _unmatched(
    checks: frozenset[str], pattern: str, branches: Branches, span: Span
) -> Iterator[Diagnostic]:
    """Report the patterns without a match; the braces in *pattern* produce *branches*."""
    missing = [branch for branch, matched in branches if not matched]
    none = len(missing) == len(branches)
    if none and ("wildcard_match" in checks or "brace_match" not in checks or len(branches) == 1):
        report = error if "wildcard_match" in checks else warning
        yield report(Code.INCLUDE_MISSING, span, f"no file matches '{pattern}'")
        return
    for path in missing:
        if "brace_match" in checks:
            yield error(Code.INCLUDE_MISSING, span, f"no file matches '{path}'")
        elif not _WILDCARD.search(path):  # one of several patterns may be without a match
            yield warning(Code.INCLUDE_MISSING, span, f"there is no file '{path}'")


def _loop(path: str, source: Source) -> str:
    names = [*reversed(source.chain), path]
    return f"'{path}' includes itself: {' -> '.join(names)}"
