"""What ran when, and how that differs between keepalived and lvskeeper in one step."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import combinations, zip_longest
from typing import Final, NamedTuple

EARLY_TOLERANCE: Final = 0.2
"""Seconds by which a head start may be shorter. Events that are closer have no fixed order."""
EARLY_SHARE: Final = 0.1
"""It may also be shorter by this share: on a busy machine, keepalived's long waits grow."""
BURST_PAUSE: Final = 0.15
"""Seconds. keepalived's events belong together while no pause between them is longer."""
LATE_TOLERANCE: Final = 0.5
"""Seconds by which an event may come later, counted from the first event of its step."""
SIGNAL: Final = "signal"
CHECK: Final = "check"
READER: Final = "reader starts"
MISSING, EXTRA, KILLED, ORDER, EARLY, LATE = "missing", "extra", "killed", "order", "early", "late"


@dataclass(frozen=True, order=True)
class Event:
    """The start of a script, a line that a FIFO's reader got, or the cause of a step."""

    time: float
    machine: str
    text: str
    """For a notify script: its instance or group, its keyword, and the daemon's arguments."""
    end: float | None = field(default=None, compare=False)
    """When a notify script ended by itself."""

    @property
    def name(self) -> tuple[str, str]:
        return self.machine, self.text

    @property
    def is_check(self) -> bool:
        return self.text.startswith(CHECK)

    @property
    def is_line(self) -> bool:
        return self.text.startswith("fifo ")

    @property
    def is_script(self) -> bool:
        return " notify" in self.text

    @property
    def subject(self) -> str:
        """The instance or the group of a notify script or of a line."""
        return self.text.split('"')[1] if self.is_line else self.text.split()[0]

    def __str__(self) -> str:
        return f"{self.machine}: {self.text}"


class Timeline(NamedTuple):
    steps: list[list[Event]]
    logs: str = ""


class Difference(NamedTuple):
    kind: str
    event: Event
    """lvskeeper's event; keepalived's if it is missing."""
    before: Event | None = None
    """lvskeeper's event from which the time counts."""
    expected: float = 0.0
    """keepalived's seconds between both."""
    excess: float = 0.0
    """Seconds beyond the tolerance."""

    @property
    def key(self) -> tuple:
        """What stays the same in another play. A wrong order is a head start below zero."""
        kind = EARLY if self.kind == ORDER else self.kind
        return kind, self.event.name, self.before.name if kind == EARLY else None

    def __str__(self) -> str:
        if self.kind == ORDER:
            return f"{self.kind}: `{self.event}` comes before `{self.before}`"
        if self.before is None:
            return f"{self.kind}: `{self.event}`"
        return (
            f"{self.kind}: `{self.event}` comes {self.event.time - self.before.time:.2f} s after "
            f"`{self.before}`, with keepalived {self.expected:.2f} s"
        )


def _numbered(events: list[Event]) -> dict[tuple, Event]:
    """Return the events in their order, by their name and how often it has come."""
    counts: Counter = Counter()
    numbered = {}
    for event in sorted(events):
        counts[event.name] += 1
        numbered[event.name, counts[event.name]] = event
    return numbered


def differences(reference: list[Event], own: list[Event], phase=0.0) -> Iterator[Difference]:
    """Yield how the events of a step in lvskeeper (*own*) differ from keepalived's.

    With a *phase*, a wait for adverts began up to so many seconds before the step.
    """
    expected, found = _numbered(reference), _numbered(own)
    yield from (Difference(MISSING, expected[key]) for key in expected if key not in found)
    yield from (Difference(EXTRA, found[key]) for key in found if key not in expected)
    pairs = [(expected[key], found[key]) for key in expected if key in found]
    for model, event in pairs:
        if model.end is not None and event.end is None:
            yield Difference(KILLED, event)
    yield from _head_starts([pair for pair in pairs if pair[0].text != SIGNAL], phase)
    yield from _reactions(pairs, phase)


def _slack(gap: float, phase: float) -> float:
    """Return what the phase can add to *gap*. A wait for adverts is longer than one interval."""
    return phase if gap > phase else 0.0


def _bursts(events: list[Event]) -> dict[Event, list[Event]]:
    """Return for each event those that came with it.

    On a busy machine, keepalived needs tenths of a second to start the scripts of a sync group.
    That is no head start, so a head start is the pause between two bursts.
    """
    bursts, burst = {}, []
    for event in events:
        if burst and event.time - burst[-1].time > BURST_PAUSE:
            burst = []
        burst.append(event)
        bursts[event] = burst
    return bursts


def _head_starts(pairs: list[tuple[Event, Event]], phase: float) -> Iterator[Difference]:
    bursts = _bursts([model for model, _ in pairs])
    for (first, before), (second, event) in combinations(pairs, 2):
        gap, own_gap = bursts[second][0].time - bursts[first][-1].time, event.time - before.time
        excess = gap * (1 - EARLY_SHARE) - own_gap - EARLY_TOLERANCE - _slack(gap, phase)
        if own_gap < 0 and (gap > EARLY_TOLERANCE or _have_fixed_order(first, second)):
            yield Difference(ORDER, event, before, gap, excess)
        elif excess > 0 and gap > EARLY_TOLERANCE:
            yield Difference(EARLY, event, before, gap, excess)


def _have_fixed_order(first: Event, second: Event) -> bool:
    """Return whether one reader got both, about one subject: then their order is no chance."""
    are_lines = first.is_line and second.is_line
    return are_lines and (first.machine, first.subject) == (second.machine, second.subject)


def _reactions(pairs: list[tuple[Event, Event]], phase: float) -> Iterator[Difference]:
    for model, event in pairs[1:]:
        first, before = pairs[0]
        gap = model.time - first.time
        excess = event.time - before.time - gap - LATE_TOLERANCE - _slack(gap, phase)
        if excess > 0:
            yield Difference(LATE, event, before, gap, excess)


def side_by_side(reference: list[Event], own: list[Event]) -> str:
    """Return the events of a step in two columns, with the seconds from its first event."""

    def column(title: str, events: list[Event]) -> list[str]:
        return [title, *(f"{event.time - events[0].time:5.2f} {event}" for event in events)]

    rows = zip_longest(column("keepalived", reference), column("lvskeeper", own), fillvalue="")
    return "".join(f"    {left:58}{right}".rstrip() + "\n" for left, right in rows)
