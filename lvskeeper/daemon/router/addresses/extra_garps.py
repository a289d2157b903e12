"""``garp_extra_if``: announce a master's addresses on the interfaces without adverts."""

from math import inf
from typing import Final, final, override
from weakref import WeakKeyDictionary

from lvskeeper.core.vrrp.announce import Announcement
from lvskeeper.daemon.router.base.component import Component, Shared
lazy from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime


@final
class ExtraGarps(Component):
    """Announces one address on each such interface, so that switches keep its MAC address."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._announcer: Final = shared.announcer
        self._sent_at: Final[WeakKeyDictionary[InstanceRuntime, float]] = WeakKeyDictionary()

    @override
    def upkeep(self, now: float) -> None:
        for key, runtime in self._instances.runtimes.items():
            period = runtime.config.extra_refresh
            if not period or not self._instances.is_master(key):
                continue
            if now >= self._sent_at.get(runtime, -inf) + period:
                self._sent_at[runtime] = now
                first = {place.interface: place for place in reversed(runtime.places)}
                first.pop(runtime.device, None)
                self._announcer.send(Announcement(key, place) for place in first.values())
