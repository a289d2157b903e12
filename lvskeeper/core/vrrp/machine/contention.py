"""Contention: two masters at once, since when, and which one yields for what reason.

A master is in contention when it receives adverts from another master, until that router has been
silent for three of its advert intervals. A backup detects contention when two routers advertise
alternately.

In a move among three routers, two backups may take over at once, or the last advert of the old
master may cross the first of the new one. So a contention is reported only when the weaker router
advertises although it has had time to receive an advert of the stronger router.
"""

from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.units import Address, format_address

MAX_CLAIMS: Final = 8
"""Routers remembered; the router that was silent for longest is removed first."""
SILENT_AFTER: Final = 3
"""Missed adverts after which a claim ends."""
CROSSING: Final = 0.3
"""Advert intervals after a router's first advert in which adverts of others may have crossed it.

It is less than 1, so that the next regular advert of a second master counts.
"""


@final
class Claim(NamedTuple):
    """A router that advertises as master."""

    address: Address
    priority: int
    interval: float
    received: float
    """When the last advert came; infinite for this router itself."""

    def __str__(self) -> str:
        return (
            f"{format_address(self.address)} (priority {self.priority}, every {self.interval:g} s)"
        )

    @property
    def strength(self) -> tuple[int, Address]:
        """The order of two masters (RFC 5798 6.4.3): by priority, then by address."""
        return self.priority, self.address

    def is_over(self, now: float) -> bool:
        """Return whether the claim ended because too many adverts are missing."""
        return now - self.received > SILENT_AFTER * self.interval


@final
class Contention(Struct, frozen=True):
    """Two routers that hold the same addresses."""

    stronger: Claim
    weaker: Claim
    """The router that must yield as soon as it receives an advert from the stronger router."""
    since: float
    is_proven: bool
    """Whether it is reported, because crossed adverts do not explain it."""

    @property
    def why(self) -> str:
        """The reason why the stronger router wins."""
        same = self.stronger.priority == self.weaker.priority
        return "equal priority, higher address" if same else "higher priority"

    @property
    def is_one_way(self) -> bool:
        """Whether the weaker router went on advertising, so it receives no adverts."""
        return self.weaker.received - self.since > SILENT_AFTER * self.stronger.interval

    def __str__(self) -> str:
        weaker = format_address(self.weaker.address)
        lower = "address" if self.stronger.priority == self.weaker.priority else "priority"
        return (
            f"{self.stronger} and {self.weaker}: {weaker} should step down (its {lower} is lower)"
        )


@final
class ContentionWatch:
    """The routers that advertised since the last transition, and the current contention."""

    __slots__ = ("_claims", "_cleared_at", "_first_adverts", "current")

    def __init__(self) -> None:
        self._claims: dict[Address, Claim] = {}
        self._first_adverts: dict[Address, float] = {}
        """When each claim began; for the others, the time of the last transition counts."""
        self._cleared_at = -inf
        self.current: Contention | None = None
        """It may still be a move, but the state machine reacts at once."""

    @property
    def proven(self) -> Contention | None:
        """The contention to report."""
        return self.current if self.current and self.current.is_proven else None

    def on_claim(self, claim: Claim, holder: Claim | None) -> Contention | None:
        """Record *claim*; return the contention with *holder* if this claim proves it.

        *holder* is the master known so far: this router itself, or the sender of the last advert.
        """
        known = self._claims.pop(claim.address, None)
        self._claims[claim.address] = claim
        if len(self._claims) > MAX_CLAIMS:
            self._forget(next(iter(self._claims)))
        is_new = known is None or known.is_over(claim.received)
        if holder is not None and holder.address == claim.address:
            return None
        if is_new:
            self._first_adverts[claim.address] = claim.received
        if holder is None or holder.is_over(claim.received):
            return None
        if holder.received != inf:
            self._claims[holder.address] = holder
            # The first advert of a second router may simply be a change of master
            if is_new:
                return None
        weaker, stronger = sorted((claim, holder), key=lambda c: c.strength)
        since = self.current.since if self.current else claim.received
        first = self._first_adverts.get(stronger.address, self._cleared_at)
        was_proven = self.proven is not None
        is_proven = was_proven or weaker.received - first > CROSSING * weaker.interval
        self.current = Contention(stronger, weaker, since, is_proven)
        return None if was_proven else self.proven

    def end(self, now: float, *, gone: Address | None = None) -> Contention | None:
        """Return the contention if it ended: one side was silent for too long, or is *gone*."""
        if gone is not None:
            self._forget(gone)
        if self.current is None:
            return None
        sides = (self.current.stronger, self.current.weaker)
        if not any(side.address == gone or self._silent(side, now) for side in sides):
            return None
        ended, self.current = self.current, None
        return ended

    def clear(self, now: float) -> Contention | None:
        """Forget all claims at a transition; return the contention that ended with it."""
        self._claims.clear()
        self._first_adverts.clear()
        self._cleared_at = now
        ended, self.current = self.current, None
        return ended

    def _forget(self, address: Address) -> None:
        self._claims.pop(address, None)
        self._first_adverts.pop(address, None)

    def _silent(self, side: Claim, now: float) -> bool:
        return side.received != inf and self._claims.get(side.address, side).is_over(now)
