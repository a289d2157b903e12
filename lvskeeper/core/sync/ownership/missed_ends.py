"""Finds the copies on a backup whose connections ended while it received nothing.

Such a copy holds a local port that the master gives to another client, and its entry in IPVS counts
for the server's limit. The backup marks all copies, and deletes the ones that a complete transfer
has not replaced.

conntrackd shows neither the start nor the end of a transfer. So a master whose conntrackd has all
connections adds a *beacon* to them, an entry with a random number, and the backup deletes it
whenever it arrives. Its first arrival may be its creation. Each later one is part of a transfer,
and conntrackd sends from one queue, so every entry passes between two of them.

The number changes whenever the master rebuilds its cache or was behind. It may then have missed
ends itself, so the backup searches again, at a limited rate and without delaying its ``yes``.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum, auto
from math import inf
from typing import Final, final

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.sync.bypass.renewal import PRECISION, Sighting
from lvskeeper.core.sync.transfer.conntrackd import Figures

MARK_SECONDS: Final = 86_400
"""Seconds added to a copy's timeout, so that a transfer visibly changes its expiry time."""
ARRIVALS: Final = 3
"""So many arrivals of one beacon, without a lost message, prove a complete transfer."""
MAX_PULLS: Final = 6
"""After so many requests, only the master's refreshes bring the beacon."""
BEACON_TIMEOUT, READY_TIMEOUT = 5.0, 30.0
"""Seconds for which a search keeps the backup from being ready: without a beacon, and with one."""
REPEAT_DELAY, DELAY_PER_COPY = 30.0, 0.02
"""Seconds until a new beacon starts another search, so that these take under 1 % of a core."""
PROOF_TIMEOUT: Final = 600.0
"""Seconds after which the marks are given up."""


@final
class Phase(Enum):
    """What a search does next."""

    AWAIT_BEACON = auto()
    MARK = auto()
    PULL = auto()
    AWAIT_PROOF = auto()
    DELETE = auto()
    PULL_AGAIN = auto()
    """Ask for all entries again: a copy that needed a deleted one's port has a wrong one."""
    DONE = auto()


@final
class EndSearch:
    """The searches within one run of the backup's conntrackd."""

    def __init__(self, phase: Phase = Phase.AWAIT_BEACON) -> None:
        self.phase = phase
        self.marks: dict[OpenConnection, float] = {}
        self.earlier = set[OpenConnection]()
        """Open before the gap. A repeated message deletes such a copy, but not its IPVS entry."""
        self._beacon: int | None = None
        self._searched_for: int | None = None
        self._arrivals = self._faults = self._pulls = 0
        self._found_peer_at, self._marked_at, self._repeat_at = inf, inf, -inf

    def on_copies(self, copies: Collection[Sighting]) -> None:
        """Note the *copies* from before the gap; without any, as after a boot, it is done."""
        self.earlier = {seen.connection for seen in copies if not seen.has_ended}
        self.phase = self.phase if copies else Phase.DONE

    def delays_readiness(self, now: float) -> bool:
        """Return whether a planned move should wait for the result."""
        timeout = BEACON_TIMEOUT if self.phase is Phase.AWAIT_BEACON else READY_TIMEOUT
        return self.phase is not Phase.DONE and now < self._found_peer_at + timeout

    def on_poll(self, beacon: int | None, figures: Figures, now: float, *, has_peer: bool) -> bool:
        """Return whether to ask for all entries. The *figures* were read after the *beacon*."""
        if has_peer:
            self._found_peer_at = min(self._found_peer_at, now)
        self._count(beacon, figures)
        may_repeat = now >= self._repeat_at
        match self.phase:
            case Phase.AWAIT_BEACON if beacon is not None:
                self.phase, self._searched_for = Phase.MARK, beacon
            case Phase.DONE if beacon and self._searched_for not in {None, beacon} and may_repeat:
                self.phase, self._searched_for, self._found_peer_at = Phase.MARK, beacon, -inf
            case Phase.PULL:
                self._arrivals = min(self._arrivals, 1)  # they may be older than the marks
                self.phase, self._marked_at, self._pulls = Phase.AWAIT_PROOF, now, 1
                self._repeat_at = now + REPEAT_DELAY + DELAY_PER_COPY * len(self.marks)
                return True
            case Phase.AWAIT_PROOF if now >= self._marked_at + PROOF_TIMEOUT:
                self.phase = Phase.DONE
            case Phase.AWAIT_PROOF if self._arrivals >= ARRIVALS:
                self.phase = Phase.DELETE
            case Phase.AWAIT_PROOF if beacon is not None and self._pulls < MAX_PULLS:
                self._pulls += 1
                return True
            case Phase.PULL_AGAIN:
                self.phase = Phase.DONE
                return True
            case Phase.DONE:
                self.marks, self.earlier = {}, set()
                self._searched_for = self._searched_for or beacon
            case _:
                pass
        return False

    def _count(self, beacon: int | None, figures: Figures) -> None:
        if beacon is not None:
            self._arrivals = self._arrivals + 1 if beacon == self._beacon else 1
            self._beacon = beacon
        if (faults := figures.lost + figures.failed + figures.malformed) != self._faults:
            self._arrivals, self._faults = 0, faults

    def on_marked(self, marks: dict[OpenConnection, float]) -> None:
        """Note that the copies are marked, each with its expiry time in *marks*."""
        self.marks = marks
        self.phase = Phase.PULL

    def on_deleted(self, count: int) -> None:
        """Note that *count* marked copies were deleted."""
        self.phase = Phase.PULL_AGAIN if count else Phase.DONE


def still_marked(
    copies: Iterable[Sighting], marks: Mapping[OpenConnection, float]
) -> list[OpenConnection]:
    """Return the *copies* that still have their expiry time from *marks*."""
    return [
        seen.connection
        for seen in copies
        if abs(seen.expires_at - marks.get(seen.connection, inf)) <= PRECISION
    ]
