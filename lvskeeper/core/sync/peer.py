"""Whether the peer's conntrackd is there, and whether the peer is master too.

If a link fails and keeps its carrier, both directors are master. When it returns, the stronger
director has all connections without a change of its role. VRRP does not show the beginning, and
one lost advert hides the end. But a backup sends no entries, and a master does with each refresh.
"""

from math import inf
from typing import Final, final

PEER_TIMEOUT: Final = 5.0
"""Seconds. The peer sends something every second; after this silence it counts as gone."""
QUIET_DELAY: Final = 2.0
"""Seconds of silence after which the network may have failed."""
SETTLING_TIME: Final = 15.0
"""Seconds after a take-over in which the former master may still send."""
MISSED_REFRESHES: Final = 1.5


@final
class Peer:
    """What the polls of conntrackd have shown."""

    def __init__(self) -> None:
        self.is_present: bool | None = None
        self.has_packets = self.has_clients = self.is_quiet = False
        """In the last poll: it sent anything, it sent a client's entry, or it was overdue."""
        self.has_sent_beacon = False
        """Whether a beacon has come since its return; a master that withholds has none."""
        self.sent_at = self.stopped_at = self.may_have_served_at = -inf
        """As a second master: when it sent entries, stopped that, and may have used local ports."""
        self._packet_at = self._leaves_at = inf
        self._started_at = self._found_at = -inf
        self._was_gone = False

    def is_master(self, now: float) -> bool:
        """Return whether it serves too, although this director is master of all instances."""
        return now < self._leaves_at < inf

    def awaits_transfer(self, now: float) -> bool:
        """Return whether its transfer may be yet to begin; an idle master first checks its peer."""
        return not self.has_sent_beacon and now < self._found_at + PEER_TIMEOUT

    def on_start(self, now: float, *, after_gap: bool) -> None:
        """Note a start of this director's conntrackd."""
        self._started_at = now
        if after_gap:
            self.is_present, self.has_sent_beacon, self._found_at = None, False, -inf

    def on_packets(self, now: float, *, has_packets: bool, has_clients: bool = False) -> bool:
        """Note a poll; return whether :attr:`is_present` has changed."""
        before, self.has_packets, self.has_clients = self.is_present, has_packets, has_clients
        self._packet_at = now if has_packets else min(self._packet_at, now)
        self.is_quiet = now > self._packet_at + QUIET_DELAY
        if has_packets and not before:
            self.is_present, self._found_at = True, now
        elif now - max(self._packet_at, self._started_at) >= PEER_TIMEOUT:
            self.is_present = self.has_sent_beacon = False
        return self.is_present is not before

    def on_entries(self, count: int, alone_since: float, refresh: float, now: float) -> None:
        """Note the entries of a poll; a master sends all of them once in *refresh* seconds."""
        was_gone, self._was_gone = self._was_gone, self.is_present is False
        if now < alone_since + SETTLING_TIME:
            self._leaves_at = inf
        elif count > 0:
            self.sent_at = self.may_have_served_at = now
            self._leaves_at = now + MISSED_REFRESHES * refresh
        elif now >= self._leaves_at:
            self.stopped_at = self.may_have_served_at = now
            self._leaves_at = inf
        elif was_gone != self._was_gone:
            self.may_have_served_at = now
