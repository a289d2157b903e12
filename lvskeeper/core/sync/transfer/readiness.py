"""Judges from counters whether a fail-over now would keep connections."""

from collections.abc import Iterator
from enum import StrEnum
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.sync.transfer.conntrackd import Figures

BACKLOG: Final = 10_000
"""The number of unconfirmed messages above which the peer is behind: some seconds under load."""
FAILURE_TIMEOUT: Final = 60.0
"""Seconds for which a failure counts.

After 30 seconds conntrackd compares its table with the kernel's, and a refresh sends everything to
the peer again.
"""
STALL_INTERVAL: Final = 4.0
"""Seconds. The peer counts as stalled if unconfirmed messages grow in two such spans in a row."""
WINDOW: Final = 300
"""A peer confirms after this many messages; earlier only if it has sent nothing for a second."""
REFRESH_TIMEOUT: Final = 5.0
"""Seconds that a refresh may take, besides :data:`PER_ENTRY_TIMEOUT` for each entry."""
PER_ENTRY_TIMEOUT: Final = 200e-6
READY_DELAY: Final = 3.5
"""Seconds until the master knows that a backup is ready; it refuses a handover before that."""
REFILL_END_DELAY: Final = 0.9
"""Seconds without a fast growth of the table, after which the master has sent all it has."""


@final
class Risk(StrEnum):
    """Reasons why a fail-over would cut some or all connections."""

    ABSENT = "conntrackd is not running"
    SILENT = "nothing comes from the peer's conntrackd"
    BEHIND = f"the peer is more than {BACKLOG} messages behind"
    UNCONFIRMED = "the peer confirms no message: the link works in one direction only"
    FLUSHED = "this kernel's connections were flushed; the master is sending them again"
    OVERRUN = "connections came faster than conntrackd could read, within the last minute"
    FAILED = "messages to or from the peer failed within the last minute"
    REFUSED = "this kernel refused entries of the peer within the last minute"
    DELETED = "IPVS deleted copies faster than the peer may send them again, within the last minute"
    DELAYED = "some connections that are older than `copy_after` are not copied yet"
    UNTRACKED = "net.ipv4.vs.conntrack is 0, so connections through NAT are not copied"
    UNSYNCED = (
        "IPVS's sync daemon is not running: connections through DR and TUN, persistence and "
        "connection counts are lost"
    )
    UNREACHED = (
        "IPVS's messages do not pass between the directors, so DR and TUN lose connections, "
        "and so does NAT without conntrack"
    )


_EMPTY: Final = frozenset({Risk.ABSENT, Risk.SILENT, Risk.FLUSHED, Risk.UNSYNCED, Risk.UNREACHED})
"""The risks with which a backup may have none of the connections."""


@final
class Facts(Struct, frozen=True):
    """The results of one poll."""

    running: bool
    peer: bool | None
    """Whether the peer's conntrackd is running; ``None`` while unknown."""
    figures: Figures
    unsynced: bool = False
    """Whether IPVS's own sync daemon is configured but not running."""
    tracks: bool = True
    """Whether any service needs conntrackd."""
    direct: bool | None = True
    """Whether the peer's IPVS gets the connections that have no copy; ``None`` while unknown."""
    delayed: bool = False
    """Whether connections have waited too long for their copy."""
    entries: int = 0
    """The number of entries in the kernel's conntrack table."""
    untracked: bool = False
    """Whether IPVS keeps connections through NAT out of that table."""
    withholds: bool = False
    """Whether this master keeps its entries from the peer."""


class _Mark(NamedTuple):
    """The size of the table at a time; ``None`` before the first poll."""

    at: float
    entries: int | None


@final
class Outlook:
    """Derives the risks of a fail-over from successive polls."""

    def __init__(self) -> None:
        self._before: Figures | None = None
        self._seen: dict[Risk, float] = {}
        """Time of the last increase of each failure."""
        self._refresh = 0, 0.0
        self._refill: _Mark | None = None
        self._flushed = self._is_settled = False
        self._span: tuple[float, Figures] | None = None
        self._stalls = 0
        self._ready_at: float | None = None
        self._known: tuple[Risk, ...] | None = None
        self.risks: tuple[Risk, ...] | None = None
        """Empty if connections would survive, ``None`` while unknown."""

    @property
    def is_filled(self) -> bool:
        """Whether the peer's connections have arrived; a lost update does not count."""
        return self._is_settled and _EMPTY.isdisjoint(self.risks or ())

    def is_too_early(self, read_at: float | None) -> bool:
        """Return whether the master may not have known, at the last reading, that it is filled."""
        if self._ready_at is None:
            return False
        return read_at is None or read_at < self._ready_at

    def on_refresh(self, entries: int, now: float) -> None:
        """Note that *entries* are sent again; the peer has them, so they are no backlog."""
        self._refresh = entries, now + REFRESH_TIMEOUT + entries * PER_ENTRY_TIMEOUT

    def expect_transfer(self, now: float, *, flushed: bool = False) -> None:
        """Note that the master is about to send all its connections, which this kernel lacks."""
        self._refill, self._flushed = _Mark(now, None), self._flushed or flushed
        self._is_settled = False

    def on_deleted_copies(self, now: float) -> None:
        """Note that this kernel lacks copies which the peer is not asked for yet."""
        self._seen[Risk.DELETED] = now

    def on_poll(self, facts: Facts, now: float) -> bool:
        """Process *facts* as of *now* (seconds, monotonic); return whether the risks changed."""
        found = set(self._risks_of_conntrackd(facts, now)) if facts.tracks else set()
        if facts.delayed:
            found.add(Risk.DELAYED)
        if facts.untracked:
            found.add(Risk.UNTRACKED)
        if facts.unsynced:
            found.add(Risk.UNSYNCED)
        elif facts.direct is False:
            found.add(Risk.UNREACHED)
        unknown = facts.direct is None or (
            facts.tracks and (facts.peer is None or self._refill is not None)
        )
        risks = tuple(risk for risk in Risk if risk in found)
        self._is_settled = not unknown
        self.risks = None if (unknown or facts.withholds) and not risks else risks
        changed = self.risks is not None and self.risks != self._known
        self._known = self._known if self.risks is None else self.risks
        if not self.is_filled:
            self._ready_at = now + READY_DELAY
        return changed

    def _risks_of_conntrackd(self, facts: Facts, now: float) -> Iterator[Risk]:
        if not facts.running:
            self._before = None
            yield Risk.ABSENT
            return
        figures = facts.figures
        before, self._before = self._before or figures, figures
        for risk, grown in (
            (Risk.OVERRUN, figures.overruns - before.overruns),
            (Risk.FAILED, figures.errors - before.errors),
            (Risk.REFUSED, figures.failed - before.failed),
        ):
            # After a restart conntrackd's counters begin at 0.
            if grown > 0:
                self._seen[risk] = now
        yield from (risk for risk, seen in self._seen.items() if now - seen < FAILURE_TIMEOUT)

        self._follow_refill(facts, now)
        if self._flushed:
            yield Risk.FLUSHED
        stalled = self._is_stalled(before, figures, now)
        if facts.peer is False:
            yield Risk.SILENT
        elif stalled:
            yield Risk.UNCONFIRMED
        refreshed, until = self._refresh
        if figures.unconfirmed > BACKLOG + (refreshed if now < until else 0):
            yield Risk.BEHIND

    def _follow_refill(self, facts: Facts, now: float) -> None:
        if self._refill is None:
            return
        since, entries = self._refill
        # New clients make the table grow too, but far more slowly than a refill does.
        if not facts.peer or entries is None or facts.entries - entries > max(500, entries // 20):
            self._refill = _Mark(now, facts.entries)
        elif now - since >= REFILL_END_DELAY:
            self._refill, self._flushed = None, False

    def _is_stalled(self, before: Figures, figures: Figures, now: float) -> bool:
        """Return whether the unconfirmed messages have grown with the sent ones for a while."""
        began, first = self._span or (now, figures)
        if figures.unconfirmed < before.unconfirmed or self._span is None:
            self._span, self._stalls = (now, figures), 0
        elif now - began >= STALL_INTERVAL:
            least = max(2, (figures.sent - first.sent) // 4)
            has_grown = figures.unconfirmed - first.unconfirmed >= least
            is_busy = figures.received - first.received > now - began + 1
            is_usual_backlog = is_busy and figures.unconfirmed <= 2 * WINDOW
            self._span = now, figures
            if has_grown and not is_usual_backlog:
                self._stalls += 1
            else:
                self._stalls = 0
        return self._stalls > 1
