"""Decides from heartbeats whether this director and its peer have each other's connections."""

from collections.abc import Collection, Iterable
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.sync_messages import MAX_PEERS, Beat

PEER_TIMEOUT: Final = 5.0
"""Seconds after which a peer without a beat is gone."""
FAILURE_DELAY: Final = 1.25
"""Seconds after its last beat by which a link has failed; a little more than between two beats."""


@final
class Gap(NamedTuple):
    """A time in which this director and a running peer were cut off from each other.

    A peer that has forwarded may have seen the end of connections that are still open here.
    """

    began: float
    has_forwarded: bool
    peer_has_forwarded: bool

    def needs_sending(self, used_at: float, *, is_held: bool, split_since: float) -> bool:
        """Return whether the peer gets an entry whose last packet or message came at *used_at*.

        *is_held* says whether this director has its VIP. Since *split_since*, it has been master of
        the same part of the instances.
        """
        if split_since < self.began - PEER_TIMEOUT:  # a failure in one direction shows that late
            return is_held
        if not self.peer_has_forwarded:
            return True
        return self.has_forwarded and (is_held or used_at > self.began + FAILURE_DELAY)


@final
class SyncPeers:
    """The peers of the director *node*, which has begun to listen at *now*."""

    def __init__(self, node: int, now: float) -> None:
        self._node = node
        self._beats: dict[int, tuple[Beat, float]] = {}
        self._filled: set[int] = set()
        """The peers that have got all connections."""
        self._in_step_at: dict[int, float] = {}
        """The last beat in step, of the latest peers; a restarted peer has a new id."""
        self._changed, self._forwarded_at = now, -inf

    def on_forwarded(self, now: float) -> None:
        """Note that IPVS has had a packet since the last beat of this director."""
        self._forwarded_at = now

    def on_beats(self, beats: Iterable[Beat], now: float) -> None:
        """Process the *beats* since the last call."""
        for beat in beats:
            if beat.node not in self._beats:
                if len(self._beats) >= MAX_PEERS:
                    continue
                self._changed = now
            self._beats[beat.node] = beat, now
        self._beats = {
            node: last for node, last in self._beats.items() if now - last[1] < PEER_TIMEOUT
        }
        self._filled &= self._reached()
        for node in self._in_step():
            self._in_step_at[node] = self._beats[node][1]
        while len(self._in_step_at) > MAX_PEERS:
            del self._in_step_at[min(self._in_step_at, key=self._in_step_at.__getitem__)]

    def beat(self, *, ready: bool) -> Beat:
        """Return this director's beat."""
        peers = {node: node in self._filled for node in self._beats}
        since = min((self._in_step_at.get(node, inf) for node in peers), default=inf)
        return Beat(self._node, ready, peers, has_forwarded=self._forwarded_at >= since)

    def gap_of(self, nodes: Collection[int]) -> Gap | None:
        """Return how the :meth:`unfilled` *nodes* were cut off; ``None`` if any is new."""
        began = min(self._in_step_at.get(node, -inf) for node in nodes)
        if began == -inf:
            return None
        # A packet from just before the failure is noted one beat later.
        has_forwarded = self._forwarded_at > began + 2 * FAILURE_DELAY
        return Gap(began, has_forwarded, any(self._beats[node][0].has_forwarded for node in nodes))

    def unfilled(self) -> set[int]:
        """Return the peers that need all connections: IPVS syncs a connection only on a packet."""
        return self._reached() - self._filled

    def on_filled(self, nodes: Iterable[int], now: float) -> None:
        """Note that *nodes* have got all connections."""
        self._filled.update(nodes)
        self._changed = now

    def are_in_step(self, now: float) -> bool | None:
        """Return whether a peer and this director have each other's connections.

        Returns ``None`` while the exchange is still starting or in progress.
        """
        if self._in_step():
            return True
        return None if self._reached() or now - self._changed < PEER_TIMEOUT else False

    def _in_step(self) -> set[int]:
        filled = self._filled & self._reached()
        return {node for node in filled if self._beats[node][0].peers[self._node]}

    def _reached(self) -> set[int]:
        return {
            node
            for node, (beat, _) in self._beats.items()
            if beat.ready and self._node in beat.peers
        }
