"""The load of each service during the last hour and day, in bounded memory."""

from array import array
from collections.abc import Iterable, Mapping
from math import isnan, nan
from typing import Final, NamedTuple, final

MAX_SERVICES: Final = 5000
"""Services with a history; each takes 4 KB."""


@final
class Span(NamedTuple):
    """A period of *slots* intervals of *step* seconds each."""

    name: str
    step: float
    slots: int


HOUR: Final = Span("hour", 30.0, 120)
DAY: Final = Span("day", 600.0, 144)


@final
class Reading(NamedTuple):
    """The kernel's counters of a service."""

    connections: int
    """Open now."""
    new: int
    """Connections so far."""
    size: int
    """Bytes so far, in both directions."""


@final
class Series(NamedTuple):
    """The average of each slot, the oldest first; NaN where it is unknown."""

    connections: list[float]
    new: list[float]
    """Connections per second."""
    size: list[float]
    """Bytes per second."""


_VALUES: Final = len(Series._fields)


@final
class _Ring:
    """The averages of one service in one span."""

    __slots__ = ("_count", "_last", "_span", "_values")

    def __init__(self, span: Span) -> None:
        self._span = span
        self._values = array("f", [nan]) * (span.slots * _VALUES)
        self._last = -1
        self._count = 0
        """Samples in the last slot."""

    def add(self, since: float, now: float, values: tuple[float, ...]) -> None:
        """Store *values*, the averages from *since* until *now*."""
        step, slots = self._span.step, self._span.slots
        slot = int(now // step)
        for number in range(max(self._last + 1, slot - slots + 1), slot + 1):
            known = number == slot or number > since // step
            self._put(number, values if known else (nan,) * _VALUES)
        self._count = self._count + 1 if slot == self._last else 1
        self._last = slot
        before = zip(self._get(slot), values, strict=True)
        self._put(slot, tuple(old + (new - old) / self._count for old, new in before))

    def at(self, slot: int) -> Iterable[float]:
        """Return the values of a slot."""
        kept = self._last - self._span.slots < slot <= self._last
        return self._get(slot) if kept else (nan,) * _VALUES

    def _get(self, slot: int) -> array[float]:
        first = slot % self._span.slots * _VALUES
        return self._values[first : first + _VALUES]

    def _put(self, slot: int, values: tuple[float, ...]) -> None:
        first = slot % self._span.slots * _VALUES
        self._values[first : first + _VALUES] = array("f", values)


@final
class History:
    """The samples of the services in the kernel. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._rings: dict[str, dict[Span, _Ring]] = {}
        self._readings: Mapping[str, Reading] = {}
        self._read = 0.0

    def add(self, readings: Mapping[str, Reading], now: float) -> None:
        """Record the counters of all services by name, and forget services that are missing."""
        self._rings = {name: rings for name, rings in self._rings.items() if name in readings}
        for name, new in readings.items():
            old = self._readings.get(name)
            # The counters fall when they are zeroed.
            if old is None or new.new < old.new or new.size < old.size or now <= self._read:
                continue
            if name not in self._rings and len(self._rings) < MAX_SERVICES:
                self._rings[name] = {span: _Ring(span) for span in (HOUR, DAY)}
            took = now - self._read
            values = new.connections, (new.new - old.new) / took, (new.size - old.size) / took
            for ring in self._rings.get(name, {}).values():
                ring.add(self._read, now, values)
        self._readings, self._read = readings, now

    def series(self, services: Iterable[str], span: Span, now: float) -> Series:
        """Return the sum of *services* during the *span* that ends *now*."""
        rings = [self._rings[name][span] for name in services if name in self._rings]
        found = Series([], [], [])
        last = int(now // span.step)
        for slot in range(last - span.slots + 1, last + 1):
            values = [*zip(*(ring.at(slot) for ring in rings), strict=True)] or [()] * _VALUES
            for column, parts in zip(found, values, strict=True):
                known = [part for part in parts if not isnan(part)]
                column.append(sum(known) if known else nan)
        return found
