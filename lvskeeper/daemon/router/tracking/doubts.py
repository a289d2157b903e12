"""Before a backup replaces a master, finds out whether it is about to be impaired itself.

This is the shell around :mod:`lvskeeper.core.election.shared_failure`.
"""

from collections.abc import Sequence
from typing import Final, final, override

from lvskeeper.core.election import effects as out
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime


@final
class Doubts(Component):
    """Asks the *trackers* when a master resigns or a peer recovers, and informs the election."""

    def __init__(self, shared: Shared, *trackers: Component) -> None:
        super().__init__(shared)
        self._trackers: Final = trackers

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if isinstance(effect, fx.PeerResigned) and effect.obeyed:
            self._recheck(effect.key)

    @override
    def on_election(self, effect: out.Effect) -> None:
        if isinstance(effect, out.Recheck):
            self._recheck(effect.key)

    def _recheck(self, key: InstanceKey) -> None:
        for track in self._instances.core.impairing_tracks(key):
            for tracker in self._trackers:
                tracker.recheck(track)

    @override
    def before_takeover(self, keys: Sequence[InstanceKey], now: float) -> None:
        for track in {
            track for key in keys for track in self._instances.core.impairing_tracks(key)
        }:
            is_doubted = any(tracker.is_doubted(track, now) for tracker in self._trackers)
            self._election.set_doubt(track, is_doubted=is_doubted)
