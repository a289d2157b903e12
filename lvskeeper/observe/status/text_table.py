"""Format tables, ages and lists for a terminal."""

from collections.abc import Iterable, Sequence
from typing import Final, final

from msgspec import Struct

from lvskeeper.observe.views.director import STALE_TIMEOUT

GAP: Final = "  "
"""Space between two columns."""


@final
class StateText(str):
    """A cell with a state and remarks, such as ``DOWN, drained``. The state decides its color."""

    __slots__ = ("state",)
    state: str

    @classmethod
    def of(cls, state: str, *remarks: str) -> StateText:
        """Return the text of *state* and of the *remarks* that are not empty."""
        text = cls(", ".join(filter(None, (state, *remarks))))
        text.state = state
        return text


def render_table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return *rows* under *head* as aligned columns, one line per row.

    Empty cells are shown as a dash, so that ``awk`` finds the same columns in each line.
    """
    lines = [list(head), *([cell or "-" for cell in row] for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(head))]
    return "".join(
        GAP.join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        + "\n"
        for line in lines
    )


def format_summary(masters: int, instances: int, up: int, servers: int) -> str:
    """Return one line about a daemon: ``MASTER 1/2, real servers 3/4``."""
    parts = [
        instances and f"MASTER {masters}/{instances}",
        servers and f"real servers {up}/{servers}",
    ]
    return ", ".join(part for part in parts if part) or "nothing to serve"


def format_age(seconds: float | None) -> str:
    """Return a duration in its two largest units: ``0.4 s``, ``3 min 5 s``, ``2 d 4 h``.

    Returns an empty string for None.
    """
    if seconds is None:
        return ""
    if seconds < 9.95:
        return f"{max(0.0, seconds):.1f} s"
    whole = round(seconds)
    for unit, size, lower, part in (("d", 86400, "h", 3600), ("h", 3600, "min", 60)):
        if whole >= size:
            return f"{whole // size} {unit} {whole % size // part} {lower}"
    return f"{whole // 60} min {whole % 60} s" if whole >= 60 else f"{whole} s"


def count(number: int, thing: str) -> str:
    """Return ``1 server``, ``3 servers``."""
    return f"1 {thing}" if number == 1 else f"{number} {thing}s"


def in_words(names: Sequence[str], *, shown: int = 3) -> str:
    """Return the first *names*, and the number of the others; a single other one is named."""
    if shown > 1 and len(names) == shown + 1:
        shown += 1
    more = len(names) - shown
    text = ", ".join(names[:shown])
    return f"{text} and {more} more" if more > 0 else text


type Rows = Sequence[Sequence[str]]


@final
class Section(Struct, frozen=True):
    """A table with its title, and the text to show if it has no rows."""

    title: str
    head: tuple[str, ...]
    rows: Rows
    age: float | None
    """Age of its values in seconds; None if they are unknown."""
    empty: str = "none"

    def __str__(self) -> str:
        if self.age is None:
            return f"{self.title}: unknown\n"
        stale = ", STALE" if self.age > STALE_TIMEOUT else ""
        title = f"{self.title} (as of {format_age(self.age)} ago{stale})"
        if not self.rows:
            return f"{title}: {self.empty}\n"
        return f"{title}\n{render_table(self.head, self.rows)}"
