"""Finds the copies on a backup whose connections ended while it received nothing.

Such a copy holds a local port that the master gives to another client, and its entry in IPVS counts
for the server's limit. Each refresh by the master changes the expiry time of all other copies.
"""

from collections.abc import Iterable
from math import inf
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.fullnat.conntrackd import MIN_REFRESH_INTERVAL, transfer_pause
from lvskeeper.core.fullnat.renewal import PRECISION, Sighting
from lvskeeper.core.ipvs.sync_messages import OpenConnection

REFRESH_MARGIN: Final = 1.25
"""Refresh intervals until the next refresh has arrived completely."""


@final
class Finding(Struct, frozen=True):
    """The result of one reading of the copies."""

    stale: list[OpenConnection] = field(default_factory=list)
    needs_pull: bool = False
    """Whether to ask the master for all its connections, after deleting the stale ones."""


@final
class StaleSearch:
    """One search. It is valid only while a master serves and all its messages arrive."""

    def __init__(self) -> None:
        self.due_at = -inf
        self._suspects: dict[OpenConnection, float] | None = None
        self._has_pulled = False

    def on_copies(
        self, copies: Iterable[Sighting], now: float, *, refresh_interval: float, entries: int
    ) -> Finding:
        """Process a reading that ended at *now*; the table has so many *entries* in all."""
        before = self._suspects
        self._suspects = {
            seen.connection: seen.expires_at
            for seen in copies
            if not seen.has_ended
            if before is None
            or abs(seen.expires_at - before.get(seen.connection, inf)) <= PRECISION
        }
        if self._has_pulled or not self._suspects:
            stale, self._suspects, self.due_at = list(self._suspects), {}, inf
            # A copy that needed one of their local ports has got a wrong one.
            return Finding(stale, needs_pull=bool(stale))
        if before is None:
            self.due_at = now + REFRESH_MARGIN * refresh_interval
            return Finding()
        # The master may refresh less often than this director would.
        self._has_pulled = True
        self.due_at = now + max(MIN_REFRESH_INTERVAL, transfer_pause(entries))
        return Finding(needs_pull=True)
