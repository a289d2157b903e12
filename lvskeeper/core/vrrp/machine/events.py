"""Events that a VRRP instance handles: one class per event."""

from typing import final

from msgspec import Struct

from lvskeeper.core.vrrp.order import Standing
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import Fault, Occasion
from lvskeeper.core.vrrp.tracking.priority import TrackingResult
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.units import Address


@final
class Started(Struct, frozen=True):
    """The instance starts to take part; leftover addresses are already removed."""

    succeeds: bool = False
    """Another instance of this router was master with the same addresses until now."""


@final
class Stopped(Struct, frozen=True):
    """The instance stops; a master resigns first."""


@final
class AdvertHeard(Struct, frozen=True):
    """A valid advert came from *source*."""

    advert: Advert
    source: Address


@final
class MasterLost(Struct, frozen=True):
    """No BFD packet came from the router *address*: its session timed out at the time *at*.

    Send it for a timeout only. If the other side ends the session, it is alive.
    """

    address: Address
    at: float


@final
class TimerFired(Struct, frozen=True):
    """The deadline of the instance is reached."""


@final
class Faulted(Struct, frozen=True):
    """There is a new reason for FAULT."""

    fault: Fault


@final
class Healed(Struct, frozen=True):
    """A reason for FAULT is gone."""

    fault: Fault


@final
class Judged(Struct, frozen=True):
    """Tracking has a new result for the instance."""

    tracking: TrackingResult


@final
class SourceChanged(Struct, frozen=True):
    """The source address of sent adverts changed, or is gone (``NO_ADDRESS``)."""

    source: Address


@final
class AddressesLost(Struct, frozen=True):
    """Another program removed addresses that the instance holds."""


@final
class AddressesElsewhere(Struct, frozen=True):
    """Another virtual router's master holds all addresses of this backup, at least to *until*."""

    until: float


@final
class Postponed(Struct, frozen=True):
    """The take-over that is due must wait until the time *until*; see :mod:`.election.waits`."""

    until: float


@final
class Advanced(Struct, frozen=True):
    """The copies of adverts no longer count, so a backup takes over at the time *at*."""

    at: float


@final
class Compared(Struct, frozen=True):
    """The condition of this director or of a peer has changed; ``None`` leaves all to VRRP."""

    standing: Standing | None


@final
class AnnouncementDue(Struct, frozen=True):
    """The neighbours may have lost their entries for the addresses, so announce them again."""

    occasion: Occasion


@final
class Resumed(Struct, frozen=True):
    """The machine was suspended, and its monotonic clock stood still meanwhile."""


@final
class LoopStalled(Struct, frozen=True):
    """The event loop was blocked for *by* seconds: a tick came that late. Send this event first."""

    by: float


@final
class TakeOver(Struct, frozen=True):
    """All members of the sync group want to be master."""


@final
class StandBack(Struct, frozen=True):
    """Another member of the sync group is not master, or no longer."""


@final
class Offered(Struct, frozen=True):
    """Another member of the sync group offers its role to healthy routers, until *until*."""

    until: float


@final
class Reconfigured(Struct, frozen=True):
    """A reload gave the instance another *spec* with the same key and version."""

    spec: InstanceSpec
    tracking: TrackingResult
    """The result of tracking with the new *spec*."""
    grouped: bool = False
    """Whether it is a member of a sync group now."""


type Event = (
    Started
    | Stopped
    | AdvertHeard
    | MasterLost
    | TimerFired
    | Faulted
    | Healed
    | Judged
    | SourceChanged
    | AddressesLost
    | AddressesElsewhere
    | Postponed
    | Advanced
    | Compared
    | AnnouncementDue
    | Resumed
    | LoopStalled
    | TakeOver
    | StandBack
    | Offered
    | Reconfigured
)
