"""Decides when a virtual server refuses so many packets that an event is due."""

from collections import deque
from typing import Final, NamedTuple, final

MIN_PACKETS: Final = 10
COUNTING_INTERVAL: Final = 10.0
"""A wave begins with :data:`MIN_PACKETS` refused packets within so many seconds."""
WAVE_END_DELAY: Final = 30.0
"""Seconds below that threshold after which a wave has ended."""


class Began(NamedTuple):
    """A wave has begun."""

    packets: int


class Ended(NamedTuple):
    """A wave has ended."""

    packets: int
    seconds: float


@final
class Waves:
    """The waves of refusals of one virtual server."""

    def __init__(self) -> None:
        self._recent: deque[tuple[float, int]] = deque()
        self._packets = 0
        self._last = 0.0
        self.since: float | None = None
        """When the present wave began."""

    def add(self, now: float, packets: int) -> Began | Ended | None:
        """Note that *packets* more were refused, perhaps none; return the change, if any."""
        if packets:
            self._recent.append((now, packets))
        while self._recent and self._recent[0][0] <= now - COUNTING_INTERVAL:
            self._recent.popleft()
        recent = sum(number for _, number in self._recent)
        self._packets += packets
        if packets and recent >= MIN_PACKETS:
            self._last = now
            if self.since is None:
                self.since, self._packets = now, recent
                return Began(recent)
        elif self.since is not None and now - self._last >= WAVE_END_DELAY:
            began, self.since = self.since, None
            return Ended(self._packets, self._last - began)
        return None
