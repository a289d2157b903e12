"""Read the groups and files that ``allow``, ``deny`` and ``no_track`` name."""

import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from lvskeeper.config.builder.blocks import BlockReader
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.diagnostics.source import Source, Span
from lvskeeper.config.keywords.access import GROUPS
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.access import (
    DPVS_NAMES,
    group_entry,
    list_name,
    names_file,
    to_networks,
    with_masks,
)
from lvskeeper.config.values.list_file import (
    MAX_ENTRIES,
    TooManyEntriesError,
    doubtful_entries,
    invalid_entries,
    other_format,
    parse_list,
)
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.core.access.spec import ListFile, Network, Networks

MAX_ERRORS: Final = 10
"""Maximum number of errors that are reported for one file."""

_JOIN: Final = "Join networks. A range counts as all the networks that it consists of."
_NUMERIC: Final = re.compile(r"\d+\.|[0-9A-Fa-f]*:")


type Groups = dict[tuple[str, str], list[Directive]]
"""The blocks by their keyword and name; blocks with the same name add up."""


def read_lists(
    reader: BlockReader, blocks: Sequence[Directive], *, starting: bool
) -> tuple[dict[str, Networks], tuple[str, ...], dict[str, ListFile]]:
    """Return the lists that the virtual servers name; *blocks* are the groups of the file.

    When the daemon is *starting*, a list whose file has errors is empty. The second result has the
    names of these lists, and the third the files of all lists.
    """
    unread: list[str] = []
    files: dict[str, ListFile] = {}
    doubts: list[Diagnostic] = []
    groups: Groups = {}
    for block in blocks:
        groups.setdefault((block.words[0], block.words[1]), []).append(block)
    lists: dict[str, Networks] = {}
    used: dict[tuple[str, str], list[Network]] = {}
    for line in (
        line for directive in reader.origin.virtual_servers for line in directive.children or ()
    ):
        keyword = DPVS_NAMES.get(line.words[0], line.words[0])
        if keyword not in GROUPS or line in reader.wrong or list_name(line.words) in lists:
            continue
        name, before = list_name(line.words), len(reader.diagnostics)
        if names_file(line.words):
            reader.idle = starting  # at the start, errors in the file are only warnings
            lists[name], warnings = _file(reader, line, line.words[2])
            files[name] = ListFile(line.words[2], is_allow=keyword == "allow")
            doubts += warnings
        else:
            lists[name] = Networks.of(_named(reader, line, GROUPS[keyword], groups, used))
        if keyword == "allow" and not lists[name] and len(reader.diagnostics) == before:
            hint = "Add the clients to serve. If the list had some before, it may be truncated."
            message = f"`{name}` would refuse every client, because the list is empty"
            reader.error(Code.ADDRESS_LIST, line, 1, message, hint, logged=_of_dpvs(line))
        unread += [name] if reader.idle and len(reader.diagnostics) > before else []
        reader.idle = False
    for (kind, name), unused in groups.items():
        if (kind, name) not in used:
            message = f"'{kind}' {name} is ignored, because no virtual server uses it"
            hint = f"Write `{kind.partition('_')[0]} {name}` in a virtual server, or remove it."
            reader.warn(Code.NOTED, unused[0], 0, message, hint)
            reader.idle = True  # errors in an unused group are only warnings
            _group(reader, unused)
            reader.idle = False
    reader.diagnostics += doubts
    return lists, tuple(unread), files


def _of_dpvs(line: Directive) -> bool:
    """Return whether *line* has a keyword of DPVS, which ignores an unknown or empty group."""
    return line.words[0] in DPVS_NAMES


def _named(
    reader: BlockReader, line: Directive, kind: str, groups: Groups,
    used: dict[tuple[str, str], list[Network]],
) -> Iterator[Network]:  # fmt: skip
    """Yield the networks of the groups and networks on *line*."""
    for index, word in islice(with_masks(line.words), 1, 2 if _of_dpvs(line) else None):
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
        if len(found) > MAX_ENTRIES:
            message = f"{blocks[0].words[1]} {TooManyEntriesError()}"
            reader.error(Code.ADDRESS_LIST, blocks[0], 1, message, _JOIN, logged=False)
            return []
    return found


def _file(reader: BlockReader, line: Directive, path: str) -> tuple[Networks, list[Diagnostic]]:
    """Return the list, and the warnings that do not keep it from being used."""
    try:
        text = reader.files.read_text(path)
    except OSError as problem:
        message = f"cannot read {path}: {problem.strerror}"
        hint = "Correct the path. The daemon's user must be able to read the file."
        reader.error(Code.ADDRESS_LIST, line, 2, message, hint, logged=False)
        return Networks(), []
    source = Source(path, text, line.source.order, line.span(2))
    try:
        found = parse_list(text)
    except TooManyEntriesError as many:
        reader.error(Code.ADDRESS_LIST, line, 2, f"{path} {many}", _JOIN, logged=False)
    except BadValueError:
        if other := other_format(text):
            message = f"{path} is {other[0]}, not a list of addresses"
            hint = other[1].replace("FILE", shlex.quote(path))
            reader.error(Code.ADDRESS_LIST, line, 2, message, hint, logged=False)
        else:
            reader.diagnostics += islice(_invalid(source, fatal=not reader.idle), MAX_ERRORS)
    else:
        return found, [*islice(_warnings(source, text), MAX_ERRORS)]
    return Networks(), []


def _warnings(source: Source, text: str) -> Iterator[Diagnostic]:
    for start, end, message, hint in doubtful_entries(text):
        column = start - text.rfind("\n", 0, start)
        at = Span(source, text.count("\n", 0, start) + 1, column, end - start)
        yield warning(Code.LIST_ENTRY, at, message, hint)


def _invalid(source: Source, *, fatal: bool) -> Iterator[Diagnostic]:
    """Yield the invalid entries of a file at their places."""
    for number, text in enumerate(source.lines, 1):
        for word, bad in invalid_entries(text):
            at = Span(source, number, word.start() + 1, len(word[0]))
            found = Code.ADDRESS_LIST, at, bad.message, bad.hint
            yield error(*found, logged=False) if fatal else warning(*found)
