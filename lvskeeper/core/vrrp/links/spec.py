"""The settings of ``watch_links``, and the times that follow from them."""

from collections.abc import Collection
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import Address

ANY_FAMILY: Final = 0
MIN_INTERVAL: Final = 0.05
MAX_INTERVAL: Final = 0.25
"""Seconds between two heartbeats; between these limits, a quarter of the advert interval."""
MISSED: Final = 3
"""Heartbeats that a link must lose before it is tested."""
CONFIRMATIONS: Final = 2
"""Comparisons in a row that a director must lose. A link may return between two probes."""
MAX_LAG: Final = 0.5
"""Seconds by which a busy director may be late with the result of a test."""


@final
class Unit(NamedTuple):
    """Instances that move together, and the links that they need: a sync group, or one instance."""

    members: tuple[InstanceKey, ...]
    links: tuple[str, ...]
    virtual_devices: tuple[tuple[InstanceKey, str], ...] = ()
    """The members whose adverts leave with a virtual MAC address, each with its device."""

    @property
    def family(self) -> int:
        """The IP version of its adverts; :data:`ANY_FAMILY` if it has both."""
        families = {key.family for key in self.members}
        return families.pop() if len(families) == 1 else ANY_FAMILY


def family_of(address: Address) -> int:
    """Return the IP version of *address*."""
    return 4 if len(address) == 4 else 6


@final
class Timing(NamedTuple):
    """How fast a silent link is found."""

    interval: float
    """Seconds between two heartbeats, and between two probes."""
    probes: int
    """Unanswered probes after which a link has failed."""

    @classmethod
    def of(cls, specs: Collection[InstanceSpec]) -> Timing:
        """Return the timing that the fastest of *specs* needs."""
        interval = min([MAX_INTERVAL, *(max(spec.interval / 4, MIN_INTERVAL) for spec in specs)])
        bfd = [spec.fast_failover.interval / 2 for spec in specs if spec.fast_failover]
        return cls(min(interval, *bfd), 2) if bfd else cls(interval, 3)

    @property
    def undecided(self) -> float:
        """Seconds without a heartbeat on a link after which the tests have found no loser."""
        detection = (MISSED + self.probes + CONFIRMATIONS) * self.interval
        return detection + min(detection, MAX_LAG)


@final
class WatchSpec(Struct, frozen=True):
    """The directors and what they watch."""

    node: int
    """The number of this director."""
    names: dict[int, str]
    """The other directors by their numbers."""
    units: tuple[Unit, ...]
    timing: Timing
    serving: tuple[str, ...] = ()
    """The links that have virtual addresses."""
