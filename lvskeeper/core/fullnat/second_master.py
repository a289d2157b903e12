"""Infers from conntrackd's counters that the peer is master too.

If a link fails and keeps its carrier, both directors are master. When it returns, the stronger
director has all connections without a change of its role. VRRP reports neither the beginning
nor the end, but a backup sends no entries, and a master sends them at least with each refresh.
"""

from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple, final

SETTLING_TIME: Final = 15.0
"""Seconds after a take-over in which the former master may still send."""
MISSED_REFRESHES: Final = 1.5


@final
class Signs(NamedTuple):
    """What a poll shows about the peer."""

    has_sent: bool = False
    """Its copies may have replaced this director's entries, whose packets then bypass IPVS."""
    may_have_served: bool = False
    """The servers may refuse local ports that only the peer knows."""
    has_left: bool = False
    """It has stopped sending, so its connections are this director's."""
    is_master: bool = False
    """It still sends, so it may get the packets of connections that look silent here."""


@final
class SecondMasterWatch:
    """Watches while this director is master of all instances."""

    def __init__(self, refresh_interval: Callable[[], float]) -> None:
        self._refresh_interval = refresh_interval
        self._settled_at = self._leaves_at = inf
        self._received, self._was_silent = 0, False

    def follow_role(self, now: float, *, is_alone: bool) -> None:
        """Note the state of VRRP."""
        self._settled_at = min(self._settled_at, now + SETTLING_TIME) if is_alone else inf

    def on_poll(self, received: int, now: float, *, is_silent: bool) -> Signs:
        """Process the total of *received* entries, and whether the peer sends nothing at all."""
        has_sent, has_changed = received > self._received, is_silent != self._was_silent
        self._received, self._was_silent = received, is_silent
        if now < self._settled_at:
            self._leaves_at = inf
            return Signs()
        if has_sent:
            self._leaves_at = now + MISSED_REFRESHES * self._refresh_interval()
        if has_left := now >= self._leaves_at:
            self._leaves_at = inf
        may_have_served = has_sent or has_changed or has_left
        return Signs(has_sent, may_have_served, has_left, self._leaves_at < inf)
