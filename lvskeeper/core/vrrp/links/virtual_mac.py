"""Whether a master with a virtual MAC address can serve, while its adverts do not arrive.

A switch may drop that address and pass the machine's own, with which heartbeats and pings leave. So
the master also sends frames from its virtual MAC addresses, and the peers report whether they
arrive.
"""

from collections.abc import Collection, Iterable
from math import inf
from typing import Final, final

from lvskeeper.core.vrrp.links.comparison import Rival
from lvskeeper.core.vrrp.links.ip_test import ANSWER_TIMEOUT, PING_INTERVAL
from lvskeeper.core.vrrp.types import InstanceKey

IDLE_TIMEOUT: Final = 10.0
"""Seconds for which a served client is evidence."""


@final
class VirtualMacTest:
    """The test of one unit. It runs from a peer's first doubt until the adverts hold all peers."""

    def __init__(self, members: Iterable[InstanceKey]) -> None:
        """Test the virtual MAC addresses of the instances *members*."""
        self._since = inf
        self._doubted_at = self._sent_at = -inf
        self._received_at: Final = dict.fromkeys(members, -inf)

    @property
    def is_running(self) -> bool:
        """Whether the master needs evidence."""
        return self._since != inf

    def follow(
        self, rivals: Collection[Rival], master_down: float, now: float, *, is_cut: bool
    ) -> None:
        """Begin or end the test, by what the *rivals* of a master report; a backup has none.

        While a link *is_cut* for all frames, lost frames say nothing about their source address.
        """
        details = [rival.reported.detail for rival in rivals]
        has_master = any(rival.reported.report.master for rival in rivals)
        if any(detail.doubts for detail in details) or (self.is_running and has_master):
            self._since, self._doubted_at = min(self._since, now), now
        elif not rivals or now - self._doubted_at > 2 * master_down:
            # Without copies, a peer that still lacks the adverts would be master by now.
            self._since = inf
        if self.is_running and (is_cut or any(detail.has_mac_frames for detail in details)):
            self._since = now

    def passes(self, served: float, now: float) -> bool:
        """Return whether the master may send copies; its last client was *served* then."""
        is_undecided = now - self._since <= ANSWER_TIMEOUT
        return is_undecided or served > max(self._since, now - IDLE_TIMEOUT)

    def take_turn(self, now: float) -> bool:
        """Return whether the master must send its frames now."""
        is_due = self.is_running and now - self._sent_at >= 0.9 * PING_INTERVAL
        self._sent_at = now if is_due else self._sent_at
        return is_due

    def on_frame(self, key: InstanceKey, now: float) -> None:
        """Note a peer's frame from the virtual MAC address of the instance *key*."""
        if key in self._received_at:
            self._received_at[key] = now

    def receives_all(self, now: float) -> bool:
        """Return whether a peer's frames arrive from all virtual MAC addresses of the unit."""
        return now - min(self._received_at.values(), default=-inf) <= ANSWER_TIMEOUT
