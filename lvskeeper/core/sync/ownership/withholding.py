"""Decides whether a master of all instances may be cut off from the clients.

A director whose links fail in silence is master beside its peer. Its entries become outdated, and
would replace the peer's connections. So a take-over, a silent peer and entries from the peer each
begin a wait for a client's packet.

A master without clients withholds its entries, and asks for the peer's. Only a master has any to
send, so the wait ends when the peer is there and sends none. Only the entries of clients count: a
peer that has booted while it was cut off sends its own flows, and needs all connections.

A master with clients has the current connections. If it gives way when the network returns, it must
send them first: VRRP is often quicker than conntrackd, whose restart as a backup would lose them.
"""

from dataclasses import dataclass
from math import inf
from typing import Final, final

from lvskeeper.core.sync.peer import PEER_TIMEOUT, Peer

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
class _Wait:
    began: float
    withholds_at: float
    triggered_at: float
    """When the peer last was silent or sent entries."""
    has_clients: bool = False
    first_entry_at: float = inf
    requested_at: float = inf

    def is_request_due(self, now: float) -> bool:
        if now < self.began + ANSWER_TIMEOUT:  # an answer would disturb a master that has clients
            return False
        pause = min(self.triggered_at - self.first_entry_at, MAX_REQUEST_INTERVAL)
        return self.requested_at == inf and now > self.triggered_at + pause


@final
class Withholding:
    """Follows the role, the packets of the peer's conntrackd, and the clients."""

    def __init__(self, peer: Peer) -> None:
        self._peer: Final = peer
        self.is_active = False
        """Whether conntrackd must not send the entries that the kernel already has."""
        self._wait: _Wait | None = None
        self.watches = self._was_quiet = False
        self._served_alone_at = -inf

    @property
    def awaits_client(self) -> bool:
        """Whether it waits for a client. Its connections may look silent and be in use."""
        return self._wait is not None and not self._wait.has_clients

    @property
    def is_lasting(self) -> bool:
        """Whether to log it: the peer has sent entries for longer than after a move."""
        wait = self._wait if self.is_active else None
        return wait is not None and wait.triggered_at - wait.first_entry_at > PEER_TIMEOUT

    def follow_role(self, now: float, *, watches: bool, sends: bool) -> None:
        """Note whether it *watches* as master of all instances, and whether conntrackd *sends*."""
        if watches != self.watches:
            self.watches, self.is_active = watches, watches and not sends
            self._wait = _Wait(now, now, now) if self.is_active else None

    def on_poll(self, now: float, *, has_client: bool) -> bool:
        """Follow the peer, and a client's packet; return whether to ask the peer for entries."""
        if has_client and self._wait is not None:
            self._wait.has_clients, self.is_active = True, False
        has_packets, was_quiet = self._peer.has_packets, self._was_quiet
        self._was_quiet = self._peer.is_quiet
        if self._peer.is_quiet and not (was_quiet or self.awaits_client):
            self._wait = None  # its clients came before this failure
        if self.watches and (self._peer.is_quiet or self._peer.has_clients):
            self._trigger_wait(now)
        wait = self._wait
        if wait is None:
            return False
        if wait.has_clients:
            if now >= wait.triggered_at + PEER_TIMEOUT:
                self._wait = None
            return False
        if has_packets and now >= wait.requested_at + ANSWER_TIMEOUT:
            self._wait, self.is_active = None, False
            return False
        self.is_active = now >= wait.withholds_at
        if asks := has_packets and wait.is_request_due(now):
            wait.requested_at = now
        return asks

    def _trigger_wait(self, now: float) -> None:
        # A peer that sends has clients, and may use this director's local ports already.
        timeout = CLIENT_TIMEOUT if self._peer.is_quiet else ANSWER_TIMEOUT
        wait = self._wait = self._wait or _Wait(now, now + timeout, now)
        wait.triggered_at, wait.requested_at = now, inf
        wait.first_entry_at = inf if self._peer.is_quiet else min(wait.first_entry_at, now)
        if self._peer.is_quiet and wait.has_clients:
            self._served_alone_at = now
        elif wait.has_clients and now > wait.first_entry_at + PEER_TIMEOUT:
            # A second master draws some packets, until the first announces its addresses again.
            self._wait = _Wait(now, now + CLIENT_TIMEOUT, now, first_entry_at=now)

    def owes_transfer(self, left_at: float, now: float) -> bool:
        """Return whether the conntrackd of a director that has given way must go on sending."""
        return self._served_alone_at >= left_at - RECENT and now < left_at + PEER_TIMEOUT

    def take_transfer(self) -> bool:
        """Return whether the peer is back for that transfer, which then counts as done."""
        if not self._peer.is_quiet:
            self._served_alone_at = -inf
        return not self._peer.is_quiet
