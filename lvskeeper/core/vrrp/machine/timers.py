"""Compute the VRRP timers, and find the earliest of many deadlines.

The timers follow RFC 3768 6.1 and RFC 5798 6.1, as keepalived implements them.
"""

from collections.abc import Hashable
from heapq import heapify, heappop, heappush, heapreplace
from math import inf
from typing import NamedTuple, final

from lvskeeper.units import NO_ADDRESS, Address

OWNER = 255
"""Priority of the router that owns the virtual addresses."""
LOWEST = 1
"""Lowest priority of a master; 0 means that it resigns."""
DEFAULT_PRIORITY = 100
"""Priority of a router without a configured priority."""
FIRST_ADVERT = 1.25
"""Advert intervals within which a backup that begins to listen receives an advert of a master."""
SPARE = 64
"""Entries that the heap may have in addition to two per key, before it is cleaned."""


def skew_time(version: int, priority: int, master_interval: float) -> float:
    """Return the seconds that a router of lower *priority* waits longer: up to one advert interval.

    In version 2 the time is a fraction of a second, whatever the interval is. In version 3 it is a
    fraction of the interval that the master advertises.
    """
    return (256 - priority) / 256 * (master_interval if version == 3 else 1.0)


def master_down_time(
    version: int, priority: int, master_interval: float, adverts: int = 3
) -> float:
    """Return the seconds without an advert after which a backup takes over.

    *adverts* is ``vrrp_down_timer_adverts``; the RFCs allow 3 only.
    """
    return adverts * master_interval + skew_time(version, priority, master_interval)


@final
class Silence(NamedTuple):
    """The master-down timer of an instance in FAULT."""

    proven_at: float
    """From then, there is no master, unless an advert arrives before."""
    master: Address = NO_ADDRESS
    """The sender of the last advert."""
    has_resigned: bool = False


@final
class Deadlines[Key: Hashable]:
    """The earliest of many deadlines; moving a deadline to a later time costs almost nothing."""

    __slots__ = ("_heap", "_live", "_serial", "_set")

    def __init__(self) -> None:
        self._set: dict[Key, float] = {}
        self._live: dict[Key, tuple[float, int, Key]] = {}
        """The valid heap entry of each key; all other entries are out of date."""
        self._heap: list[tuple[float, int, Key]] = []
        self._serial = 0

    def set(self, key: Key, deadline: float) -> None:
        """Set the deadline of *key*; infinite means never."""
        self._set[key] = deadline
        live = self._live.get(key)
        if deadline < (live[0] if live else inf):
            heappush(self._heap, self._enter(key, deadline))
            if len(self._heap) > 2 * len(self._set) + SPARE:
                counts = self._live.get
                self._heap = [entry for entry in self._heap if counts(entry[2]) is entry]
                heapify(self._heap)

    def discard(self, key: Key) -> None:
        """Remove *key*."""
        self._set.pop(key, None)
        self._live.pop(key, None)

    def take(self, now: float) -> list[Key]:
        """Remove and return the keys that are due, the most overdue first."""
        due: list[Key] = []
        while (first := self.first()) and first[0] <= now:
            key = first[1]
            heappop(self._heap)
            del self._live[key], self._set[key]
            due.append(key)
        return due

    def first(self) -> tuple[float, Key] | None:
        """Return the earliest deadline with its key, or ``None`` if no deadline is finite."""
        while self._heap:
            at, _, key = entry = self._heap[0]
            if self._live.get(key) is not entry:
                heappop(self._heap)
                continue
            due = self._set[key]
            if due == at:
                return due, key
            if due == inf:
                heappop(self._heap)
                del self._live[key]
            else:
                heapreplace(self._heap, self._enter(key, due))
        return None

    def bound(self) -> float:
        """Return a time before which nothing is due, without a search; infinite for never."""
        return self._heap[0][0] if self._heap else inf

    def _enter(self, key: Key, at: float) -> tuple[float, int, Key]:
        self._serial += 1
        entry = self._live[key] = (at, self._serial, key)
        return entry
