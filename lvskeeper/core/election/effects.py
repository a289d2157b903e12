"""What the election asks of the router process, besides events for the instances."""

from typing import NamedTuple, final

from lvskeeper.core.vrrp.machine.router import Apply
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.peer_message import PeerMessage


@final
class SendMessage(NamedTuple):
    """Send *message* in the way of the adverts of the instance *key*."""

    key: InstanceKey
    message: PeerMessage


@final
class NeedServices(NamedTuple):
    """Ask the IPVS process what it serves, and give the result to ``on_services``."""


@final
class ProbeAddress(NamedTuple):
    """Ask by ARP or neighbour discovery whether a machine has the address of the instance *key*."""

    key: InstanceKey


@final
class Recheck(NamedTuple):
    """Bring up to date what the instance *key* tracks with ``weight impaired``."""

    key: InstanceKey


@final
class Waits(NamedTuple):
    """The instance *key* does not take over, although VRRP would."""

    key: InstanceKey
    reason: str


@final
class WaitExpired(NamedTuple):
    """The instance *key* no longer waits for the master's state that it is *lacking*."""

    key: InstanceKey
    lacking: str


type Effect = Apply | SendMessage | NeedServices | ProbeAddress | Recheck | Waits | WaitExpired
