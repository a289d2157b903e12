"""Messages between the bfd role and the roles that use its sessions: router and IPVS process.

The messages bypass the supervisor, so that a busy supervisor delays none of them. Each message has
the complete state of its object, and a process that starts gets all of them again.
"""

from enum import StrEnum
from typing import final

import msgspec

from lvskeeper.units import Address


@final
class SessionStatus(StrEnum):
    """What a session says about its neighbour."""

    UP = "up"
    DOWN = "down"
    """The neighbour, or the path to it, has failed."""
    ADMIN_DOWN = "admin_down"
    """The neighbour shut the session down on purpose, which is no failure (RFC 5882, section 3.2).
    As in keepalived, trackers and checks stay as they are."""


@final
class SessionChanged(msgspec.Struct, frozen=True, tag=True):
    """Bfd to router and IPVS process: the status of a ``bfd_instance``.

    There is no message before the status is known: a new session first gets time to come up.
    """

    name: str
    status: SessionStatus
    reason: str
    """``no packet for 152 ms``; empty if the session is up."""
    since: float
    """Time of the change, on the monotonic clock."""


@final
class MasterChanged(msgspec.Struct, frozen=True, tag=True):
    """Bfd to router: the status of the session to a VRRP master that the router watches.

    There is no message before the session is up for the first time.
    """

    interface: str
    master: Address
    status: SessionStatus
    silent: bool
    """Whether the master's packets stopped arriving. If this is false while the status is DOWN, the
    master took the session down itself, so it is alive."""
    reason: str
    since: float
    """Time of the change, on the monotonic clock."""
    detection: float
    """Seconds without a packet after which the session goes down."""


@final
class MasterWatch(msgspec.Struct, frozen=True):
    """A session from a VRRP backup to the current master."""

    interface: str
    source: Address
    """The address from which the backup would send adverts."""
    master: Address
    """The source address of the master's adverts."""
    interval: float
    """Seconds between two packets, in both directions."""
    multiplier: int = 3
    """After this many missing packets the session goes down."""


@final
class MasterAddress(msgspec.Struct, frozen=True):
    """An address from which this machine sends adverts as a master: backups may watch it."""

    interface: str
    source: Address
    interval: float
    """Seconds. The shortest interval between two packets that this machine offers."""
    multiplier: int = 3


@final
class VrrpSessions(msgspec.Struct, frozen=True, tag=True):
    """Router to bfd: all sessions that VRRP needs now; this replaces the list before.

    Sessions in both lists stay as they are. Several instances may share a session: the bfd role
    merges entries with the same addresses and uses the shortest interval.
    """

    watches: tuple[MasterWatch, ...] = ()
    masters: tuple[MasterAddress, ...] = ()
    vrfs: tuple[int, ...] = ()
    """Indices of the VRFs of their interfaces."""


@final
class FindOverdue(msgspec.Struct, frozen=True, tag=True):
    """Router to bfd: send :class:`Overdue` now."""


@final
class Overdue(msgspec.Struct, frozen=True, tag=True):
    """Bfd to router: the configured sessions that are up, but have missed a packet."""

    down_at: dict[str, float]
    """By their names: when each goes down without a packet, on the monotonic clock."""


@final
class Started(msgspec.Struct, frozen=True, tag=True):
    """First message of each process: the other side sends everything that it knows again."""

    pid: int


type FromBfd = SessionChanged | MasterChanged | Overdue | Started
type ToBfd = VrrpSessions | FindOverdue | Started
