"""Tests whether anything answers this director on one link.

Only an answer proves both directions. While a peer echoes the heartbeats on the link, that is the
answer. Otherwise the link's neighbours are probed, by ARP or neighbour discovery.
"""

from collections.abc import Iterable
from itertools import chain, islice
from math import inf
from typing import Final, final

from lvskeeper.core.vrrp.links.spec import MAX_INTERVAL
from lvskeeper.units import Address

MAX_NEIGHBOURS: Final = 8
"""Neighbours of a link that are remembered, and as many that the peers have named."""
QUICK_PROBES: Final = 8
"""Probes without a pause: at the beginning of a test, and after one without an answer."""
LONE_PROBE_INTERVAL: Final = 2.0
"""Seconds between two probes without a peer, when no decision depends on them."""
YOUNG_TIMEOUT: Final = 35.0
"""Seconds that a new link may delay a take-over. Spanning tree keeps a port closed for 30."""


@final
class Link:
    """What is known of a link since it came up."""

    def __init__(self, name: str, now: float, *, up: bool) -> None:
        self.name: Final = name
        self.up: Final = up
        self.since: Final = now
        self.neighbours: tuple[Address, ...] = ()
        """The neighbours that this director knows, the most useful first."""
        self.named: tuple[Address, ...] = ()
        """The neighbours that a peer has named."""
        self.echoed = -inf
        """When the last heartbeat was sent that a peer has echoed on this link."""
        self.answered = -inf
        """When the last heartbeat or probe was sent that got an answer."""
        self.opened = -inf
        """When the first answer came, if the link had failed before."""
        self.has_adverts = False
        self.failed = not up
        self.unanswered_since = now
        """When the first of the probes was sent that have no answer."""
        self._probes = self._unanswered = 0
        self._probed = -inf
        self._responder: tuple[Address, ...] = ()

    def on_neighbours(self, found: Iterable[Address]) -> None:
        """Learn neighbours. Earlier ones stay, because the kernel forgets them on a silent link."""
        known = dict.fromkeys(chain(self._responder, found, self.neighbours))
        self.neighbours = tuple(islice(known, MAX_NEIGHBOURS))

    def on_echo(self, sent: float, now: float) -> None:
        """Note that a peer has echoed the heartbeat of the time *sent*."""
        if sent > max(self.echoed, self.since):
            self.echoed, self._probes = sent, 0
            self._on_proof(sent, now)

    def on_answer(self, neighbour: Address, now: float) -> None:
        """Note that *neighbour* has answered; that counts only while a probe waits for it."""
        if self._unanswered:
            self._responder = (neighbour,)
            self._on_proof(self._probed, now)

    def _on_proof(self, at: float, now: float) -> None:
        if self.failed and self.answered == -inf:
            self.opened = now
        self.answered = max(self.answered, at)
        self.failed, self._unanswered = False, 0

    def test(self, now: float, timeout: float, probes: int, *, alone: bool) -> tuple[Address, ...]:
        """Return the neighbours to probe now; call it at each heartbeat.

        An echo counts for *timeout* seconds, and the link fails with *probes* unanswered probes.
        """
        if not self.up or now - self.echoed <= timeout:
            return ()
        self.failed = self._unanswered >= probes and now - self.since > timeout
        pause = LONE_PROBE_INTERVAL if alone and not self.is_young(now) else MAX_INTERVAL
        quick = self._probes < QUICK_PROBES or 0 < self._unanswered < QUICK_PROBES
        if not quick and now - self._probed < 0.9 * pause:
            return ()
        if not self._unanswered:
            self.unanswered_since = now
        self._probed = now
        self._probes += 1
        self._unanswered += 1
        if self._unanswered == 1 and self._responder:
            return self._responder
        return tuple(dict.fromkeys((*self.neighbours, *self.named)))

    def is_young(self, now: float) -> bool:
        """Return whether it has just come up, and its switch port may not forward yet."""
        return self.up and self.answered == -inf and now - self.since < YOUNG_TIMEOUT
