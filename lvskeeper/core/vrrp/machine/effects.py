"""Effects that the VRRP state machines return: one class per effect, applied in list order.

The first four are work for the kernel, :class:`RecheckTimer` is work for the event loop, and
:class:`WatchMaster` is work for BFD. The others report what happened, for logs, notify scripts and
counters.
"""

from typing import final

from msgspec import Struct

from lvskeeper.core.vrrp.machine.contention import Contention
from lvskeeper.core.vrrp.states import Cause, Fault, Occasion, State
from lvskeeper.core.vrrp.tracking.priority import PrioritySum
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import NO_ADDRESS, Address


@final
class SendAdvert(Struct, frozen=True):
    """Send an advert now, with this priority and the configured interval and addresses."""

    key: InstanceKey
    priority: int


@final
class HoldAddresses(Struct, frozen=True):
    """Install the addresses, routes and rules; those that exist already may stay.

    If the kernel refuses one, send ``Faulted`` to the instance. Then call ``on_timer`` immediately:
    a backup becomes master if it received no ``Faulted``.
    """

    key: InstanceKey


@final
class ReleaseAddresses(Struct, frozen=True):
    """Stop the announcements, and remove the rules, routes and addresses."""

    key: InstanceKey


@final
class Announce(Struct, frozen=True):
    """Announce the addresses to the neighbours; the announcement planner handles this effect."""

    key: InstanceKey
    occasion: Occasion


@final
class RecheckTimer(Struct, frozen=True):
    """Read all waiting packets, then call ``on_timer`` immediately: an advert may be among them."""

    key: InstanceKey


@final
class WatchMaster(Struct, frozen=True):
    """Watch the router *address* by BFD instead of the previous one; ``NO_ADDRESS`` ends it.

    Send ``MasterLost`` if the session times out.
    """

    key: InstanceKey
    address: Address


@final
class StateChanged(Struct, frozen=True):
    """The instance changed from state *old* to *new*."""

    key: InstanceKey
    old: State
    new: State
    cause: Cause
    priority: int
    """The effective priority of this instance."""
    peer: Address = NO_ADDRESS
    """Sender of the advert that caused the change, if any."""
    peer_priority: int = 0


@final
class Late(Struct, frozen=True):
    """The timer fired *by* seconds late because this process was slow, not the peer."""

    key: InstanceKey
    state: State
    by: float


@final
class Extended(Struct, frozen=True):
    """A backup whose timer was late waits once more, until *until*, before it takes over."""

    key: InstanceKey
    until: float


@final
class ContentionBegan(Struct, frozen=True):
    """Two masters advertise at the same time."""

    key: InstanceKey
    contention: Contention


@final
class ContentionEnded(Struct, frozen=True):
    """One of two masters stopped advertising or yielded."""

    key: InstanceKey
    contention: Contention
    lasted: float


@final
class MasterLearned(Struct, frozen=True):
    """A backup found a master, or a new master."""

    key: InstanceKey
    address: Address
    priority: int
    before: Address
    """The previous master, or ``NO_ADDRESS``."""


@final
class FalseAlarm(Struct, frozen=True):
    """The *master* sent an advert after its BFD timeout, so BFD is ignored for *pause* seconds."""

    key: InstanceKey
    master: Address
    pause: float


@final
class PeerResigned(Struct, frozen=True):
    """An advert of priority 0 arrived: its sender resigns."""

    key: InstanceKey
    source: Address
    obeyed: bool
    """False if *source* is not the current master, because that master is still active."""


@final
class IntervalLearned(Struct, frozen=True):
    """A version 3 backup adopted a new advert interval from its master (seconds)."""

    key: InstanceKey
    old: float
    new: float


@final
class LowerDiscarded(Struct, frozen=True):
    """A backup received a lower priority than its own and will take over; sent once per peer."""

    key: InstanceKey
    source: Address
    priority: int


@final
class LowerReceived(Struct, frozen=True):
    """A master received an advert from a weaker master, which must yield."""

    key: InstanceKey
    source: Address
    priority: int


@final
class OwnAddressReceived(Struct, frozen=True):
    """A master received its own priority from its own address, a duplicate; sent once per state."""

    key: InstanceKey


@final
class OwnerConflict(Struct, frozen=True):
    """A second address owner does not yield, so use priority 254 until that owner is silent."""

    key: InstanceKey
    rival: Address


@final
class PreemptDelayStarted(Struct, frozen=True):
    """A backup accepts a master of lower priority until *until*."""

    key: InstanceKey
    until: float


@final
class PreemptDelayEnded(Struct, frozen=True):
    """The preempt delay ended, or a master of at least equal priority made it unnecessary."""

    key: InstanceKey


@final
class PriorityChanged(Struct, frozen=True):
    """The effective priority changed from *old* to the total of *new*."""

    key: InstanceKey
    state: State
    old: int
    new: PrioritySum


@final
class FaultsChanged(Struct, frozen=True):
    """The reasons for FAULT changed; an empty set means that none is left."""

    key: InstanceKey
    faults: frozenset[Fault]


@final
class ImpairmentsChanged(Struct, frozen=True):
    """The impairments changed; an empty set means that none is left."""

    key: InstanceKey
    impairments: frozenset[Fault]


@final
class GroupChanged(Struct, frozen=True):
    """A sync group, with all its members, changed from *old* to *new*."""

    name: str
    old: State
    new: State


type Effect = (
    SendAdvert
    | HoldAddresses
    | ReleaseAddresses
    | Announce
    | RecheckTimer
    | WatchMaster
    | StateChanged
    | Late
    | Extended
    | ContentionBegan
    | ContentionEnded
    | MasterLearned
    | FalseAlarm
    | PeerResigned
    | IntervalLearned
    | LowerDiscarded
    | LowerReceived
    | OwnAddressReceived
    | OwnerConflict
    | PreemptDelayStarted
    | PreemptDelayEnded
    | PriorityChanged
    | FaultsChanged
    | ImpairmentsChanged
    | GroupChanged
)
