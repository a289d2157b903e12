"""A link that has lost its carrier several times: it may do so again right after a take-over."""

from collections.abc import Iterable
from typing import Final, final, override

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime


@final
class FlappingLinks(Component):
    """Keeps the instances that need such a link from replacing a master that works."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._links: Final = shared.links
        self._waiting: Final[set[InstanceKey]] = set()

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        # A link that returns changes one of these, and the peers must see the wait with it.
        if isinstance(effect, fx.FaultsChanged | fx.ImpairmentsChanged | fx.PriorityChanged):
            self._report([runtime.key], self._driver.now)

    @override
    def upkeep(self, now: float) -> None:
        if self._waiting:
            with self._driver.turn():
                self._report([*self._waiting], now)

    def _report(self, keys: Iterable[InstanceKey], now: float) -> None:
        flapping = self._links.flapping(now)
        for key in keys:
            self._waiting.discard(key)
            if key in self._instances.machines:
                if names := ", ".join(sorted(flapping & self._links_of(key))):
                    self._waiting.add(key)
                self._election.set_flapping(key, names and f"its link flaps ({names})")

    def _links_of(self, key: InstanceKey) -> set[str]:
        config, tracks = self._instances.runtimes[key].config, self._instances.core.tracks(key)
        names = {track.id.name for track, _ in tracks if track.id.kind is TrackKind.INTERFACE}
        names.update(config.other_links.values())
        if config.track_primary:
            names.add(key.interface)
        return names
