"""Source files of a configuration, and places in them."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol, final

from msgspec import Struct
from msgspec.structs import force_setattr


class Files(Protocol):
    """Access to files. The config package itself does not read any."""

    def read_text(self, path: str) -> str:
        """Return the text of *path*, with invalid bytes as U+FFFD.

        Raises ``OSError`` if it cannot be read.
        """
        ...

    def glob(self, pattern: str) -> Sequence[str]:
        """Return the sorted paths that match *pattern*, which may contain ``{a,b}``.

        Raises ``OSError`` if a folder cannot be read.
        """
        ...

    def exposed(self, path: str) -> bool:
        """Return whether other users than the owner can read or write *path*.

        Raises ``OSError`` if its mode cannot be read.
        """
        ...

    def protection(self, path: str) -> str:
        """Return a hint that hides *path* from other users, but not from the service."""
        ...

    def weakness(self, path: str) -> tuple[str, str]:
        """Return how a non-root user can change *path*, and a hint; raise ``OSError``."""
        ...

    def script_text(self, path: str) -> str:
        """Return the text of the script *path*; empty if it is no short text on this machine."""
        ...

    def check_include(self, path: str) -> None:
        """Raise ``OSError`` if *path* is missing, not a regular file, or executable."""
        ...


def _lowest(low: int, high: int) -> int:
    return min(low, high)


@final
class Surroundings(Struct, frozen=True):
    """Values that a configuration can use and that are in no file."""

    config_id: str = ""
    """Value for ``@id`` lines and ``${_INSTANCE}``."""
    folder: str = "/"
    """Base folder of relative paths."""
    variables: Mapping[str, str] = {}
    """Environment variables, for ``${_ENV NAME}``."""
    random: Callable[[int, int], int] = _lowest
    """Returns a number between two bounds, for ``${_RANDOM}``."""
    as_keepalived: bool = False
    """Whether the daemon runs under the name keepalived."""
    script_user: Callable[[], str] = str
    """Returns the user of scripts for a file that names none; empty for the daemon's own."""


NOWHERE: Final = Surroundings()


@final
class Expansion(Struct, frozen=True):
    """A line after its definitions were replaced."""

    text: str
    names: tuple[tuple[str, Span | None], ...]
    """Each ``$NAME`` with the place of its definition; None for built-in ones."""


@final
class Source(Struct, frozen=True, eq=False):
    """A file that was read; compared by identity, because a file may be included twice."""

    path: str
    text: str
    order: int = 0
    """Position in the order of reading, to sort diagnostics."""
    included_from: Span | None = None
    expansion: Expansion | None = None
    """The line in question after its definitions were replaced."""
    lines: list[str] = []

    def __post_init__(self) -> None:
        if not self.lines:
            force_setattr(self, "lines", self.text.split("\n"))

    def through(self, expansion: Expansion) -> Source:
        """Return this file with *expansion* for one of its lines."""
        return Source(self.path, self.text, self.order, self.included_from, expansion, self.lines)

    @property
    def is_yaml(self) -> bool:
        """Whether the file is YAML, according to its name."""
        return self.path.lower().endswith((".yaml", ".yml"))

    @property
    def chain(self) -> tuple[str, ...]:
        """Paths from this file up to the top-level file."""
        paths: list[str] = []
        source: Source | None = self
        while source is not None:
            paths.append(source.path)
            source = source.included_from.source if source.included_from else None
        return tuple(paths)


@final
class Span(Struct, frozen=True):
    """A part of one line; *line* and *column* start at 1."""

    source: Source
    line: int
    column: int
    length: int = 1

    def __str__(self) -> str:
        return f"{self.source.path}:{self.line}:{self.column}"

    @property
    def text(self) -> str:
        """The characters that the span covers."""
        if self.line > len(self.source.lines):
            return ""
        start = self.column - 1
        return self.source.lines[self.line - 1][start : start + self.length]

    @property
    def sort_key(self) -> tuple[int, int, int]:
        """Key to sort by the order of reading."""
        return (self.source.order, self.line, self.column)
