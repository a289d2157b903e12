"""What the driver passes on to the features."""

from collections.abc import Sequence
from typing import Protocol

from lvskeeper.core.election import effects as out
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.states import Fault
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.peer_message import PeerMessage
from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.units import Address


class Listener:
    """Its methods do nothing unless overridden. They run between adverts, so they must be quick."""

    def install(self, runtime: InstanceRuntime) -> Fault | None:
        """Install what *runtime* needs as master; return the fault if the kernel refuses it."""

    def release(self, runtime: InstanceRuntime) -> None:
        """Remove what :meth:`install` has installed."""

    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        """Handle what the state machine of an instance reports, such as a transition."""

    def on_group(self, change: fx.GroupChanged) -> None:
        """Handle a transition of a sync group."""

    def on_election(self, effect: out.Effect) -> None:
        """Handle an effect of the election that is no event and no packet."""

    def before_takeover(self, keys: Sequence[InstanceKey], now: float) -> None:
        """Give the election fresh facts, because the timers of the backups *keys* have expired."""

    def on_peer_message(self, key: InstanceKey, message: PeerMessage, source: Address) -> None:
        """Handle an authentic message of a peer that is no advert; the driver is in a turn."""

    def on_other_addresses(self, runtime: InstanceRuntime) -> None:
        """Handle an advert whose addresses differ from the configuration or the last advert."""

    def on_other_vrid(self, socket: SocketKey, packet: Received) -> None:
        """Handle an advert that belongs to no instance."""

    def on_tick(self, now: float) -> None:
        """Do a check at least twice in each advert interval, and once a second."""


class LinkHeartbeats(Protocol):
    """``watch_links`` sees every advert. To show each one to all listeners would cost too much."""

    def on_sent(self, key: InstanceKey, priority: int, source: Address) -> None:
        """Handle an advert that is being sent."""

    def on_advert(self, key: InstanceKey, source: Address, priority: int, now: float) -> None:
        """Handle an advert that has arrived."""
