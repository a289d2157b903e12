"""Log an event that repeats a few times, then only count it. Callers pass the current time.

The last occurrence of each is logged after the count, and the events about one subject keep their
order. So the last line about a subject has its true state.
"""

from collections import OrderedDict
from math import inf
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.observe.events.catalogue import RepeatsSuppressed
from lvskeeper.observe.events.event import Event
from lvskeeper.units import format_duration

MAX_LOGGED: Final = 5
"""How often the same event is logged in one window."""

WINDOW: Final = 60.0
"""Seconds from the first occurrence of an event. A count waits for at most as long."""

CHANGE_DELAY: Final = 10.0
"""Seconds that an event waits at most, if it differs from the last line about its subject."""

MAX_KINDS: Final = 4096
"""Number of different events to count. Any further ones are always logged."""

MEASURES: Final = frozenset(
    {
        "attempt", "bytes", "count", "duration", "failures", "late", "lasted", "operations",
        "probe_took", "silence", "silent", "took",
    }
)  # fmt: skip
"""Fields that differ each time. Events that differ only in these count as the same."""

SUBJECTS: Final = "virtual_server", "real_server", "instance", "session"
"""Fields that say what an event is about. All events without them have one subject."""

type _Key = tuple[object, ...]


@final
class _Window(Struct):
    began: float
    subject: _Key
    times: int = 0


@final
class _Waiting(Struct):
    """The events about one subject since its last line."""

    since: float
    due: float = inf
    events: dict[_Key, tuple[Event, int]] = field(default_factory=dict)
    """The latest of each and their number, in the order of these latest ones."""


@final
class Repeats:
    """Decides which events to log, and counts the others."""

    def __init__(self) -> None:
        self._windows: OrderedDict[_Key, _Window] = OrderedDict()
        self._waiting: dict[_Key, _Waiting] = {}
        self._last_line: dict[_Key, _Key] = {}
        self.deadline = inf
        """When to call :meth:`due` next."""

    def admit(self, event: Event, now: float) -> list[Event]:
        """Return the events to log now; *event* is not among them if it repeats too often."""
        events = self.due(now)
        if event.IS_FOR_MONITORS:
            return [*events, event]
        self._end_windows(now)
        key, subject = _key(event), tuple(getattr(event, name, None) for name in SUBJECTS)
        waiting = self._waiting.setdefault(subject, _Waiting(now))
        _, times = waiting.events.pop(key, (event, 0))
        waiting.events[key] = event, times + 1
        if self._count(key, subject, now) <= MAX_LOGGED:
            return [*events, *self._release(subject, now)]
        delay = WINDOW if key == self._last_line.get(subject) else CHANGE_DELAY
        waiting.due = min(waiting.due, now + delay)
        self.deadline = min(self.deadline, waiting.due)
        return events

    def due(self, now: float) -> list[Event]:
        """Return the counts and the events that have waited long enough."""
        if now < self.deadline:
            return []
        subjects = [subject for subject, waiting in self._waiting.items() if waiting.due <= now]
        events = [event for subject in subjects for event in self._release(subject, now)]
        self.deadline = min((waiting.due for waiting in self._waiting.values()), default=inf)
        return events

    def finish(self, now: float) -> list[Event]:
        """Return all that waits."""
        return [event for subject in [*self._waiting] for event in self._release(subject, now)]

    def _count(self, key: _Key, subject: _Key, now: float) -> int:
        if key not in self._windows and len(self._windows) >= MAX_KINDS:
            return 1
        window = self._windows.setdefault(key, _Window(now, subject))
        window.times += 1
        return window.times

    def _end_windows(self, now: float) -> None:
        while self._windows and now - next(iter(self._windows.values())).began >= WINDOW:
            key, window = self._windows.popitem(last=False)
            if self._last_line.get(window.subject) == key:
                del self._last_line[window.subject]

    def _release(self, subject: _Key, now: float) -> list[Event]:
        waiting = self._waiting.pop(subject)
        self._last_line.pop(subject, None)
        if (last := next(reversed(waiting.events))) in self._windows:
            self._last_line[subject] = last
        found = waiting.events.values()
        counts = [_count_of(event, n - 1, now - waiting.since) for event, n in found if n > 1]
        return [*counts, *(event for event, _ in found)]


def _count_of(latest: Event, suppressed: int, seconds: float) -> RepeatsSuppressed:
    names = (name for name in latest.field_names() if name not in latest.PRIVATE)
    values = (str(getattr(latest, name)) for name in names)
    words = ", ".join(value for value in values if value not in {"", "None"})
    return RepeatsSuppressed(latest.NAME, suppressed, format_duration(seconds), words)


def _key(event: Event) -> _Key:
    fields = event.field_names()
    return (event.NAME, *(getattr(event, name) for name in fields if name not in MEASURES))
