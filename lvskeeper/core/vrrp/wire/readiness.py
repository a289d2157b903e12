"""Whether a peer is ready to take over: the question, and its answer.

Both are MessagePack arrays in a :mod:`~lvskeeper.core.vrrp.wire.peer_message`. Later versions may
append fields.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Final, final
from zlib import crc32

from msgspec import Struct

from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.wire.service_report import number_of
from lvskeeper.units import Address, format_count

MAX_LISTED: Final = 120
"""Virtual servers that an answer lists. Of more, it has only their number and a checksum."""
MAX_EXCLUDED: Final = 8
MAX_NAMES: Final = 6
"""Resources or failures that an answer lists one by one."""
MAX_TEXT: Final = 240
"""Bytes of a text in an answer."""
MAX_NAMED: Final = 3
"""Missing virtual servers that a verdict names."""
UNASKED: Final = -1
"""The serial of an introduction: an answer to no question."""


@final
class Question(Struct, frozen=True, array_like=True):
    """Asks the other routers of an instance whether they could be its master."""

    serial: int
    with_services: bool = False
    """Whether the answer must have :class:`Services`, for which it waits for the IPVS process."""


@final
class Services(Struct, frozen=True, array_like=True):
    """The virtual servers that a director serves."""

    count: int
    checksum: int
    numbers: tuple[int, ...] | None
    problem: str = ""
    """Why it may lose connections, or does not know its virtual servers."""

    @classmethod
    def of(cls, names: Collection[str], problem: str = "") -> Services:
        """Return the summary of the virtual servers *names*."""
        checksum = crc32("\n".join(sorted(names)).encode())
        numbers = tuple(map(number_of, names)) if len(names) <= MAX_LISTED else None
        return cls(len(names), checksum, numbers, shortened(problem))


@final
class Resources(Struct, frozen=True, array_like=True):
    """The state of the ``vrrp_resource`` blocks of an instance or its sync group."""

    started: bool
    work: bool
    """Whether their checks have also passed a whole interval after their starts."""
    failing: bool
    """Whether the director is impaired because one does not start."""
    may_run: bool
    """Whether the stop of one has still to succeed."""
    occupied: bool
    """Whether a new master should wait for that, because its time is not up."""
    starts: int
    """How many start commands have ended."""
    has_worked: bool
    """Whether they have taken effect here, and on no peer since."""
    unfit: bool
    """Whether the director would lose the role even without them."""
    names: frozenset[int] = frozenset()
    """Of those in its file, by :func:`numbers_of_names`."""
    service_fails: bool = False
    """Whether all that have failed have a stop, so that no cloud's API seems to be down."""


@final
class Answer(Struct, frozen=True, array_like=True):
    """The state of one instance on the director *name*."""

    serial: int
    name: str
    instance: int
    """Its :attr:`~.InstanceSpec.number`."""
    priority: int
    problem: str
    """Why it should not be master, as a clause without subject."""
    unused: bool
    """It keeps the positions of the later fields."""
    services: Services | None
    condition: Condition
    failures: str = ""
    """The tracked objects that lower its priority."""
    excluded: tuple[int, ...] = ()
    """Some of its addresses that adverts do not list, by :func:`numbers_of`."""
    resources: Resources | None = None
    """``None`` if it has none; all members of a sync group have the same."""
    has_rival: bool = False
    """Whether it is master, but a second one whose adverts do not arrive draws the clients."""
    failed: frozenset[int] = frozenset()
    """The *failures*, by :func:`numbers_of_names`."""
    lacks_orders: bool = False
    """Whether it waits for the operators' orders, but not for connections."""
    healthy_priority: int = 0
    """Its priority while no tracked object fails."""


def numbers_of_names(names: Iterable[str]) -> frozenset[int]:
    """Return the numbers that stand for *names*; the last ones of a long list share one."""
    listed = sorted(names)
    shared = filter(None, ["\n".join(listed[MAX_NAMES:])])
    return frozenset(map(number_of, (*listed[:MAX_NAMES], *shared)))


def shortened(text: str) -> str:
    """Return as much of *text* as fits into an answer."""
    return text.encode()[:MAX_TEXT].decode(errors="ignore")


def numbers_of(addresses: Iterable[Address]) -> frozenset[int]:
    """Return the numbers that stand for *addresses* in an answer."""
    return frozenset(map(crc32, addresses))


def missing_services(own: Collection[str], name: str, theirs: Services) -> Iterator[str]:
    """Yield what the peer *name* lacks of the virtual servers *own*, and its problem."""
    if theirs.numbers is not None:
        missing = sorted(service for service in own if number_of(service) not in theirs.numbers)
        more = f" and {len(missing) - MAX_NAMED} more" if len(missing) > MAX_NAMED else ""
        if missing:
            yield f"{name} does not serve {', '.join(missing[:MAX_NAMED])}{more}"
    elif theirs.checksum != Services.of(own).checksum and theirs.count <= len(own):
        served = format_count(theirs.count, "virtual server")
        yield f"{name} serves {served}, which are not the {len(own)} of this director"
    if theirs.problem:
        yield f"on {name}, {theirs.problem}"
