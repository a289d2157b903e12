"""Announces virtual addresses to the neighbours, at the times that the planner sets."""

from collections.abc import Callable, Iterable
from typing import Final, final

from lvskeeper.core.vrrp.announce import Announcement, Place, Planner
from lvskeeper.core.vrrp.states import Occasion
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.vrrp.garp_sender import GarpSender
from lvskeeper.daemon.router.vrrp.instances import Instances
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import VrrpAnnounceFailed


@final
class Announcer:
    """Owns the plans and the sockets of all announcements."""

    def __init__(self, instances: Instances, emit: Callable[[Event], None]) -> None:
        self._instances: Final = instances
        self._emit: Final = emit
        self._planner: Final = Planner()
        self._sender: Final = GarpSender(self._on_failure)

    def prepare(self) -> None:
        """Open sockets for the present instances."""
        runtimes = self._instances.runtimes.values()
        self._sender.prepare(place.interface for runtime in runtimes for place in runtime.places)

    def plan(self, key: InstanceKey, occasion: Occasion, now: float) -> None:
        """Plan the announcements of the instance *key* for *occasion*."""
        runtime = self._instances.runtimes[key]
        spec = runtime.config.spec.announce
        vmacs = runtime.config.virtual_macs
        self._planner.announce(key, spec, runtime.places, occasion, now, vmacs=vmacs)

    def stop(self, key: InstanceKey) -> None:
        """Cancel the planned announcements of the instance *key*."""
        self._planner.stop(key)

    def deadline(self) -> float:
        """Return when :meth:`send_due` has something to send."""
        return self._planner.deadline()

    def send_due(self, now: float) -> None:
        """Send a portion of the announcements that are due."""
        self._sender.announce(self._planner.on_timer(now))

    def send(self, announcements: Iterable[Announcement]) -> None:
        """Send *announcements* now, outside any plan."""
        self._sender.announce(announcements)

    def last(self, key: InstanceKey, place: Place) -> float | None:
        """Return when the master *key* last announced *place* by its plan."""
        return self._planner.last(key, place)

    def on_link_up(self, interface: str, now: float) -> None:
        """Announce more often on *interface* for a while."""
        self._planner.on_link(interface, now)

    def on_link_gone(self, interface: str) -> None:
        """Close the socket of *interface*: it is gone, or another one has its name."""
        self._sender.forget(interface)

    def close(self) -> None:
        """Close all sockets."""
        self._sender.close()

    def _on_failure(self, key: InstanceKey, device: str, reason: str) -> None:
        if (runtime := self._instances.runtimes.get(key)) is not None:
            self._emit(VrrpAnnounceFailed(runtime.name, device, reason))
