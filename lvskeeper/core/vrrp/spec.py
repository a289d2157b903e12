"""The settings of VRRP instances and sync groups, as the router role receives them."""

from enum import Enum
from itertools import filterfalse
from typing import final
from zlib import crc32

from msgspec import Struct, field

from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import Track, TrackId, TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import NO_ADDRESS, Address, is_link_local


@final
class Start(Enum):
    """The ``state`` keyword: how soon an instance may take over after its start."""

    MASTER = "MASTER"
    BACKUP = "BACKUP"


@final
class AnnounceSpec(Struct, frozen=True):
    """How addresses are announced (``garp_*``, ``gna_*``). Times are in seconds."""

    repeat: int = 5
    """Announcements of each address in a burst."""
    delay: float = 5.0
    """Time from a burst to its repetition; 0 disables the repetition."""
    refresh: float = 0.0
    """Time between two refreshes by a master; 0 disables them."""
    refresh_repeat: int = 1
    lower_prio_repeat: int = 5
    """Announcements of each address after another router claimed it with a lower priority."""
    lower_prio_delay: float = 5.0
    garp_interval: float = 0.0
    """Shortest time between two GARPs on one interface (or in one *spacing* group)."""
    gna_interval: float = 0.0
    spacing: str = ""
    """``garp_group``: interfaces with the same name here share their spacing. Empty: not shared."""


@final
class FastFailover(Struct, frozen=True):
    """A backup watches its master by BFD, and need not wait for the master-down time."""

    interval: float = 0.02
    """Seconds between two BFD packets."""
    multiplier: int = 3
    """The master is dead after this many missing packets."""


@final
class InstanceSpec(Struct, frozen=True):
    """One VRRP instance. Times are in seconds; the defaults are keepalived's.

    Some keywords imply values for others: a missing ``priority`` (255 with ``state MASTER``), a
    missing ``state`` (MASTER with priority 255), and ``vrrp_strict``. The configuration resolves
    them before it creates this object.
    """

    key: InstanceKey
    name: str
    source: Address = NO_ADDRESS
    """The source address of sent adverts, which decides between equal priorities.

    Without it, the instance is in FAULT until the router process reports an address.
    """
    version: int = 2
    priority: int = 100
    interval: float = 1.0
    """``advert_int``."""
    start: Start = Start.BACKUP
    preempt: bool = True
    preempt_delay: float = 0.0
    """How long to accept a master of lower priority, from its first received advert."""
    addresses: tuple[Address, ...] = ()
    """The addresses in adverts."""
    accept: bool = True
    """Whether a master answers at its VIPs; the router process sets up the firewall for it."""
    down_timer_adverts: int = 3
    lower_prio_no_advert: bool = False
    higher_prio_send_advert: bool = False
    owner_ignore_adverts: bool = False
    timer_expired_backup: int = 0
    """The highest priority among the other routers; 0 disables the check. A master that was blocked
    for longer than that router's master-down time becomes backup before it sends again.
    """
    announce: AnnounceSpec = field(default_factory=AnnounceSpec)
    tracks: tuple[Track, ...] = ()
    fast_failover: FastFailover | None = None
    scripted: tuple[State, ...] = ()
    """The states other than MASTER for which its unit runs a script or writes to a FIFO; INIT
    stands for the stop. Such a script needs the time that keepalived leaves it before the next
    ``notify_master``, so the faster ways to become master do not apply.
    """
    primary_only: bool = False
    """Whether its unit tracks something with that keyword."""

    @property
    def number(self) -> int:
        """The number by which all directors know the instance, whatever they call it."""
        return crc32(bytes((self.key.family, self.key.vrid)) + min(self.addresses, default=b""))

    @property
    def second_number(self) -> int:
        """A number for the time in which one director's file has a lower address; 0 for none.

        Like the first, it is equal only if the instances share an address.
        """
        highest = max(filterfalse(is_link_local, self.addresses), default=None)
        return crc32(bytes((self.key.family, self.key.vrid)) + highest) if highest else 0

    @property
    def owner(self) -> bool:
        """Whether this router owns the virtual addresses."""
        return self.priority == OWNER

    @property
    def services(self) -> tuple[TrackId, ...]:
        """The tracked virtual servers."""
        return tuple(track.id for track in self.tracks if track.id.kind is TrackKind.SERVICE)

    @property
    def preempts(self) -> bool:
        """Whether to replace a master of lower priority, as an owner does (RFC 5798 6.1).

        With ``primary_only``, a director that returns may be a stale primary, so none does.
        """
        return (self.preempt or self.owner) and not self.primary_only

    @property
    def effective_preempt_delay(self) -> float:
        """The effective ``preempt_delay``: keepalived applies it with ``state BACKUP`` only."""
        return self.preempt_delay if self.preempts and self.start is Start.BACKUP else 0.0


@final
class GroupSpec(Struct, frozen=True):
    """One sync group."""

    name: str
    members: tuple[InstanceKey, ...]
    tracks: tuple[Track, ...] = ()
    """What all members track in addition to their own tracks; its weights always count."""
    tracking_weight: bool = False
    """``sync_group_tracking_weight``: let the weights of the members' own tracks count too."""
