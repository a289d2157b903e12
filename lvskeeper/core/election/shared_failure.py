"""A failure that all directors have must not move the addresses, whichever notices it first.

An impaired master offers its role at once, and a backup would accept within its skew time. That
is too soon for its own trackers. So a backup leaves a live master alone while it has a *doubt*: a
tracked object with ``weight impaired`` that seems about to fail there too. At the end of the
failure, the backup gives the master some time, and the master checks again at once.
"""

from collections.abc import Collection
from math import inf
from typing import Final, final

from lvskeeper.core.election.waits import Delay
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.order import Criterion, Standing, outranks
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import TrackId

MIN_DELAY: Final = 0.005
MAX_DELAY: Final = 0.1
"""Seconds until the next decision. The delay doubles, because most doubts end within moments."""


@final
class SharedFailure:
    """When one instance has seen its master resign, and its own failure begin and end."""

    def __init__(self) -> None:
        self._is_impaired = False
        self._resigned_at = self._impaired_at = self._master_recovers_by = -inf

    def on_resignation(self, now: float) -> None:
        """Note an advert with priority 0."""
        self._resigned_at = now

    def follow(self, instance: Instance, now: float) -> None:
        """Note whether a tracked object impairs *instance* now."""
        was_impaired = self._is_impaired
        self._is_impaired = bool(instance.tracking.impairments)
        if self._is_impaired is was_impaired:
            return
        master = _last_advert(instance)
        if self._is_impaired:
            self._impaired_at = now
            self._master_recovers_by = -inf
        elif master is not None and master.priority == LOWEST:
            # The master gets as long as with a numeric weight; it sends no advert during an offer.
            last = max(master.received, now - master.interval)
            self._master_recovers_by = last + instance.master_down

    def delay(self, instance: Instance, doubts: Collection[TrackId], now: float) -> Delay | None:
        """Return how long the take-over of *instance*, which is due, must wait."""
        master = _last_advert(instance)
        if master is None or master.is_over(now) or _has_worse_fault(instance, master):
            return None
        if self._is_impaired:
            # Its timer is from the time before; the master's next advert restarts that.
            is_timer_stale = master.received < self._impaired_at
            return Delay(now + MAX_DELAY) if is_timer_stale else None
        if now < self._master_recovers_by:
            return Delay(min(now + MAX_DELAY, self._master_recovers_by))
        if not doubts:
            return None
        if (waited := now - self._resigned_at) < MAX_DELAY:
            return Delay(now + max(waited, MIN_DELAY))
        names = ", ".join(sorted(map(str, doubts)))
        return Delay(now + MAX_DELAY, f"{names} seems to be failing here too")


def may_have_ended(instance: Instance, new: Standing) -> bool:
    """Return whether *instance* is a failed master, and a peer has recovered in *new*."""
    old = instance.standing
    is_failed_master = instance.state is State.MASTER and bool(instance.tracking.impairments)
    if old is None or not is_failed_master:
        return False
    failed = {peer.source for peer in old.peers if peer.impaired}
    return any(peer.source in failed and not peer.impaired for peer in new.peers)


def _last_advert(instance: Instance) -> Claim | None:
    """Return the last advert that is no resignation. An offer ends before that is over."""
    claims = filter(None, (instance.master, instance.discarded))
    return max(claims, key=lambda claim: claim.received, default=None)


def _has_worse_fault(instance: Instance, master: Claim) -> bool:
    """Return whether *master* is known to lose the order even if both are impaired."""
    if (standing := instance.standing) is None:
        return False
    published = (peer for peer in standing.peers if peer.source == master.address)
    return any(outranks(standing.own, peer) not in {None, Criterion.IMPAIRED} for peer in published)
