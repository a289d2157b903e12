"""Contention: two masters at once, since when, and which one yields for what reason.

A master is in contention when it receives adverts from another master, until that router has been
silent for three of its advert intervals. A backup detects contention when two routers advertise
alternately.
"""

from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.units import Address, format_address

MAX_CLAIMS: Final = 8
"""Routers remembered; the router that was silent for longest is removed first."""
SILENT_AFTER: Final = 3
"""Missed adverts after which a claim ends."""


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

    __slots__ = ("_claims", "current")

    def __init__(self) -> None:
        self._claims: dict[Address, Claim] = {}
        self.current: Contention | None = None

    def on_claim(self, claim: Claim, holder: Claim | None) -> Contention | None:
        """Record *claim*; return the contention with *holder* if it began with this claim.

        *holder* is the master known so far: this router itself, or the sender of the last advert.
        """
        known = self._claims.pop(claim.address, None)
        self._claims[claim.address] = claim
        if len(self._claims) > MAX_CLAIMS:
            del self._claims[next(iter(self._claims))]
        if holder is None or holder.address == claim.address or holder.is_over(claim.received):
            return None
        if holder.received != inf:
            self._claims[holder.address] = holder
            # The first advert of a second router may simply be a change of master
            if known is None or known.is_over(claim.received):
                return None
        weaker, stronger = sorted((claim, holder), key=lambda c: c.strength)
        before = self.current
        since = before.since if before else claim.received
        self.current = Contention(stronger, weaker, since)
        return None if before else self.current

    def end(self, now: float, *, gone: Address | None = None) -> Contention | None:
        """Return the contention if it ended: one side was silent for too long, or is *gone*."""
        if gone is not None:
            self._claims.pop(gone, None)
        if self.current is None:
            return None
        sides = (self.current.stronger, self.current.weaker)
        if not any(side.address == gone or self._silent(side, now) for side in sides):
            return None
        ended, self.current = self.current, None
        return ended

    def clear(self) -> Contention | None:
        """Forget all claims at a transition; return the contention that ended with it."""
        ended, self.current = self.current, None
        self._claims.clear()
        return ended

    def _silent(self, side: Claim, now: float) -> bool:
        return side.received != inf and self._claims.get(side.address, side).is_over(now)
