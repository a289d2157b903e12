"""Decides when to probe a real server with DR or TUN at a VIP, and whether it fails there.

A probe follows a check that has passed. So two failed probes have a passed check between them, and
a server that is dead or restarts is left to its checks.
"""

from math import inf
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.redispatch.budget import Budget

INTERVAL: Final = 10.0
RARE_INTERVAL: Final = 60.0
"""Seconds between two probes, with frequent checks and with rare ones."""
SCARCE_INTERVAL: Final = 300.0
"""The same if the budget has only one probe, which clients may need."""
SUSPECT_INTERVAL: Final = 3.0
FAILURES: Final = 2
"""Failed probes in a row that count."""
LASTING_FAILURES: Final = 4
"""Failed probes in a row after which persistent clients lose their server."""


@final
class VipState(Struct, gc=False):
    """What the probes of one real server at one service have shown since it came up."""

    probed: float = -inf
    """When the last probe ended."""
    has_answered: bool = False
    failures: int = 0
    reason: str = ""
    since: float = -inf
    """When the first of the failures came."""

    @property
    def answers(self) -> bool:
        """Whether the server is known to answer."""
        return self.has_answered and not self.fails

    @property
    def fails(self) -> bool:
        """Whether the server is known to fail."""
        return self.failures >= FAILURES

    def is_due(self, now: float, passed: float, *, is_rare: bool, is_suspect: bool) -> bool:
        """Return whether a probe is wanted; the server's checks have last *passed* at that time."""
        if 0 < self.failures < FAILURES:
            return passed > self.probed or not self.has_answered
        interval = SUSPECT_INTERVAL if is_suspect else RARE_INTERVAL if is_rare else INTERVAL
        return passed > self.probed and now - self.probed >= interval

    def spend(self, budget: Budget, now: float) -> bool:
        """Take a due probe from *budget*, and return whether it has one to give."""
        if not 0 < self.failures < FAILURES:
            is_scarce = budget.scope.size < FAILURES and not self.failures
            if not budget.has_spare(now) or (is_scarce and now - self.probed < SCARCE_INTERVAL):
                return False
        return budget.spend(1, now)

    def on_result(self, failure: str | None, now: float) -> None:
        """Note the *failure* of a probe: empty for an answer, ``None`` if nothing is known."""
        self.probed = now
        if failure is None:
            self.failures = 0
        elif failure:
            self.since = self.since if self.failures else now
            self.failures, self.reason = self.failures + 1, failure
        else:
            self.has_answered, self.failures = True, 0
