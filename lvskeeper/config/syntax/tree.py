"""Parse files into directives, before keywords are interpreted.

Parsing dominates the loading time of large files. A directive therefore stores only two integers,
and computes the column of a word when its place is needed.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import LimitError, error, warning
from lvskeeper.config.diagnostics.source import NOWHERE, Files, Source, Span, Surroundings
from lvskeeper.config.keywords.table import ROOT
from lvskeeper.config.syntax.definitions import Expander
from lvskeeper.config.syntax.directive import Directive, Tree
from lvskeeper.config.syntax.include import MAX_FILES, checks_for, open_source, resolve_include
from lvskeeper.config.syntax.text_source import read_text
from lvskeeper.config.values.include_check import checks_of
from lvskeeper.config.values.value_error import BadValueError
lazy from lvskeeper.config.syntax.hidden_braces import unhide
lazy from lvskeeper.config.syntax.yaml_source import read_yaml

MAX_TOTAL: Final = 64 * 1024 * 1024
"""Maximum number of characters in all files: twice as many as 100,000 real servers need."""

MAX_LINES: Final = 1_500_000
"""Maximum number of lines in all files."""


@final
class Parser:
    """Reads a file and its includes into one tree."""

    def __init__(self, files: Files, surroundings: Surroundings, instead: dict[str, str]) -> None:
        """Create the parser; *instead* has replacement texts for some files, by their paths."""
        self.files = files
        self.instead = instead
        self.tree = Tree(surroundings=surroundings)
        self.surroundings = surroundings
        self.expander = Expander(surroundings, self.tree.diagnostics, self.nodes)
        self.order = 0
        self.size = 0
        self.lines = 0
        self.full = False
        self.seen = 0
        self.globals: list[Directive] = []
        """The ``global_defs`` blocks among the first *seen* top-level directives."""
        self.clusters: list[Directive] = []
        """The ``cluster`` blocks among them."""

    def read(
        self,
        path: str,
        include: tuple[str, Span] | None,
        into: list[Directive],
        block: str,
    ) -> None:
        """Append the directives of the file *path* to *into*, the content of *block*.

        *include* is the include keyword with its place. Raises :class:`LimitError` if the files are
        too large.
        """
        source = open_source(path, self.files, self.order, include, self.tree.diagnostics)
        self.order += 1
        if source is None:
            return
        if path in self.instead:
            source = Source(path, self.instead[path], source.order, source.included_from)
        self.tree.sources.append(source)
        self._measure(source)
        if source.is_yaml:
            read_yaml(self, source, into, block)
        else:
            read_text(self, source, into, block)

    def _measure(self, source: Source) -> None:
        self.size += len(source.text)
        self.lines += len(source.lines)
        if self.size > MAX_TOTAL:
            message = f"the configuration has more than {MAX_TOTAL} characters"
            raise LimitError(Span(source, 1, 1), message)
        if self.lines > MAX_LINES:
            raise LimitError(
                Span(source, 1, 1), f"the configuration has more than {MAX_LINES} lines"
            )

    def include(
        self, directive: Directive, pattern: str, into: list[Directive], block: str
    ) -> None:
        """Append the files of an include directive."""
        span = directive.span(1)
        keyword = directive.words[0]
        found, checks = self.tree.diagnostics, checks_for(keyword, self.include_checks())
        for path in resolve_include(checks, pattern, span, self.files, found):
            if self.order < MAX_FILES:
                self.read(path, (keyword, span), into, block)
            elif not self.full:
                self.full = True
                message = f"the configuration has more than {MAX_FILES} files"
                found.append(error(Code.INCLUDE_DEPTH, span, message))

    def include_checks(self) -> frozenset[str]:
        """Return the checks for plain includes, according to the ``include_check`` lines so far."""
        self._find_blocks()
        checks: frozenset[str] = frozenset()
        for block in self.globals:
            for line in block.children or ():
                if line.words[0] == "include_check":
                    with suppress(BadValueError):  # reported when the keyword is read
                        checks = checks_of(line.words, checks)
        return checks

    def nodes(self) -> dict[str, str]:
        """Return the number of each node in the ``cluster`` blocks so far, by its name."""
        self._find_blocks()
        return {
            line.words[1]: line.words[2]
            for block in self.clusters
            for line in block.children or ()
            if line.words[0] == "node" and len(line.words) > 2
        }

    def _find_blocks(self) -> None:
        root = self.tree.directives
        for directive in root[self.seen :]:
            if directive.words[0] == "global_defs":
                self.globals.append(directive)
            elif directive.words[0] == "cluster":
                self.clusters.append(directive)
        self.seen = len(root)

    def finish(self) -> None:
        """Store the nodes in the tree, and report if this machine is none of them."""
        nodes, own = self.nodes(), self.surroundings.config_id
        self.tree.nodes, self.tree.ids = tuple(nodes), tuple(self.expander.ids)
        for name, span in self.expander.ids.items():
            if nodes and name not in nodes and name.partition(".")[0].lower() != own.lower():
                message, hint = f"@{name} matches no node", f"The nodes are {', '.join(nodes)}."
                self.tree.diagnostics.append(warning(Code.LANGUAGE, span, message, hint))
        if nodes and own and own not in nodes:
            message = f"this machine is '{own}', and no node has this name"
            hint = (
                "Add a node line, or choose a node with --config-id. `lvskeeper check --elsewhere` "
                "checks the file on any machine."
            )
            at = self.clusters[0].span()
            self.tree.diagnostics.append(error(Code.CLUSTER, at, message, hint))


def _files_of(path: str, files: Files, surroundings: Surroundings) -> Sequence[str]:
    """Return *path*; under the name keepalived it may be a pattern, as in an include."""
    if surroundings.as_keepalived and not set(path).isdisjoint("*?[{"):
        with suppress(OSError):  # reported when the path is read
            return files.glob(path)[:MAX_FILES] or [path]
    return [path]


def parse_file(path: str, files: Files, surroundings: Surroundings = NOWHERE) -> Tree:
    """Read *path* and its includes into a tree."""

    def read(instead: dict[str, str]) -> Tree:
        parser = Parser(files, surroundings, instead)
        try:
            for file in _files_of(path, files, surroundings):
                parser.read(file, None, parser.tree.directives, ROOT)
            parser.finish()
        except LimitError as limit:
            parser.tree.diagnostics.append(limit.diagnostic)
        # Break the reference cycle, which would keep the tree alive until a garbage collection.
        del parser.expander
        return parser.tree

    tree = read({})
    if tree.has_wrong_braces:
        return unhide(tree, read)
    return tree
