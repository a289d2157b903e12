"""What the readers of text and YAML need of the parser that calls them."""

from collections.abc import Mapping
from typing import Protocol

from lvskeeper.config.diagnostics.source import Surroundings
from lvskeeper.config.syntax.definitions import Expander
from lvskeeper.config.syntax.directive import Directive, Tree


class TreeParser(Protocol):
    """Collects the directives of all files."""

    tree: Tree
    surroundings: Surroundings
    expander: Expander
    order: int
    """The number of files so far."""

    def nodes(self) -> Mapping[str, str]:
        """Return the number of each node in the ``cluster`` blocks so far."""

    def include(
        self, directive: Directive, pattern: str, into: list[Directive], block: str
    ) -> None:
        """Append the files of an include directive."""
