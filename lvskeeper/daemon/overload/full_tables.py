"""Finds out which tables of the kernel are full, from a few cheap readings."""

from math import inf
from typing import Final, final

from lvskeeper.kernel.conntrack.table_size import is_nearly_full
from lvskeeper.kernel.network.neighbour_table import overflows

CONNTRACK, NEIGHBOURS = "conntrack", "neighbours"
OVERLOAD_END_DELAY: Final = 30.0
"""Seconds for which a table still counts as full, because an overload comes in waves."""


@final
class FullTables:
    """The tables of the network namespace in which it is polled."""

    def __init__(self) -> None:
        self._overflows: dict[int, int] = {}
        self._full_at = dict.fromkeys((CONNTRACK, NEIGHBOURS), -inf)

    def poll(self, now: float) -> list[str]:
        """Return the tables that are full, or have been lately."""
        found = overflows()
        if any(number > self._overflows.get(size, number) for size, number in found.items()):
            self._full_at[NEIGHBOURS] = now
        self._overflows |= found
        if is_nearly_full():
            self._full_at[CONNTRACK] = now
        return [
            name for name, full_at in self._full_at.items() if now - full_at < OVERLOAD_END_DELAY
        ]
