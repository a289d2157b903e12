"""Finds the lines in which the configurations of joined directors differ."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, final

from msgspec import Struct

MAX_LINES: Final = 3
"""Highest number of lines that a text names for each node."""


@final
class Setting(Struct, frozen=True, array_like=True, gc=False):
    """A line or a block that all directors must have. It has no values, which may be secrets."""

    digest: bytes
    """A hash of its words, and of the first lines of the blocks around it."""
    depth: int
    """Number of the blocks around it."""
    keyword: str
    file: int
    """An index of ``SharedSettings.files``."""
    line: int


@final
class SharedSettings(Struct, frozen=True):
    """``/v1/settings``: the settings of a node in the order of its files."""

    files: Sequence[str] = ()
    entries: Sequence[Setting] = ()


def differing_lines(nodes: Mapping[str, SharedSettings]) -> str:
    """Return the first lines of each node that another of the *nodes* lacks."""
    digests = [{entry.digest for entry in settings.entries} for settings in nodes.values()]
    common = set.intersection(*digests) if digests else set()
    parts = []
    for name, settings in nodes.items():
        if own := [*_outside(settings, common)]:
            shown = ", ".join(
                f"{''.join(settings.files[entry.file : entry.file + 1])}:{entry.line} "
                f"({entry.keyword})"
                for entry in own[:MAX_LINES]
            )
            more = f" and {len(own) - MAX_LINES} more" if len(own) > MAX_LINES else ""
            parts.append(f"only on {name}: {shown}{more}")
    return "; ".join(parts)


def _outside(settings: SharedSettings, common: set[bytes]) -> Iterator[Setting]:
    """Yield the entries that are not in *common*; of a whole block, only its first line."""
    block: Setting | None = None
    for entry in settings.entries:
        if block is None or entry.depth <= block.depth:
            block = None if entry.digest in common else entry
            if block is not None:
                yield block
