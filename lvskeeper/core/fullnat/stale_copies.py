"""Finds the copies on a backup whose connections ended while it received nothing.

Such a copy holds a local port that the master gives to another client, and its entry in IPVS counts
for the server's limit. Each refresh by the master changes the expiry time of all other copies.
"""

from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.fullnat.conntrackd import MIN_REFRESH_INTERVAL, transfer_pause
from lvskeeper.core.fullnat.renewal import PRECISION, Sighting
from lvskeeper.core.fullnat.sync_readiness import is_transfer
from lvskeeper.core.ipvs.sync_messages import OpenConnection

REFRESH_MARGIN: Final = 1.25
"""Refresh intervals until the next refresh has arrived completely."""
MARK: Final = 86_400
"""Seconds added to a copy's timeout, so that a transfer visibly changes its expiry time."""


@final
class Marks:
    """The expiry times of marked copies, by which a single transfer shows the stale ones."""

    def __init__(self, expiries: Mapping[OpenConnection, float]) -> None:
        """*expiries* has ``-inf`` for the copies of ended connections."""
        self._expiries = expiries
        self._received, self._is_confirmed = 0, False
        self.is_due = False
        """Whether the peer has sent connections, which no backup does, and has finished."""

    def on_poll(self, arrived: int, *, is_confirmed: bool) -> None:
        """Process the number of entries that have *arrived* since the last poll."""
        if self._received:
            # Steady traffic can look like a transfer. But what exceeds the marked copies makes
            # the table grow, and the caller waits for the end of that.
            count = len(self._expiries)
            self.is_due = self._received >= count or not is_transfer(arrived, count)
            self._is_confirmed |= is_confirmed
        self._received += arrived

    def stale(self, copies: Sequence[Sighting], *, may_split: bool) -> list[OpenConnection]:
        """Return the copies that the transfer has not replaced.

        With *may_split*, only a new copy proves that the peer serves an address.
        """
        marked = self._expiries
        served = {
            seen.connection.virtual.address for seen in copies if seen.connection not in marked
        }
        stale = [
            seen.connection
            for seen in copies
            if _is_unchanged(seen, marked)
            if not may_split or seen.connection.virtual.address in served
        ]
        # Over a link that works in one direction, new connections arrive, but no transfer does.
        fresh = sum(not (seen.has_ended or _is_unchanged(seen, marked)) for seen in copies)
        return stale if self._is_confirmed or 2 * fresh >= len(stale) else []

    def vanished(self, copies: Iterable[Sighting]) -> list[OpenConnection]:
        """Return the open connections whose copies are gone, as by a repeated message."""
        present = {seen.connection for seen in copies}
        return [
            connection
            for connection, until in self._expiries.items()
            if until > -inf and connection not in present
        ]


def _is_unchanged(seen: Sighting, before: Mapping[OpenConnection, float]) -> bool:
    return abs(seen.expires_at - before.get(seen.connection, inf)) <= PRECISION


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
        self._others: dict[OpenConnection, float] = {}
        """The open copies that are no suspects. They show whether the master has got the pull."""

    def on_copies(
        self,
        copies: Sequence[Sighting],
        now: float,
        *,
        refresh_interval: float,
        entries: int,
        is_confirmed: bool,
    ) -> Finding:
        """Process a reading that ended at *now*; the table has so many *entries* in all."""
        before = self._suspects
        self._suspects = {
            seen.connection: seen.expires_at
            for seen in copies
            if not seen.has_ended
            if before is None or _is_unchanged(seen, before)
        }
        if self._has_pulled and not self._was_answered(copies, is_confirmed=is_confirmed):
            self._suspects = {}
        if self._has_pulled or not self._suspects:
            stale, self._suspects, self.due_at = list(self._suspects), {}, inf
            self._others = {}
            # A copy that needed one of their local ports has got a wrong one.
            return Finding(stale, needs_pull=bool(stale))
        if before is None:
            self.due_at = now + REFRESH_MARGIN * refresh_interval
            return Finding()
        # The master may refresh less often than this director would.
        self._has_pulled = True
        self._others = {
            seen.connection: seen.expires_at
            for seen in copies
            if not seen.has_ended and seen.connection not in self._suspects
        }
        self.due_at = now + max(MIN_REFRESH_INTERVAL, transfer_pause(entries))
        return Finding(needs_pull=True)

    def _was_answered(self, copies: Iterable[Sighting], *, is_confirmed: bool) -> bool:
        others = [seen for seen in copies if seen.connection in self._others and not seen.has_ended]
        return (
            not any(_is_unchanged(seen, self._others) for seen in others)
            if others
            else is_confirmed
        )
