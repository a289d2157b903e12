"""Decides whether a real server refuses or ignores LIPs, although it answers the director.

A failed client starts the test. The LIPs must fail twice, and the server must answer the director
in between: a server that restarts or dies fails for every address.
"""

from collections.abc import Mapping
from typing import Final, final

from lvskeeper.units import Address

START_DELAY: Final = 1.0
"""Seconds in which a server that has only restarted may come back."""
REPEAT_INTERVAL: Final = 10.0
"""Seconds between the probes of refused LIPs, which show the repair."""
QUIET_TIMEOUT: Final = 30.0
"""Seconds after a test without a finding in which clients start no other."""


@final
class LipTest:
    """The test of one port of a real server, since a client has failed at the time *now*."""

    def __init__(self, now: float) -> None:
        self.refused: Mapping[Address, str] = {}
        """The verdict: the LIPs that fail, each with its error."""
        self.failed: Mapping[Address, str] = {}
        """The same for the last probes alone."""
        self._probed = now
        self._due: float | None = now + START_DELAY
        """When to probe next; ``None`` after the end of the test."""

    def is_due(self, answered: float, now: float) -> bool:
        """Return whether to probe; the server last *answered* the director at that time."""
        if self._due is None:
            return False
        awaits_answer = bool(self.failed) and not self.refused and answered <= self._probed
        return now >= self._due and not awaits_answer

    def is_over(self, now: float) -> bool:
        """Return whether the next failed client may start a new test."""
        return self._due is None and now - self._probed >= QUIET_TIMEOUT

    def on_probes(self, failed: Mapping[Address, str], now: float) -> None:
        """Note the LIPs whose probes have *failed*; without any, the test ends."""
        self.refused = {lip: error for lip, error in failed.items() if lip in self.failed}
        self.failed = self.refused if self.failed else failed
        self._probed = now
        if self.refused:
            self._due = now + REPEAT_INTERVAL
        elif self.failed:
            self._due = now  # the second probe only waits for an answer to the director
        else:
            self._due = None
