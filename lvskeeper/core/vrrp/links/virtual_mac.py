"""Whether a master with a virtual MAC address can serve, while its adverts do not arrive.

A switch may drop that address and pass the machine's own, with which heartbeats and pings leave. So
their answers prove nothing here, and only the traffic of clients does.
"""

from collections.abc import Collection
from math import inf
from typing import Final, final

from lvskeeper.core.vrrp.links.comparison import Rival
from lvskeeper.core.vrrp.links.ip_test import ANSWER_TIMEOUT

IDLE_TIMEOUT: Final = 10.0
"""Seconds for which a served client is evidence."""


@final
class VirtualMacTest:
    """The test of one unit. It runs from a peer's first doubt until the adverts hold all peers."""

    def __init__(self) -> None:
        self._since = inf
        self._doubted_at = -inf

    @property
    def is_running(self) -> bool:
        """Whether the traffic of the virtual addresses must be watched."""
        return self._since != inf

    def follow(self, rivals: Collection[Rival], master_down: float, now: float) -> None:
        """Begin or end the test, by what the *rivals* of a master report; a backup has none."""
        reports = [rival.reported for rival in rivals]
        has_doubt = any(found.detail and found.detail.doubts for found in reports)
        if has_doubt or (self.is_running and any(found.report.master for found in reports)):
            self._since, self._doubted_at = min(self._since, now), now
        elif not rivals or now - self._doubted_at > 2 * master_down:
            # Without copies, a peer that still lacks the adverts would be master by now.
            self._since = inf

    def passes(self, served: float, now: float) -> bool:
        """Return whether the master may send copies; its last client was *served* then."""
        is_undecided = now - self._since <= ANSWER_TIMEOUT
        return is_undecided or served > max(self._since, now - IDLE_TIMEOUT)
