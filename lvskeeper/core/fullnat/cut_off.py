"""Decides whether a master of all instances may be cut off from the clients.

A director whose links fail in silence is master beside its peer. Its entries become outdated, and
would replace the peer's connections. So a take-over, a silent peer and entries from the peer each
raise a doubt, and a client's packet settles it.

A master without clients withholds its entries, and asks for the peer's. Only a master has any to
send, so the doubt ends when the peer is there and sends none. Only the entries of clients count: a
peer that has booted while it was cut off sends its own flows, and needs all connections.

A master with clients has the current connections. If it gives way when the network returns, it must
send them first: VRRP is often quicker than conntrackd, whose restart as a backup would lose them.
"""

from dataclasses import dataclass
from math import inf
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import PEER_TIMEOUT

MIN_SILENCE: Final = 2.0
"""Seconds. The peer sends every second, so the network has failed by then."""
CLIENT_TIMEOUT: Final = 3.0
"""Seconds to wait for a client after the peer's loss, or for another beside a second master."""
ANSWER_TIMEOUT: Final = 0.9
"""Seconds in which a master begins to answer; a little less than the time between two polls."""
MAX_REQUEST_INTERVAL: Final = 60.0
"""Seconds. The pause between two requests doubles up to this, because an answer costs a refresh."""
RECENT: Final = 3.0
"""Seconds by which the peer's return may precede the change of role."""


@final
@dataclass(slots=True)
class _Doubt:
    began: float
    withholds_at: float
    renewed_at: float
    """When the peer last was silent or sent entries."""
    has_clients: bool = False
    first_entry_at: float = inf
    requested_at: float = inf

    def is_request_due(self, now: float) -> bool:
        if now < self.began + ANSWER_TIMEOUT:  # an answer would disturb a master that has clients
            return False
        pause = min(self.renewed_at - self.first_entry_at, MAX_REQUEST_INTERVAL)
        return self.requested_at == inf and now > self.renewed_at + pause


@final
class CutOffWatch:
    """Follows the role, the packets of the peer's conntrackd, and the clients."""

    def __init__(self) -> None:
        self.withholds = False
        """Whether conntrackd must not send the entries that the kernel already has."""
        self._doubt: _Doubt | None = None
        self._is_alone = self._is_silent = False
        self._packet_at, self._served_alone_at = inf, -inf

    @property
    def may_be_cut_off(self) -> bool:
        """Whether it waits for a client. Its connections may look silent and be in use."""
        return self._doubt is not None and not self._doubt.has_clients

    @property
    def has_second_master(self) -> bool:
        """Whether it withholds, and the peer has sent entries for longer than after a move."""
        doubt = self._doubt if self.withholds else None
        return doubt is not None and doubt.renewed_at - doubt.first_entry_at > PEER_TIMEOUT

    def follow_role(self, now: float, *, is_alone: bool, sends: bool) -> None:
        """Note whether it is master of all instances, and whether its conntrackd *sends* yet."""
        if is_alone != self._is_alone:
            self._is_alone, self.withholds = is_alone, is_alone and not sends
            self._doubt = _Doubt(now, now, now) if self.withholds else None

    def on_client(self) -> None:
        """Note a client's packet that came while it :attr:`may_be_cut_off`."""
        if self._doubt is not None:
            self._doubt.has_clients, self.withholds = True, False

    def on_poll(self, now: float, *, has_packets: bool, has_entries: bool) -> bool:
        """Note what the peer has sent since the last poll; return whether to ask for entries."""
        self._packet_at = now if has_packets else min(self._packet_at, now)
        was_silent, self._is_silent = self._is_silent, now > self._packet_at + MIN_SILENCE
        if self._is_silent and not (was_silent or self.may_be_cut_off):
            self._doubt = None  # its clients came before this failure
        if self._is_alone and (self._is_silent or has_entries):
            self._renew_doubt(now)
        doubt = self._doubt
        if doubt is None:
            return False
        if doubt.has_clients:
            if now >= doubt.renewed_at + PEER_TIMEOUT:
                self._doubt = None
            return False
        if has_packets and now >= doubt.requested_at + ANSWER_TIMEOUT:
            self._doubt, self.withholds = None, False
            return False
        self.withholds = now >= doubt.withholds_at
        if asks := has_packets and doubt.is_request_due(now):
            doubt.requested_at = now
        return asks

    def _renew_doubt(self, now: float) -> None:
        # A peer that sends has clients, and may use this director's local ports already.
        timeout = CLIENT_TIMEOUT if self._is_silent else ANSWER_TIMEOUT
        doubt = self._doubt = self._doubt or _Doubt(now, now + timeout, now)
        doubt.renewed_at, doubt.requested_at = now, inf
        doubt.first_entry_at = inf if self._is_silent else min(doubt.first_entry_at, now)
        if self._is_silent and doubt.has_clients:
            self._served_alone_at = now
        elif doubt.has_clients and now > doubt.first_entry_at + PEER_TIMEOUT:
            # A second master draws some packets, until the first announces its addresses again.
            self._doubt = _Doubt(now, now + CLIENT_TIMEOUT, now, first_entry_at=now)

    def owes_transfer(self, left_at: float, now: float) -> bool:
        """Return whether the conntrackd of a director that has given way must go on sending."""
        return self._served_alone_at >= left_at - RECENT and now < left_at + PEER_TIMEOUT

    def take_transfer(self) -> bool:
        """Return whether the peer is back for that transfer, which then counts as done."""
        if not self._is_silent:
            self._served_alone_at = -inf
        return not self._is_silent
