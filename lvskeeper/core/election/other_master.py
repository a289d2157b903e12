"""The health of another master, for a director that cannot send and so cannot ask for it."""

from collections.abc import Iterable
from typing import final

from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.tracking.priority import Track, TrackingResult, TrackKind
from lvskeeper.units import NO_ADDRESS, Address


@final
class OtherMaster:
    """What the last sender's adverts show, and its introduction if there is one."""

    def __init__(self) -> None:
        self._source = NO_ADDRESS
        self._priority = 0
        self._highest = 0
        self._is_introduced = False

    @property
    def is_known(self) -> bool:
        """Whether the instance has ever had another master."""
        return self._source != NO_ADDRESS

    def on_advert(self, source: Address, priority: int) -> None:
        """Note an advert that is no resignation."""
        if source != self._source:
            self._source = source
            self._highest = 0
            self._is_introduced = False
        self._priority = priority
        self._highest = max(priority, self._highest)

    def on_introduction(self, source: Address, healthy_priority: int) -> None:
        """Note the priority that *source* has while none of its tracked objects fails."""
        self._source = source
        self._highest = healthy_priority
        self._is_introduced = True

    def condition(self, own: TrackingResult, tracks: Iterable[Track]) -> Condition:
        """Return its condition; *own* and *tracks* belong to this director."""
        lowered = self._highest - self._priority
        if not self._is_introduced:
            lowered = max(lowered, self._likely_loss(own, tracks))
        return Condition(impaired=self._priority == LOWEST, lowered=lowered)

    def _likely_loss(self, own: TrackingResult, tracks: Iterable[Track]) -> int:
        """Estimate the loss of a master that does not introduce itself, such as keepalived.

        A weight moves the addresses only if a healthy peer is above the priority that remains after
        the failure. So a peer has probably failed if it lacks just that weight to be above it.
        A wrong estimate leaves two masters, as plain VRRP does, or favours a peer that has failed.
        """
        gap = own.healthy_priority - self._priority
        weights = (abs(track.weight) for track in tracks if track.id.kind is not TrackKind.FILE)
        return max((weight for weight in weights if weight <= gap < 2 * weight), default=0)
