"""Log an event that repeats a few times, then only count it. Callers pass the current time."""

from collections import OrderedDict
from math import inf
from typing import Final, final

from msgspec import Struct

from lvskeeper.observe.events.catalogue import RepeatsSuppressed
from lvskeeper.observe.events.event import Event
from lvskeeper.units import format_duration

MAX_LOGGED: Final = 5
"""How often the same event is logged in one window."""

SUMMARY_DELAY: Final = 60.0
"""Seconds from the first occurrence until the number of suppressed repeats is logged."""

MAX_KINDS: Final = 4096
"""Number of different events to count. Any further ones are always logged."""

MEASURES: Final = frozenset(
    {
        "attempt", "bytes", "count", "duration", "failures", "late", "lasted", "operations",
        "probe_took", "silence", "silent", "took",
    }
)  # fmt: skip
"""Fields that differ each time. Events that differ only in these count as the same."""


@final
class _Seen(Struct):
    first: float
    times: int
    latest: Event


@final
class Repeats:
    """Decides which events to log, and counts the others."""

    def __init__(self) -> None:
        self._seen: OrderedDict[tuple[object, ...], _Seen] = OrderedDict()

    def admit(self, event: Event, now: float) -> list[Event]:
        """Return the events to log now; *event* is not among them if it repeats too often."""
        events = self.summaries(now)
        key = _key(event)
        seen = self._seen.get(key)
        if seen is None:
            if len(self._seen) < MAX_KINDS:
                self._seen[key] = _Seen(now, 1, event)
            return [*events, event]
        seen.times += 1
        seen.latest = event
        return [*events, event] if seen.times <= MAX_LOGGED else events

    def summaries(self, now: float) -> list[Event]:
        """Return a summary event for each window that has ended with suppressed repeats."""
        events: list[Event] = []
        # Sorted by the time of the first occurrence
        while self._seen:
            key, seen = next(iter(self._seen.items()))
            if now - seen.first < SUMMARY_DELAY:
                break
            del self._seen[key]
            events += _summary(seen, now)
        return events

    def finish(self, now: float) -> list[Event]:
        """End all windows, and return their summary events."""
        events = [event for seen in self._seen.values() for event in _summary(seen, now)]
        self._seen.clear()
        return events

    @property
    def deadline(self) -> float:
        """When to call :meth:`summaries` next."""
        return next(iter(self._seen.values())).first + SUMMARY_DELAY if self._seen else inf


def _summary(seen: _Seen, now: float) -> list[Event]:
    suppressed = seen.times - MAX_LOGGED
    if suppressed <= 0:
        return []
    latest = seen.latest
    names = (name for name in latest.__struct_fields__ if name not in latest.PRIVATE)
    values = (str(getattr(latest, name)) for name in names)
    words = ", ".join(value for value in values if value not in {"", "None"})
    duration = format_duration(now - seen.first)
    return [RepeatsSuppressed(seen.latest.NAME, suppressed, duration, words)]


def _key(event: Event) -> tuple[object, ...]:
    fields = event.__struct_fields__
    return (event.NAME, *(getattr(event, name) for name in fields if name not in MEASURES))
