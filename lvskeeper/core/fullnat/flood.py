"""Detects SYN floods, and reports the start and the end of each.

SYN cookies withstand a flood without harm, so it needs no alarm for each packet. A flood has two
signs: many SYNs per second without a handshake, and many more of these than completed handshakes. A
busy site with real clients shows only the first, a single lost client only the second.
"""

from dataclasses import dataclass, field
from typing import Final, final

from msgspec import Struct

FLOOD_RATE: Final = 1000.0
"""SYNs per second without a handshake. From this rate on it may be a flood."""

FLOOD_RATIO: Final = 2.0
"""SYNs without a handshake for each completed one. From this ratio on it may be a flood."""

CALM_SHARE: Final = 0.5
"""A flood has paused when it falls below this share of either limit."""

FLOOD_START_DELAY: Final = 3.0
"""Seconds. A flood must last this long before it is reported."""

FLOOD_END_DELAY: Final = 15.0
"""Seconds of pause after which a flood is over; floods come in waves."""

MAX_POLL_INTERVAL: Final = 60.0
"""Seconds. After a longer gap between two polls, the growth between them is ignored."""


@final
class FloodStarted(Struct, frozen=True):
    """A flood has lasted for :data:`FLOOD_START_DELAY` seconds."""

    syns: int
    """SYNs since its first second."""
    handshakes: int
    """How many of them real clients completed."""
    rate: float
    """Highest rate of SYNs without a handshake between two polls, per second."""


@final
class FloodEnded(Struct, frozen=True):
    """The flood has paused for :data:`FLOOD_END_DELAY` seconds; the numbers leave the pause out."""

    syns: int
    handshakes: int
    duration: float
    """Seconds from the first to the last poll above the limits."""
    peak: float
    """Highest rate of SYNs without a handshake between two polls, per second."""


type FloodNews = FloodStarted | FloodEnded


@final
class _Burst(Struct):
    """A time with rates above the limits, reported as a flood or not yet."""

    since: float
    last: float
    """Time of the last poll above the limits."""
    syns: int = 0
    handshakes: int = 0
    peak: float = 0.0
    reported: bool = False
    quiet_syns: int = 0
    """SYNs since the last poll above the limits; they count if the flood goes on."""
    quiet_handshakes: int = 0


@final
@dataclass(slots=True)
class FloodWatch:
    """Detects floods from the growth of two counters. Works best with a poll per second."""

    bound: float = FLOOD_RATE
    """The rate of SYNs without a handshake, per second, at which a flood may begin."""
    _before: float | None = field(default=None, init=False)
    _burst: _Burst | None = field(default=None, init=False)

    @property
    def flooded(self) -> bool:
        """Whether the start of a flood was reported, but not its end."""
        return self._burst is not None and self._burst.reported

    def on_growth(self, now: float, syns: int, handshakes: int) -> FloodNews | None:
        """Process the growth since the last poll; return the event to report, if any.

        *now* is monotonic, in seconds. The first poll only sets the start time. So does a poll
        after a gap of :data:`MAX_POLL_INTERVAL`, because its growth may be old.
        """
        before, self._before = self._before, now
        if before is None or now <= before or now - before > MAX_POLL_INTERVAL:
            return self._on_pause(now)
        passed = now - before
        open_rate = max(syns - handshakes, 0) / passed
        above_limit = open_rate >= self.bound and open_rate * passed >= FLOOD_RATIO * handshakes
        paused = (
            open_rate < CALM_SHARE * self.bound
            or open_rate * passed < CALM_SHARE * FLOOD_RATIO * handshakes
        )
        burst = self._burst
        if burst is None:
            if not above_limit:
                return None
            burst = self._burst = _Burst(before, now)
        if paused:
            burst.quiet_syns += syns
            burst.quiet_handshakes += handshakes
            return self._on_pause(now)
        if not above_limit and not burst.reported:
            self._burst = None
            return None
        return self._go_on(burst, now, syns, handshakes, open_rate)

    def stop(self) -> FloodNews | None:
        """End the detection because polling stops; return the event to report, if any.

        The next poll only sets the start time.
        """
        self._before = None
        burst, self._burst = self._burst, None
        return _ended(burst) if burst is not None else None

    def _go_on(
        self, burst: _Burst, now: float, syns: int, handshakes: int, rate: float
    ) -> FloodNews | None:
        burst.last = now
        burst.syns += burst.quiet_syns + syns
        burst.handshakes += burst.quiet_handshakes + handshakes
        burst.quiet_syns = burst.quiet_handshakes = 0
        burst.peak = max(burst.peak, rate)
        if burst.reported or now - burst.since < FLOOD_START_DELAY:
            return None
        burst.reported = True
        return FloodStarted(burst.syns, burst.handshakes, burst.peak)

    def _on_pause(self, now: float) -> FloodNews | None:
        burst = self._burst
        if burst is None or (burst.reported and now - burst.last < FLOOD_END_DELAY):
            return None
        self._burst = None
        return _ended(burst)


def _ended(burst: _Burst) -> FloodEnded | None:
    if not burst.reported:
        return None
    return FloodEnded(burst.syns, burst.handshakes, burst.last - burst.since, burst.peak)
