"""The flight recorder of VRRP: the recent inputs of the state machines, and the state before them.

The result of a state machine depends only on its inputs and their times. So a start state and the
inputs after it are enough to repeat everything in a simulator: :mod:`lvskeeper.core.vrrp.replay`.
"""

from collections import deque
from collections.abc import Iterator
from enum import Enum
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.machine.fast_failover import BfdSuspicion
from lvskeeper.core.vrrp.machine.timers import Silence
from lvskeeper.core.vrrp.order import Standing
from lvskeeper.core.vrrp.spec import GroupSpec, InstanceSpec
from lvskeeper.core.vrrp.states import Cause, Fault, Occasion, State
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import NO_ADDRESS, Address

MAX_INPUTS: Final = 20_000
"""Inputs of one segment. Two segments are kept, so that at least this many are always available."""


@final
class Checkpoint(NamedTuple):
    """An instance between two inputs. A time is ``None`` if it never was, or never comes.

    It is a tuple, because hundreds of them are created between two packets.
    """

    spec: InstanceSpec
    grouped: bool
    source: Address
    state: State
    since: float | None
    last_event_at: float | None
    started: bool
    deadline: float | None
    last_sent_at: float | None
    advert_interval: float
    faults: tuple[Fault, ...]
    master: Claim | None
    cause: Cause
    joining: bool
    waits_for_group: bool
    sockets_reread: bool
    wait_extended: bool
    preempt_at: float | None
    owner_demoted: bool
    owner_conflict: tuple[float, int] | None
    installing: bool = False
    installed: bool = False
    bfd_peer: Address = NO_ADDRESS
    bfd_suspicion: BfdSuspicion = BfdSuspicion()
    stalled_at: float = 0.0
    offer_ends: float | None = None
    weaker_advert_at: float | None = None
    previous_master: Address = NO_ADDRESS
    last_advert_until: float | None = None
    standing: Standing | None = None
    step_back_fault: Fault | None = None
    outranked_since: float | None = None
    plain_deadline: float | None = None
    discarded: Claim | None = None
    highest_priority: tuple[Address, int] = (NO_ADDRESS, 0)
    silence: Silence | None = None


@final
class Start(Struct, frozen=True):
    """A router between two inputs."""

    at: float
    instances: tuple[Checkpoint, ...]
    groups: tuple[tuple[GroupSpec, State], ...]
    statuses: tuple[tuple[TrackId, Status], ...]


@final
class Kind(Enum):
    """The kind of an input."""

    ADVERT = "advert"
    TIMER = "timer"
    EVENT = "event"
    """An event for one instance."""
    ALL = "all"
    """An event for all instances."""
    STATUS = "status"
    """A new status of a tracked object."""


@final
class Input(Struct, frozen=True):
    """One input of the state machines; only the fields of its kind are set."""

    kind: Kind
    key: InstanceKey | None = None
    advert: Advert | None = None
    source: Address = NO_ADDRESS
    event: str = ""
    """Name of the event's class."""
    fault: Fault | None = None
    occasion: Occasion | None = None
    by: float = 0.0
    at: float = 0.0
    track: TrackId | None = None
    status: Status | None = None
    standing: Standing | None = None


@final
class Change(Struct, frozen=True):
    """A transition that an input caused."""

    at: float
    key: InstanceKey
    old: State
    new: State
    cause: Cause


@final
class Segment(Struct, frozen=True):
    """A start state with the inputs after it; it can be replayed without other segments."""

    start: Start
    told: tuple[Input, ...]
    """The distinct inputs: adverts repeat one another."""
    times: tuple[float, ...]
    which: tuple[int, ...]
    """For each of *times*, the index of its input."""
    changes: tuple[Change, ...]
    answered: bool = False
    """Whether the inputs include the timer after ``HoldAddresses``; in older recordings a backup
    became master without one.
    """

    @property
    def inputs(self) -> Iterator[tuple[float, Input]]:
        """All inputs with their times."""
        return (
            (at, self.told[position]) for at, position in zip(self.times, self.which, strict=True)
        )


type Raw = tuple[
    Kind, InstanceKey | None, Advert | None, Address, ev.Event | None,
    tuple[TrackId, Status] | None,
]  # fmt: skip
"""An input as the tape stores it."""

TIMER: Final[Raw] = (Kind.TIMER, None, None, NO_ADDRESS, None, None)


@final
class _Open:
    def __init__(self, start: Start, limit: int) -> None:
        self.start = start
        self.times: list[float] = []
        self.raws: list[Raw] = []
        self.changes: deque[Change] = deque(maxlen=limit)

    def close(self) -> Segment:
        positions: dict[int, int] = {}
        distinct: list[Raw] = []
        which = []
        for raw in self.raws:
            position = positions.get(id(raw))
            if position is None:
                position = positions[id(raw)] = len(distinct)
                distinct.append(raw)
            which.append(position)
        return Segment(
            self.start,
            tuple(map(_input, distinct)),
            tuple(self.times),
            tuple(which),
            tuple(self.changes),
            answered=True,
        )


@final
class Tape:
    """Stores the last inputs: between *limit* and twice as many."""

    def __init__(self, limit: int = MAX_INPUTS) -> None:
        self._limit = limit
        self._segments: deque[_Open] = deque(maxlen=2)
        self._last: dict[InstanceKey, Raw] = {}
        """The last advert for each instance. Most adverts are repetitions, and share this object.
        """
        self.full = True
        """The next input needs a new segment: :meth:`begin`."""

    def begin(self, start: Start) -> None:
        """Begin a segment; only the previous segment is kept."""
        self._segments.append(_Open(start, self._limit))
        self.full = False

    def cut(self) -> None:
        """Let the next input begin a new segment, because a reload cannot be replayed."""
        self.full = True

    def note(self, now: float, raw: Raw) -> None:
        """Store an input."""
        part = self._segments[-1]
        part.times.append(now)
        part.raws.append(raw)
        if len(part.raws) >= self._limit:
            self.full = True

    def advert(self, now: float, key: InstanceKey, advert: Advert, source: Address) -> None:
        """Store an advert."""
        raw = self._last.get(key)
        if raw is None or raw[2] is not advert or raw[3] != source:
            raw = self._last[key] = (Kind.ADVERT, key, advert, source, None, None)
        self.note(now, raw)

    def changed(self, change: StateChanged, now: float) -> None:
        """Store a transition."""
        if self._segments:
            transition = Change(now, change.key, change.old, change.new, change.cause)
            self._segments[-1].changes.append(transition)

    def segments(self) -> tuple[Segment, ...]:
        """Return the stored segments as values, the older one first."""
        return tuple(part.close() for part in self._segments)


def _input(raw: Raw) -> Input:
    kind, key, advert, source, event, news = raw
    track, status = news or (None, None)
    return Input(
        kind,
        key,
        advert,
        _source(event) or source,
        type(event).__name__ if event else "",
        event.fault if isinstance(event, ev.Faulted | ev.Healed) else None,
        event.occasion if isinstance(event, ev.AnnouncementDue) else None,
        event.by if isinstance(event, ev.LoopStalled) else 0.0,
        _time(event),
        track,
        status,
        event.standing if isinstance(event, ev.Compared) else None,
    )


def _time(event: ev.Event | None) -> float:
    match event:
        case ev.MasterLost(_, at) | ev.AddressesElsewhere(at) | ev.Postponed(at) | ev.Advanced(at):
            return at
        case _:
            return 0.0


def _source(event: ev.Event | None) -> Address:
    match event:
        case ev.SourceChanged(address) | ev.MasterLost(address):
            return address
        case _:
            return NO_ADDRESS


_PLAIN: Final = {
    kind.__name__: kind
    for kind in (ev.Started, ev.Stopped, ev.AddressesLost, ev.Resumed, ev.TimerFired)
}


def event_of(recorded: Input) -> ev.Event:  # noqa: C901, PLR0911 - one case an event
    """Return the event of an input; raise ``ValueError`` if there is no such event."""
    match recorded.event:
        case "Faulted" if recorded.fault is not None:
            return ev.Faulted(recorded.fault)
        case "Healed" if recorded.fault is not None:
            return ev.Healed(recorded.fault)
        case "SourceChanged":
            return ev.SourceChanged(recorded.source)
        case "MasterLost":
            return ev.MasterLost(recorded.source, recorded.at)
        case "AddressesElsewhere":
            return ev.AddressesElsewhere(recorded.at)
        case "Postponed":
            return ev.Postponed(recorded.at)
        case "Advanced":
            return ev.Advanced(recorded.at)
        case "Compared":
            return ev.Compared(recorded.standing)
        case "AnnouncementDue" if recorded.occasion is not None:
            return ev.AnnouncementDue(recorded.occasion)
        case "LoopStalled":
            return ev.LoopStalled(recorded.by)
        case name if name in _PLAIN:
            return _PLAIN[name]()
        case name:
            raise ValueError(f"an input with the event '{name}'")
