"""Decides which side of a failed network a master is on, while its peer sends nothing.

A master with clients has the current connections. If it gives way when the network returns, it must
send them first: VRRP is often quicker than conntrackd, whose restart as a backup would lose them.

A master without clients may be cut off. It skips that transfer, and must not take its entries for
silent connections, because it may win the next election.
"""

from math import inf
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import PEER_TIMEOUT

MIN_SILENCE: Final = 2.0
"""Seconds. The peer sends every second, so the network has failed by then."""
RECENT: Final = 3.0
"""Seconds by which the peer's return may precede the change of role."""


@final
class PeerSilence:
    """Follows the packets of the peer's conntrackd."""

    def __init__(self) -> None:
        self.began = inf
        """A connection's packet after this time proves that this director has clients."""
        self._is_silent = self._has_clients = False
        self._served_alone_at = -inf

    @property
    def may_be_cut_off(self) -> bool:
        """Whether neither the peer nor a client has sent anything."""
        return self._is_silent and not self._has_clients

    def on_poll(self, now: float, *, has_packets: bool) -> None:
        """Note whether packets of the peer have arrived since the last poll."""
        if has_packets or self.began == inf:
            self.began, self._has_clients = now + MIN_SILENCE, False
        elif self._has_clients:  # only now, because a fresh copy looks like a client's packet
            self._served_alone_at = now
        self._is_silent = now > self.began

    def on_client(self, began: float) -> None:
        """Note a packet from after *began*."""
        self._has_clients |= began == self.began

    def owes_transfer(self, left_at: float, now: float) -> bool:
        """Return whether the conntrackd of a director that has given way must go on sending."""
        return self._served_alone_at >= left_at - RECENT and now < left_at + PEER_TIMEOUT

    def take_transfer(self) -> bool:
        """Return whether the peer is back for that transfer, which then counts as done."""
        if not self._is_silent:
            self._served_alone_at = -inf
        return not self._is_silent
