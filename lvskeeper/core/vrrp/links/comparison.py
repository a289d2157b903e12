"""Decides which differences between the links of two directors count in their order.

Directors notice the same failure at different times. So a difference counts only if the better
director has passed its test after the other began to fail, in several comparisons in a row. A
director that has lost waits for a while after the repair, and twice as long each time, so that a
flapping link moves the addresses only once.
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.vrrp.links.link import Link
from lvskeeper.core.vrrp.links.peers import Peer, Reported
from lvskeeper.core.vrrp.links.spec import CONFIRMATIONS
from lvskeeper.core.vrrp.order import Proof, Reach

MIN_RETURN_DELAY: Final = 20.0
MAX_RETURN_DELAY: Final = 640.0
"""Seconds for which a repaired link must work."""
FLAP_TIMEOUT: Final = 120.0
"""Seconds after that delay, or as long again if it was longer, in which a failure doubles it."""
PROOF_DELAY: Final = 0.45
"""Seconds for which the results over IP must differ: two pings."""


@final
class Rival(NamedTuple):
    """A peer that has the instances of a unit."""

    peer: Peer
    reported: Reported

    @property
    def vouches(self) -> bool:
        """Whether the copies of its adverts count."""
        return self.reported.detail.vouches


@final
class _Difference(Struct):
    """How a peer differs from this director."""

    direction: int = 0
    """1 if its links are better, -1 if they are worse."""
    since: float = inf
    confirmations: int = 0
    reach: Reach | None = None
    """Its reach, if the difference counts."""
    proof_differs_since: float = inf
    proof: Proof | None = None


def reach_of(links: Sequence[Link]) -> Reach:
    """Return what *links* have lost."""
    return Reach(sum(link.has_lost_gateway for link in links), sum(link.failed for link in links))


def passed_at(links: Iterable[Link], now: float) -> float:
    """Return when all of *links* were last known to work, except those without any answer."""
    return min((link.passed_at for link in links if not link.any.failed), default=now)


@final
class Comparison:
    """The differences for one unit."""

    def __init__(self) -> None:
        self.returns_at = -inf
        """Until when this director waits, if all links work until then."""
        self._delay = MIN_RETURN_DELAY
        self._differences: dict[int, _Difference] = {}

    def is_idle(self, now: float) -> bool:
        """Return whether nothing remains of an earlier failure."""
        return not self._differences and now >= self.returns_at

    def counted(self, node: int) -> tuple[Reach | None, Proof | None]:
        """Return the reach and the proof of the peer *node*, as far as they differ and count."""
        found = self._differences.get(node)
        return (found.reach, found.proof) if found else (None, None)

    def is_ahead_of(self, node: int, proof: Proof) -> bool:
        """Return whether the peer *node* is known to have worse links, or less *proof*."""
        if (found := self._differences.get(node)) is None:
            return False
        if found.reach is not None:
            return found.direction < 0
        return found.proof is not None and found.proof < proof

    def decide(
        self, links: Sequence[Link], proof: Proof | None, rivals: Iterable[Rival], now: float
    ) -> None:
        """Compare again; *proof* is the result of this director's test over IP, if it has one."""
        before, self._differences = self._differences, {}
        for rival in rivals:
            found = before.get(rival.peer.node) or _Difference()
            _compare_links(found, links, rival.reported, now)
            _compare_proofs(found, proof, rival.reported, now)
            if found.direction or found.proof_differs_since != inf:
                self._differences[rival.peer.node] = found
        if any(
            found.direction > 0 and found.reach is not None for found in self._differences.values()
        ):
            if now >= self.returns_at:
                again = now - self.returns_at < max(FLAP_TIMEOUT, self._delay)
                self._delay = min(2 * self._delay, MAX_RETURN_DELAY) if again else MIN_RETURN_DELAY
            self.returns_at = now + self._delay

    def end_wait(self, now: float) -> None:
        """End the wait after a repair, because this director is master."""
        self.returns_at = min(self.returns_at, now)


def _compare_links(found: _Difference, links: Sequence[Link], theirs: Reported, now: float) -> None:
    own, other = reach_of(links), theirs.detail.condition.reach
    if other < own:
        direction = 1
    elif other > own:
        direction = -1
    else:
        direction = 0
    if direction != found.direction:
        found.direction, found.since, found.confirmations = direction, now, 0
    # The better side must have passed its test after the failure began: it may only be slower to
    # notice a failure that both have.
    if direction > 0:
        began = max(
            (link.lost_since for link in links if link.up and not link.is_whole), default=inf
        )
        is_proven = theirs.passed_at > began
    else:
        is_proven = direction < 0 and passed_at(links, now) >= found.since
    if is_proven:
        found.confirmations += 1
    elif found.confirmations < CONFIRMATIONS:
        found.confirmations = 0
    found.reach = other if found.confirmations >= CONFIRMATIONS else None


def _compare_proofs(found: _Difference, own: Proof | None, theirs: Reported, now: float) -> None:
    detail = theirs.detail
    if own is None or not detail.tested or detail.condition.proof is own:
        found.proof_differs_since, found.proof = inf, None
        return
    found.proof_differs_since = min(found.proof_differs_since, now)
    found.proof = detail.condition.proof if now - found.proof_differs_since >= PROOF_DELAY else None
