"""The health of another master, for a director that cannot send and so cannot ask for it."""

from collections.abc import Iterable
from typing import final

from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.tracking.priority import Track, TrackingResult, TrackKind
from lvskeeper.units import NO_ADDRESS, Address


@final
class OtherMaster:
    """What the priorities in the adverts of the last sender show."""

    def __init__(self) -> None:
        self._source, self._priority, self._highest = NO_ADDRESS, 0, 0

    def on_advert(self, source: Address, priority: int) -> None:
        """Note an advert that is no resignation."""
        self._highest = max(priority, self._highest if source == self._source else 0)
        self._source, self._priority = source, priority

    def condition(self, own: TrackingResult, tracks: Iterable[Track]) -> Condition:
        """Return its condition, if it has the *tracks* of this director.

        A weight moves the addresses only if a healthy peer is above the priority that remains after
        the failure. So a peer has failed if it lacks just that weight to be above it, even if it
        was never seen healthy.
        """
        best = own.priority.total + sum(loss.value for loss in own.losses)
        weights = (abs(track.weight) for track in tracks if track.id.kind is not TrackKind.FILE)
        losses = (weight for weight in weights if 0 <= best - weight - self._priority < weight)
        lowered = max([self._highest - self._priority, *losses])
        return Condition(impaired=self._priority == LOWEST, lowered=lowered)
