"""Fast fail-over: a backup watches its master by BFD, and takes over soon after the last packet.

BFD only shortens the wait for the master: the timer still depends on the priority, and the sockets
are still read before a take-over. If only BFD packets are lost, the master's adverts prove that it
is alive. Until the old master has had time to send an advert, the new master advertises less than
its priority, so that a live master stays, also with equal priorities or ``nopreempt``. BFD is then
ignored for a pause, so that a link that loses BFD packets does not cause one take-over after
another.
"""

from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.units import NO_ADDRESS, Address

DISTRUST_TIMEOUT: Final = 60.0
"""Seconds that BFD is ignored after a false alarm; each further one soon after doubles the pause.
"""
MAX_DISTRUST_TIMEOUT: Final = 3600.0
MIN_ADVERT_TIMEOUT: Final = 1.0
"""Seconds. The shortest wait for a suspected master's advert; a restart takes longer."""


@final
class BfdSuspicion(NamedTuple):
    """Which router BFD found dead, and until when BFD is not trusted. Times of 0 mean never."""

    address: Address = NO_ADDRESS
    until: float = 0.0
    """If the router is alive, it sends an advert by this time."""
    paused_until: float = 0.0
    pause: float = 0.0
    """The length of the latest pause."""
    priority: int = 0
    """The priority of the suspected router."""

    def suspect(self, master: Claim, taken: float, interval: float) -> BfdSuspicion:
        """Suspect *master*, which sends an advert each *interval* if it is alive.

        At the time *taken*, the backup takes over.
        """
        until = taken + max(interval, MIN_ADVERT_TIMEOUT)
        return self._replace(address=master.address, until=until, priority=master.priority)

    def limit(self, priority: int, now: float) -> int:
        """Return what a router with *priority* advertises at the time *now*."""
        if self.address == NO_ADDRESS or not self.priority or now > self.until:
            return priority
        return max(LOWEST, min(priority, self.priority - 1))

    def after_advert(self, now: float) -> BfdSuspicion:
        """End the suspicion; if the router proved to be alive in time, begin a pause."""
        if now > self.until:
            return self._replace(address=NO_ADDRESS)
        again = now < self.paused_until + self.pause
        pause = min(2 * self.pause, MAX_DISTRUST_TIMEOUT) if again else DISTRUST_TIMEOUT
        return BfdSuspicion(paused_until=now + pause, pause=pause)
