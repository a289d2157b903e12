"""Passes on the adverts in heartbeats whose originals have not arrived.

So VRRP itself decides, as if the adverts had several ways. A copy never restarts a timer that its
original has started, so a dead master is replaced as early as without heartbeats.
"""

from math import inf
from typing import NamedTuple, final

from lvskeeper.core.vrrp.links.heartbeat import CopiedAdvert
from lvskeeper.core.vrrp.machine.contention import SILENT_AFTER
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import NO_ADDRESS, Address


class _Original(NamedTuple):
    source: Address
    resigns: bool
    received: float


class _Copies(NamedTuple):
    node: int
    since: float
    until: float


_NONE = _Original(NO_ADDRESS, resigns=False, received=-inf)


@final
class AdvertCopies:
    """The last advert of each instance, and whether it was a copy."""

    def __init__(self) -> None:
        self._originals: dict[InstanceKey, _Original] = {}
        self._copies: dict[InstanceKey, _Copies] = {}

    def on_original(self, key: InstanceKey, source: Address, priority: int, now: float) -> None:
        """Note an advert that has arrived in the usual way."""
        self._originals[key] = _Original(source, not priority, now)
        self._copies.pop(key, None)

    def is_news(self, key: InstanceKey, node: int, copy: CopiedAdvert, now: float) -> bool:
        """Return whether the instance *key* needs *copy*, which comes from the director *node*."""
        last = self._originals.get(key, _NONE)
        recent = last.source == copy.source and now - last.received < copy.interval / 2
        # A resignation may follow an advert at once, and be the first packet that the link loses.
        if recent and (copy.priority or last.resigns):
            return False
        self._originals[key] = last._replace(source=NO_ADDRESS)
        known = self._copies.get(key)
        since = known.since if known and now < known.until else now
        self._copies[key] = _Copies(node, since, now + SILENT_AFTER * copy.interval)
        return True

    def lacking(self, now: float) -> list[InstanceKey]:
        """Return the instances whose last advert was a copy."""
        return [key for key, known in self._copies.items() if now <= known.until]

    def revoke(self, key: InstanceKey, node: int) -> float | None:
        """Forget the copies of *node*; if there were any, return when the last original came."""
        if (known := self._copies.get(key)) is None or known.node != node:
            return None
        del self._copies[key]
        return self._originals.get(key, _NONE).received

    def only_copies(self, key: InstanceKey, interval: float, now: float) -> int | None:
        """Return the director of which only copies have arrived for some advert intervals."""
        known = self._copies.get(key)
        if known is None or now > known.until:
            return None
        return known.node if known.until - known.since > (SILENT_AFTER + 1.5) * interval else None
