"""When all entries go to the peer again, and when the peer is asked for all of its own."""

from math import inf
from typing import Final, final

MIN_REFRESH_INTERVAL: Final = 15.0
ENTRY_COST: Final = 25e-6
"""Seconds. Measured CPU time of a refresh per entry, on both sides together."""
REFRESH_SHARE: Final = 0.05
"""The largest share of one core that refreshes may use."""


def refresh_pause(entries: int, shortest: float) -> float:
    """Return the seconds between two refreshes of the peer's timeouts.

    *shortest* is the shortest timeout, in seconds, that packets of an established flow renew here
    but not in the peer's kernel. With many *entries* refreshes come less often, so that they use no
    more than :data:`REFRESH_SHARE` of a core.
    """
    return max(shortest / 3, MIN_REFRESH_INTERVAL, transfer_pause(entries))


def transfer_pause(entries: int) -> float:
    """Return the least seconds between two transfers of all *entries*."""
    return entries * ENTRY_COST / REFRESH_SHARE


@final
class Resends:
    """Collects the reasons, so that one transfer serves all of them."""

    def __init__(self) -> None:
        self.must_pull = False
        self.has_lost_copies = False
        """Whether the IPVS entry of an earlier connection from the same port has deleted a copy."""
        self._next_refresh = self._next_pull = -inf

    def take_refresh(self, entries: int, shortest: float, now: float) -> bool:
        """Return true once in each :func:`refresh_pause`."""
        if now >= (due := self._next_refresh):
            self._next_refresh = now + refresh_pause(entries, shortest)
        return -inf < due <= now

    def plan_pull(self, entries: int, now: float) -> None:
        """Plan a pull for lost copies, unless the last such pull is too recent."""
        if self.has_lost_copies and now >= self._next_pull:
            self.has_lost_copies, self.must_pull = False, True
            self._next_pull = now + transfer_pause(entries)

    def take_pull(self) -> bool:
        """Return true once after any reason for a pull."""
        must_pull, self.must_pull = self.must_pull, False
        return must_pull
