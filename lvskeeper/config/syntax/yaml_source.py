"""Read YAML into directives.

The node tree is used without converting values: each value keeps its text, and the keyword decides
how it is read, as in keepalived.conf. So ``no``, ``010`` and ``1:30`` are safe, and each diagnostic
has its place.

A keyword with its value is an entry of a mapping, a block is a mapping, and blocks of one type are
a list under their plural name. See docs/reference/configuration.md.
"""

import re
from typing import Final, final

import yaml

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import LimitError, error
from lvskeeper.config.diagnostics.source import Source, Span
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.keywords.table import BLOCKS, ENTRY_BLOCKS, ROOT, SAME
from lvskeeper.config.syntax.builtin_definitions import number_of
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.syntax.include import INCLUDES
from lvskeeper.config.syntax.tree_parser import TreeParser

type Mark = tuple[int, int, int]

PLURALS: Final = {
    "virtual_servers": "virtual_server",
    "real_servers": "real_server",
    "backup_real_servers": "backup_real_server",
    "urls": "url",
    "local_address_groups": "local_address_group",
    "virtual_server_groups": "virtual_server_group",
    "vrrp_instances": "vrrp_instance",
    "vrrp_sync_groups": "vrrp_sync_group",
    "vrrp_scripts": "vrrp_script",
    "vrrp_checks": "vrrp_check",
    "vrrp_resources": "vrrp_resource",
    "vrrp_track_processes": "vrrp_track_process",
    "track_files": "track_file",
    "vrrp_track_files": "vrrp_track_file",
    "track_groups": "track_group",
    "garp_groups": "garp_group",
    "bfd_instances": "bfd_instance",
}
HEADS: Final[dict[str, tuple[str, ...]]] = {
    "virtual_server": ("address", "port", "fwmark", "group"),
    "real_server": ("address", "port"),
    "backup_real_server": ("address", "port"),
    **{
        name: ("name",)
        for name, keyword in BLOCKS[ROOT].items()
        if keyword.block
        and keyword.min_words == 2
        and keyword.max_words == 2
        and name not in ENTRY_BLOCKS
    },
}
"""Keys of a list item that are on the first line of the block in keepalived.conf."""

CHECKS: Final = "checks"
"""Key of a real server for a list of checks in a certain order, each a mapping with one key."""

MAX_NODES: Final = 5_000_000
"""Maximum number of nodes, because aliases can expand a small file to a huge tree."""

FREE_NODES: Final = 100_000
"""Number of nodes that a file may have in addition to one per character."""

_TAGS: Final = frozenset(
    f"tag:yaml.org,2002:{name}"
    for name in ("str", "int", "float", "bool", "null", "timestamp", "merge", "value", "map", "seq")
)
"""Types that YAML assigns to plain values; they are ignored."""

MAX_NESTING: Final = 100
"""Maximum depth, because the C parser recurses without a limit and would crash."""

_BRACKET: Final = re.compile(r"[\[{\]}]")
_ODD_BLANK: Final = re.compile("[\u00a0\u2000-\u200a\u202f\u205f\u3000]")
_QUOTED_OR_ODD: Final = re.compile(rf"""\"(?:\\.|[^\"\\])*\"|'[^'\n]*'|{_ODD_BLANK.pattern}""")
_ONE_LINE: Final = re.compile(rf"(?:[-?][ \t]+){{{MAX_NESTING}}}")

# The C parser is eight times faster, but some builds of PyYAML lack it.
_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@final
class _ShapeError(Exception):
    """A node with the wrong type, for example a list instead of a mapping."""

    def __init__(self, node: yaml.Node, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.node = node
        self.message = message
        self.hint = hint


_YAML_HINTS: Final = {
    "\t": "Indent with spaces.",
    "`": "Remove the line, which is the fence of a Markdown code block.",
}
"""Hints for characters that YAML does not allow at this place."""
_UNCLOSED: Final = {
    "simple key": "Write a colon and a space after the key: `priority: 100`.",
    "quoted scalar": "Add the closing quote.",
}
"""What begins at the place of an error, and a hint."""


def read_yaml(parser: TreeParser, source: Source, into: list[Directive], block: str) -> None:
    """Append the directives of a YAML file to *into*, the content of *block*."""
    found = parser.tree.diagnostics
    if _too_deep(source.text):
        message = f"values are nested more than {MAX_NESTING} deep"
        found.append(error(Code.YAML_SHAPE, Span(source, 1, 1), message))
        return
    try:
        node = yaml.compose(with_plain_blanks(source.text), Loader=_LOADER)
    except yaml.MarkedYAMLError as failure:
        at = _place(failure, source)
        message = f"invalid YAML: {_reason(failure)}"
        context = failure.context or ""
        hints = [hint for begun, hint in _UNCLOSED.items() if begun in context]
        hint = _YAML_HINTS.get(at.text[:1]) or "".join(hints)
        found.append(error(Code.YAML_SYNTAX, at, message, hint))
        return
    except (yaml.YAMLError, RecursionError) as failure:
        odd = yaml.reader.Reader.NON_PRINTABLE.search(source.text)
        if odd is not None:
            line = source.text.count("\n", 0, odd.start())
            column = odd.start() - source.text.rfind("\n", 0, odd.start())
            message = f"invalid YAML: the control character U+{ord(odd[0]):04X}"
            hint = f"Write it as \\x{ord(odd[0]):02x} in double quotes."
            found.append(error(Code.YAML_SYNTAX, Span(source, line + 1, column), message, hint))
            return
        reason = " ".join(str(failure).split()) or "nested too deep"
        found.append(error(Code.YAML_SYNTAX, Span(source, 1, 1), f"invalid YAML: {reason}"))
        return
    if node is None:
        return
    walk = _Walk(parser, source)
    try:
        walk.mapping(node, block, into)
    except _ShapeError as bad:
        walk.report(bad)
    except RecursionError:
        found.append(error(Code.YAML_SHAPE, Span(source, 1, 1), "values are nested too deeply"))


def with_plain_blanks(text: str) -> str:
    """Return *text* with normal spaces instead of special ones from web pages, except in quotes."""
    if text.isascii() or not _ODD_BLANK.search(text):
        return text
    return _QUOTED_OR_ODD.sub(
        lambda match: " " if _ODD_BLANK.fullmatch(match[0]) else match[0], text
    )


def _reason(failure: yaml.MarkedYAMLError) -> str:
    parts = [part for part in (failure.problem, failure.context) if part]
    return ", ".join(parts)


def _place(failure: yaml.MarkedYAMLError, source: Source) -> Span:
    """Return the place of an error; for an unclosed element, the place where it begins."""
    mark = failure.problem_mark or failure.context_mark
    if (
        mark is not None
        and failure.context_mark is not None
        and ("end of stream" in (failure.problem or "") or "simple key" in (failure.context or ""))
    ):
        mark = failure.context_mark
    return Span(source, mark.line + 1, mark.column + 1) if mark else Span(source, 1, 1)


def _too_deep(text: str) -> bool:
    """Return whether *text* is nested too deeply for the parser; also counts quoted brackets."""
    depth = 0
    for match in _BRACKET.finditer(text):
        depth = depth + 1 if match[0] in "[{" else max(0, depth - 1)
        if depth > MAX_NESTING:
            return True
    return _ONE_LINE.search(text) is not None


@final
class _Walk:
    """Converts nodes to directives."""

    def __init__(self, parser: TreeParser, source: Source) -> None:
        self.parser = parser
        self.source = source
        self.nodes = 0
        self.max_nodes = min(MAX_NODES, FREE_NODES + len(source.text))
        self.inside: set[int] = set()

    def report(self, bad: _ShapeError) -> None:
        """Add the diagnostic for a node of the wrong type."""
        line, column, length = self.mark(bad.node)
        span = Span(self.source, line, column, length)
        self.parser.tree.diagnostics.append(error(Code.YAML_SHAPE, span, bad.message, bad.hint))

    def mark(self, node: yaml.Node) -> Mark:
        """Return the place of a node, limited to its first line."""
        start, end = node.start_mark, node.end_mark
        line = self.line(start.line)
        stop = end.column if end.line == start.line else len(line)
        return (start.line + 1, start.column + 1, max(1, stop - start.column))

    def line(self, number: int) -> str:
        """Return a line, counted from 0; YAML has more types of line breaks than this package."""
        lines = self.source.lines
        return lines[number] if number < len(lines) else ""

    def count(self, node: yaml.Node) -> None:
        """Count another node, check the limit, and reject tags."""
        self.nodes += 1
        if self.nodes > self.max_nodes:
            line, column, length = self.mark(node)
            message = f"aliases expand this file to more than {self.max_nodes} values"
            raise LimitError(Span(self.source, line, column, length), message)
        _no_tag(node)

    def pairs(self, node: yaml.Node) -> list[tuple[yaml.ScalarNode, yaml.Node]]:
        """Return the entries of a mapping; duplicate keys are errors."""
        if not isinstance(node, yaml.MappingNode):
            raise _ShapeError(node, "this must be a mapping: 'keyword: value'")
        seen: set[str] = set()
        found: list[tuple[yaml.ScalarNode, yaml.Node]] = []
        for key, value in node.value:
            self.count(key)
            if not isinstance(key, yaml.ScalarNode):
                self.report(_ShapeError(key, "a keyword must be a plain word"))
                continue
            if key.value == "<<" and not key.style:
                hint = "Write the keywords here, or include them from a file."
                self.report(_ShapeError(key, "merge keys (<<) are not supported", hint))
                continue
            if key.value in seen:
                line, column, length = self.mark(key)
                span = Span(self.source, line, column, length)
                message = f"this mapping has '{key.value}' twice"
                self.parser.tree.diagnostics.append(error(Code.YAML_DUPLICATE, span, message))
                continue
            seen.add(key.value)
            found.append((key, value))
        return found

    def mapping(
        self, node: yaml.Node, block: str, into: list[Directive] | None = None
    ) -> list[Directive]:
        """Return the directives of a block, appended to *into* if given."""
        found: list[Directive] = [] if into is None else into
        if _is_null(node):
            return found
        if id(node) in self.inside:
            raise _ShapeError(node, "this alias contains itself")
        self.inside.add(id(node))
        for key, value in self.pairs(node):
            try:
                self.entry(key, value, block, found)
            except _ShapeError as bad:
                self.report(bad)
        self.inside.discard(id(node))
        return found

    def entry(
        self,
        key: yaml.ScalarNode,
        value: yaml.Node,
        block: str,
        found: list[Directive],
    ) -> None:
        """Append the directives of an entry of a mapping to *found*, with included ones."""
        name = str(PLURALS.get(key.value, key.value))
        if name in INCLUDES:
            self.includes(key, value, block, found)
            return
        if name in ENTRY_BLOCKS and block == ROOT:
            found += self.groups(value, name)
            return
        if key.value in PLURALS and _is_null(value):
            return
        if name == CHECKS and SAME.get(block, block) in {"real_server", "vrrp_check"}:
            self.checks(value, found)
            return
        keyword = BLOCKS.get(block, {}).get(name)
        if keyword is not None and keyword.entries is not None:
            mark = self.mark(key)
            holder = Directive([name], self.source, mark[0], marks=[mark])
            holder.inner = self.entries(value)
            found.append(holder)
            return
        if (keyword is not None and keyword.block) or _has_mapping(value):
            for item in _items(value):
                try:
                    found.append(self.block(key, item, name))
                except _ShapeError as bad:
                    self.report(bad)
            return
        self.plain(key, value, keyword, found)

    def plain(
        self,
        key: yaml.ScalarNode,
        value: yaml.Node,
        keyword: Keyword | None,
        found: list[Directive],
    ) -> None:
        """Append a keyword with its words; a list of lists means a repeated keyword."""
        name = str(key.value)
        several = keyword is not None and keyword.many and _holds_lists(value)
        values = _items(value) if several else [value]
        for item in values:
            words, marks = self.words(item, whole=keyword is not None and keyword.whole)
            directive = Directive([name, *words], self.source, key.start_mark.line + 1)
            directive.marks = [self.mark(key), *marks]
            found.append(directive)

    def includes(
        self, key: yaml.ScalarNode, value: yaml.Node, block: str, found: list[Directive]
    ) -> None:
        """Append the directives of the included files."""
        for item in _items(value):
            words, marks = self.words(item, whole=True)
            if not words or not words[0]:
                raise _ShapeError(key, f"{key.value} needs a file name")
            include = Directive([key.value, *words], self.source, 1)
            include.marks = [self.mark(key), *marks]
            self.parser.include(include, words[0], found, block)

    def checks(self, node: yaml.Node, found: list[Directive]) -> None:
        """Append the checks of a list of mappings, in its order."""
        if not _is_null(node):
            for item in _items(node):
                if not isinstance(item, yaml.MappingNode):
                    raise _ShapeError(item, "this must be a check: '- TCP_CHECK: {}'")
                for directive in self.mapping(item, "real_server"):
                    if directive.children is None:
                        message = f"'{directive.words[0]}' is not a check"
                        raise _ShapeError(item, message, "Move it to the keys of the real server.")
                    found.append(directive)

    def words(self, node: yaml.Node, *, whole: bool) -> tuple[list[str], list[Mark]]:
        """Return the words of a value and their places."""
        if _is_null(node):
            return [], []
        words: list[str] = []
        marks: list[Mark] = []
        _no_tag(node)
        for item in _items(node):
            self.count(item)
            if not isinstance(item, yaml.ScalarNode):
                raise _ShapeError(item, "this must be a single value, not a list or a mapping")
            split = not item.style and not whole and item is node
            text = self.replaced(item)
            pieces = text.split() if split else [text]
            line, column, length = self.mark(item)
            written, at = self.line(line - 1), column - 1
            for piece in pieces:
                if len(pieces) > 1 and (start := written.find(piece, at)) >= 0:
                    marks.append((line, start + 1, len(piece)))
                    at = start + len(piece)
                else:
                    marks.append((line, column, length))
                words.append(piece)
        return words, marks

    def replaced(self, item: yaml.ScalarNode) -> str:
        """Return a value with ``${_NODE}`` and ``${_INSTANCE}`` replaced."""
        text = str(item.value)
        if "${_" not in text:
            return text
        own = self.parser.surroundings.config_id
        text = text.replace("${_INSTANCE}", own)
        if "${_NODE}" not in text:
            return text
        try:
            return text.replace("${_NODE}", number_of(own, self.parser.nodes()))
        except ValueError as bad:
            raise _ShapeError(item, f"'${{_NODE}}': {bad}") from None

    def block(self, key: yaml.ScalarNode, node: yaml.Node, name: str) -> Directive:
        """Return a block; the keys in :data:`HEADS` become the words of its first line."""
        directive = Directive([name], self.source, node.start_mark.line + 1)
        at = self.mark(key)
        heads = HEADS.get(name, ())
        if heads and isinstance(node, yaml.MappingNode):
            at = self.mark(node.value[0][0]) if node.value else at
        directive.marks = [at]
        if heads:
            self.head(directive, node, heads)
        directive.inner = [
            child for child in self.mapping(node, name) if child.words[0] not in heads
        ]
        return directive

    def head(self, directive: Directive, node: yaml.Node, heads: tuple[str, ...]) -> None:
        """Add address and port, fwmark, or group after the keyword."""
        assert directive.marks is not None
        if not isinstance(node, yaml.MappingNode):
            raise _ShapeError(node, f"'{directive.words[0]}' needs a mapping")
        # Errors in the keys themselves are reported when the block is read.
        given = {
            key.value: value
            for key, value in node.value
            if isinstance(key, yaml.ScalarNode) and key.value in heads
        }
        forms = (("fwmark",), ("group",), ("name",), ("address", "port"))
        form = next((form for form in forms if form[0] in given), None)
        if form is None and len(heads) == 1:
            hint = f"Write each {directive.words[0]} as a mapping with a name: '- name: ...'."
            raise _ShapeError(node, f"'{heads[0]}' is missing", hint)
        if form is None:
            raise _ShapeError(node, f"one of {', '.join(heads)} is missing")
        odd = next((name for name in given if name not in form), None)
        if odd is not None:
            raise _ShapeError(given[odd], f"'{odd}' and '{form[0]}' cannot be used together")
        for name in form:
            if name not in given:
                continue
            words, marks = self.words(given[name], whole=True)
            if name in {"fwmark", "group"}:
                words, marks = [name, *words], [directive.marks[0], *marks]
            directive.words = [*directive.words, *words]
            directive.marks += marks

    def groups(self, node: yaml.Node, name: str) -> list[Directive]:
        """Return the groups of a mapping from names to lists of entries."""
        found: list[Directive] = []
        for key, value in self.pairs(node):
            mark = self.mark(key)
            group = Directive([name, key.value], self.source, mark[0])
            group.marks = [mark, mark]
            group.inner = self.entries(value)
            found.append(group)
        return found

    def entries(self, node: yaml.Node) -> list[Directive]:
        """Return the entries of a list, or a single entry."""
        found: list[Directive] = []
        if not _is_null(node):
            for item in _items(node):
                entry = Directive([], self.source, item.start_mark.line + 1)
                entry.words, entry.marks = self.words(item, whole=False)
                if entry.words:
                    found.append(entry)
        return found


def _no_tag(node: yaml.Node) -> None:
    """Reject an explicit tag, because the keyword decides the type."""
    if node.tag not in _TAGS:
        tag = node.tag.removeprefix("tag:yaml.org,2002:")
        hint = "Remove it: the keyword decides how its value is read."
        raise _ShapeError(node, f"the tag '{tag}' is not supported", hint)


def _is_null(node: yaml.Node) -> bool:
    return isinstance(node, yaml.ScalarNode) and not node.style and node.value in {"", "~", "null"}


def _items(node: yaml.Node) -> list[yaml.Node]:
    return node.value if isinstance(node, yaml.SequenceNode) else [node]


def _holds_lists(node: yaml.Node) -> bool:
    """Return whether a value is a list of lists, which means a repeated keyword."""
    items = _items(node)
    return bool(items) and all(isinstance(item, yaml.SequenceNode) for item in items)


def _has_mapping(node: yaml.Node) -> bool:
    return any(isinstance(item, yaml.MappingNode) for item in _items(node))
