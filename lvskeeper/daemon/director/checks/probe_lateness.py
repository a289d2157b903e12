"""Reports when probes keep starting late, but not after a single stall of the event loop."""

from math import inf
from typing import Final, final

from lvskeeper.observe.events.health import ChecksLate, ChecksOnTime
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration

MAX_START_DELAY: Final = 2.0
"""Seconds. If probes start later than that, there are too many."""


@final
class ProbeLateness:
    """Tracks how long the most overdue probe has waited."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._since = inf
        self.seconds = 0.0
        """By how much probes start too late, while they cannot keep up; otherwise 0."""

    def note(self, late: float, now: float) -> None:
        """Record that the next probe is *late* seconds overdue."""
        if late < (MAX_START_DELAY / 2 if self.seconds else MAX_START_DELAY):
            if self.seconds:
                self._emit(ChecksOnTime())
            self.seconds, self._since = 0.0, inf
            return
        self._since = min(self._since, now)
        if now - self._since > MAX_START_DELAY:
            if not self.seconds:
                self._emit(ChecksLate(format_duration(late)))
            self.seconds = late
