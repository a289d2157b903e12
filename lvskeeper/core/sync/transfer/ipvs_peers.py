"""Decides from heartbeats whether this director and its peer have each other's connections."""

from collections.abc import Iterable
from math import inf
from typing import final

from lvskeeper.core.ipvs.sync_messages import MAX_PEERS, Beat
from lvskeeper.core.sync.peer import PEER_TIMEOUT


@final
class SyncPeers:
    """The peers of the director *node*, which has begun to listen at *now*."""

    def __init__(self, node: int, now: float) -> None:
        self._node = node
        self._beats: dict[int, tuple[Beat, float]] = {}
        self._filled: set[int] = set()
        """The peers that have got all connections."""
        self._changed = now
        self.in_step_at = -inf
        """When a beat last showed that both directors have each other's connections."""
        self._gets_all: bool | None = None
        """Whether the transfer that is under way has all connections; ``None`` without one."""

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
        self.in_step_at = max((self.in_step_at, *self._beats_in_step()))

    def beat(self, *, ready: bool, complete_since: float = inf) -> Beat:
        """Return the beat of a director that has dropped no connection since *complete_since*."""
        peers = {node: node in self._filled for node in self._beats}
        return Beat(self._node, ready, peers, self.is_before_failure(complete_since))

    def is_before_failure(self, moment: float) -> bool:
        """Return whether the link has worked well after *moment*; a one-way failure shows late."""
        return moment < self.in_step_at - 2 * PEER_TIMEOUT

    def are_complete(self, nodes: Iterable[int]) -> bool:
        """Return whether *nodes* serve, and still have the connections that they have sent."""
        return all(self._beats[node][0].is_complete for node in nodes)

    def follow_transfer(self, *, serves: bool) -> bool:
        """Return whether a master has just finished sending this backup all its connections."""
        if all(beat.peers.get(self._node) for beat, _ in self._beats.values()):
            gets_all, self._gets_all = self._gets_all, None
            return bool(gets_all and self._beats) and not serves
        if serves or len(self._beats) > 1 or not self.are_complete(self._beats):
            self._gets_all = False
        elif self._gets_all is None:
            self._gets_all = True
        return False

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
        if self._beats_in_step():
            return True
        return None if self._reached() or now - self._changed < PEER_TIMEOUT else False

    def _beats_in_step(self) -> list[float]:
        last = (self._beats[node] for node in self._filled & self._reached())
        return [seen_at for beat, seen_at in last if beat.peers[self._node]]

    def _reached(self) -> set[int]:
        return {
            node
            for node, (beat, _) in self._beats.items()
            if beat.ready and self._node in beat.peers
        }
