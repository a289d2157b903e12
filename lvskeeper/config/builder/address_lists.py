"""Read the groups and files that ``allow``, ``deny`` and ``no_track`` name."""

import re
from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

from lvskeeper.access.spec import Network, Networks
from lvskeeper.config.builder.blocks import BlockReader
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import error
from lvskeeper.config.diagnostics.source import Source, Span
from lvskeeper.config.keywords.access import GROUPS
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.access import (
    DPVS_NAMES,
    group_entry,
    list_name,
    names_file,
    to_networks,
)
from lvskeeper.config.values.value_error import BadValueError

MAX_ENTRIES: Final = 1_000_000
"""Of one file."""
MAX_ERRORS: Final = 10
"""Reported for one file."""

_COMMENT: Final = re.compile(r"[#;!][^\r\n]*")
_NUMERIC: Final = re.compile(r"\d+\.|[0-9A-Fa-f]*:")
_WORD: Final = re.compile(r"[^\s,\ufeff]+")


Groups: TypeAlias = dict[tuple[str, str], list[Directive]]
"""The blocks by their keyword and name; blocks with the same name add up."""


def read_lists(reader: BlockReader, blocks: Sequence[Directive]) -> dict[str, Networks]:
    """Return the lists that the virtual servers name; *blocks* are the groups of the file."""
    groups: Groups = {}
    for block in blocks:
        groups.setdefault((block.words[0], block.words[1]), []).append(block)
    lists: dict[str, Networks] = {}
    used: dict[tuple[str, str], list[Network]] = {}
    for line in (line for one in reader.origin.virtual_servers for line in one.children or ()):
        keyword = DPVS_NAMES.get(line.words[0], line.words[0])
        if keyword not in GROUPS or line in reader.wrong or list_name(line.words) in lists:
            continue
        name, before = list_name(line.words), len(reader.diagnostics)
        if names_file(line.words):
            lists[name] = _file(reader, line, line.words[2])
        else:
            lists[name] = Networks.of(_named(reader, line, GROUPS[keyword], groups, used))
        if keyword == "allow" and not lists[name] and len(reader.diagnostics) == before:
            hint = "Add the clients to serve. If the list had some before, it may be truncated."
            message = f"`{name}` would refuse every client, because the list is empty"
            reader.error(Code.ADDRESS_LIST, line, 1, message, hint, logged=_of_dpvs(line))
    for (kind, name), unused in groups.items():
        if (kind, name) not in used:
            message = f"'{kind}' {name} is ignored, because no virtual server uses it"
            hint = f"Write `{kind.partition('_')[0]} {name}` in a virtual server, or remove it."
            reader.warn(Code.NOTED, unused[0], 0, message, hint)
            reader.idle = True  # its errors are only warnings
            _group(reader, unused)
            reader.idle = False
    return lists


def _of_dpvs(line: Directive) -> bool:
    """Return whether DPVS has the line; it ignores one with an unknown or empty group."""
    return line.words[0] in DPVS_NAMES


def _named(
    reader: BlockReader, line: Directive, kind: str, groups: Groups,
    used: dict[tuple[str, str], list[Network]],
) -> Iterator[Network]:  # fmt: skip
    """Yield the networks of the groups and networks on *line*."""
    for index, word in enumerate(line.words[1 : 2 if _of_dpvs(line) else None], 1):
        if (kind, word) in groups:
            if (kind, word) not in used:
                used[kind, word] = _group(reader, groups[kind, word])
            yield from used[kind, word]
        elif _NUMERIC.match(word) and not _of_dpvs(line):
            try:
                yield from to_networks(word, index)
            except BadValueError as bad:
                reader.error(Code.BAD_VALUE, line, index, bad.message, bad.hint, logged=False)
        else:
            known = ", ".join(sorted(name for of, name in groups if of == kind)[:8])
            hint = f"Use one of these: {known}." if known else f"Define `{kind} {word} {{ }}`."
            if word.startswith("/"):
                hint = f"Write `file {word}` for a file."
            message = f"the {kind} '{word}' is not defined"
            reader.error(Code.ADDRESS_LIST, line, index, message, hint, logged=_of_dpvs(line))


def _group(reader: BlockReader, blocks: Sequence[Directive]) -> list[Network]:
    found: list[Network] = []
    for entry in (entry for block in blocks for entry in block.children or ()):
        if entry.children is not None:
            message = f"an entry of '{blocks[0].words[0]}' does not accept a block"
            reader.error(Code.BLOCK, entry, 0, message)
            continue
        try:
            found += group_entry(entry.words)
        except BadValueError as bad:
            reader.error(Code.BAD_VALUE, entry, bad.index, bad.message, bad.hint)
    return found


def _file(reader: BlockReader, line: Directive, path: str) -> Networks:
    try:
        text = reader.files.read_text(path)
    except OSError as problem:
        message = f"cannot read {path}: {problem.strerror}"
        hint = "Correct the path. The daemon's user must be able to read the file."
        reader.error(Code.ADDRESS_LIST, line, 2, message, hint, logged=False)
        return Networks()
    words = _WORD.findall(_COMMENT.sub("", text))
    if len(words) > MAX_ENTRIES:
        message = f"{path} has {len(words):,} entries, but {MAX_ENTRIES:,} is the maximum"
        reader.error(Code.ADDRESS_LIST, line, 2, message, "Join networks.", logged=False)
        return Networks()
    try:
        return Networks.of(network for word in words for network in to_networks(word))
    except BadValueError:
        _report(reader, Source(path, text, line.source.order, line.span(2)))
        return Networks()


def _report(reader: BlockReader, source: Source) -> None:
    """Report the first invalid entries of a file at their places."""
    left = MAX_ERRORS
    for number, text in enumerate(source.lines, 1):
        for word in _WORD.finditer(_COMMENT.sub(lambda found: " " * len(found[0]), text)):
            try:
                to_networks(word[0])
            except BadValueError as bad:
                at = Span(source, number, word.start() + 1, len(word[0]))
                reader.diagnostics.append(
                    error(Code.ADDRESS_LIST, at, bad.message, bad.hint, logged=False)
                )
                if not (left := left - 1):
                    return
