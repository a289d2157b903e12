"""The message that directors send each other over every link.

On the wire it is ``lvs1``, then the first 16 bytes of an HMAC-SHA256 over the rest, then the fields
as a MessagePack array. Later versions may append fields. The clocks need not agree: a time is
either an age, or returns to the director whose clock it came from.
"""

import hmac
from typing import Final, NamedTuple, final

import msgspec
from msgspec import Struct

from lvskeeper.core.vrrp.order import Condition

MAGIC: Final = b"lvs1"
SIGNATURE_SIZE: Final = 16
MAX_REPORTED: Final = 80
"""Instances in the reports of one heartbeat; a report itself counts as :data:`REPORT_SIZE`."""
REPORT_SIZE: Final = 6
MAX_ADVERTS: Final = 16
"""Adverts in one heartbeat. With these limits it fits into the smallest MTU of IPv6."""


@final
class UnitReport(NamedTuple):
    """The state of instances that need the same links, and are in the same condition.

    1.0.0 refuses a longer report, so new fields belong in :class:`Detail`.
    """

    instances: tuple[int, ...]
    """The :attr:`~.InstanceSpec.number` of each."""
    master: bool
    able: bool
    """Whether they could take over, if their links work."""
    impaired: bool
    """Whether they are impaired for another reason than a link."""
    unused: int
    """It keeps the position of *age*."""
    age: float
    """Seconds since all other links were last known to work."""


@final
class Detail(Struct, frozen=True, array_like=True):
    """The rest of a :class:`UnitReport`."""

    second_numbers: tuple[int, ...]
    """The :attr:`~.InstanceSpec.second_number` of each instance."""
    condition: Condition
    vouches: bool = True
    """Whether it has evidence that it can serve, so that copies of its adverts may count."""
    doubts: bool = False
    """Whether adverts are missing, so that all directors must test whether they pass IP."""
    tested: bool = False
    """Whether that test has a result now."""
    has_adverts: bool = False
    """Whether it has ever received an original advert."""
    has_mac_frames: bool = False
    """Whether a peer's frames arrive from the virtual MAC addresses of these instances."""


@final
class Neighbours(NamedTuple):
    """The machines on a link that a director knows."""

    hosts: tuple[bytes, ...] = ()
    gateways: tuple[bytes, ...] = ()


@final
class CopiedAdvert(NamedTuple):
    """An advert that the sender has just sent in the usual way, too."""

    instance: int
    priority: int
    interval: float
    source: bytes


@final
class Heartbeat(Struct, frozen=True, array_like=True):
    """One message. Its copies on several links differ in what concerns the link."""

    node: int
    session: int
    """A random number that changes when the sender restarts."""
    serial: int
    sent: float
    """The sender's clock."""
    interval: float
    echoes: dict[int, float] = {}
    """By session, the *sent* of the last heartbeat that the sender has received on this link."""
    neighbours: tuple[bytes, ...] = ()
    """Addresses on this link. A backup sees no traffic, so it knows few itself."""
    reports: tuple[UnitReport, ...] = ()
    adverts: tuple[CopiedAdvert, ...] = ()
    details: tuple[Detail, ...] = ()
    """One for each of the *reports*."""
    gateways: tuple[bytes, ...] = ()
    network: int = 0
    """Stands for the link, so that a heartbeat proves nothing on another one."""
    datagrams: tuple[int, ...] = ()
    """The sessions whose heartbeats arrive on this link as UDP."""
    elsewhere: dict[str, Neighbours] = {}
    """The neighbours on links that pass no heartbeats, by the names of the links."""
    latest: dict[int, float] = {}
    """As *echoes*, but from any link."""
    virtual_mac: int | None = None
    """The number of the instance from whose virtual MAC address this frame has left."""


_DECODER: Final = msgspec.msgpack.Decoder(Heartbeat)


def encode(heartbeat: Heartbeat, token: bytes) -> bytes:
    """Return *heartbeat*, signed with *token*."""
    body = msgspec.msgpack.encode(heartbeat)
    return MAGIC + _signature(body, token) + body


def decode(data: bytes, token: bytes) -> Heartbeat | None:
    """Return the heartbeat in *data*; ``None`` unless it is signed with *token*."""
    start = len(MAGIC) + SIGNATURE_SIZE
    if not hmac.compare_digest(data[:start], MAGIC + _signature(data[start:], token)):
        return None
    try:
        return _DECODER.decode(data[start:])
    except msgspec.DecodeError:
        return None


def _signature(body: bytes, token: bytes) -> bytes:
    return hmac.digest(token, MAGIC + body, "sha256")[:SIGNATURE_SIZE]
