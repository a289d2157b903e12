"""Decides when each probe starts.

keepalived starts a check 1 s plus a random part of ``warmup`` (by default a whole ``delay_loop``)
after its creation, and until then a dead server gets traffic. Here every first probe starts within
:data:`MAX_FIRST_DELAY` seconds, or within ``warmup`` if it is configured and the server serves
meanwhile.

The second cycle of each check starts after its own part of ``delay_loop``, so that checks which
start together do not stay together. If thousands start at once, their first probes are spread over
up to a whole ``delay_loop`` (:data:`START_RATE`). These parts come from a checksum of a server's
name: two runs of one configuration probe in the same order, without a random source.
"""

from collections.abc import Hashable, Iterator
from heapq import heappop, heappush
from itertools import islice
from math import ceil, inf
from typing import Final, final
from zlib import crc32

from lvskeeper.core.health.spec import CheckSpec

MAX_FIRST_DELAY: Final = 1.0
"""Seconds over which first probes are spread."""
MIN_PHASE: Final = 1 / 1024
"""Smallest part of ``delay_loop`` before the second cycle."""
TICKS: Final = 50
"""Ticks of the timer wheel per second. Fewer ticks cost less CPU, but delay other work longer."""
START_RATE: Final = 1000.0
"""First probes per second if many checks start at once; more only if their cycles need more."""

OFFSET_STEP: Final = 0.7548776662466927
PHASE_STEP: Final = 0.5698402909980532
"""The fractional parts of the multiples of both steps fill a square evenly (Roberts' R2)."""


def fraction(text: str) -> float:
    """Return a number in [0, 1) that depends only on *text*; many texts are spread evenly."""
    return crc32(text.encode()) / 2**32


def first_delay(spec: CheckSpec, offset: float, *, serving: bool) -> float:
    """Return the seconds from now to the first probe of *spec* at *offset*, from 0 to 1.

    *serving* says whether its server serves until then. If not, the server waits for this probe, so
    ``warmup`` does not apply.
    """
    span = spec.warmup if serving and spec.warmup > 0 else MAX_FIRST_DELAY
    return offset * min(span, spec.delay_loop)


def spread(name: str) -> Iterator[tuple[float, float]]:
    """Yield an offset and a phase for each check of a virtual server; *name* is its first server's.

    An offset is in [0, 1), for :func:`first_delay`. A phase is the part of ``delay_loop`` between
    the first and the second cycle. Both are spread evenly for any number of checks, and
    independently of each other.
    """
    offset, phase = fraction(name), fraction(f"{name} again {name}")
    while True:
        yield offset, max(phase, MIN_PHASE)
        offset = (offset + OFFSET_STEP) % 1.0
        phase = (phase + PHASE_STEP) % 1.0


def start_span(count: int, delay_loop: float) -> float:
    """Return the seconds over which the first probes of *count* checks are spread.

    At most a whole ``delay_loop``: the first cycle need not be slower than the later ones.
    """
    return min(delay_loop, count / START_RATE)


@final
class Wheel[Id: Hashable]:
    """A timetable in ticks; it contains each id at most once, until it is due.

    Items due within the same tick are returned together at its end, so that one turn of the event
    loop starts many probes.
    """

    __slots__ = ("_heap", "_slots", "_ticks")

    def __init__(self) -> None:
        self._slots: dict[int, dict[Id, None]] = {}
        """Due items by number of the tick; an empty slot stays until its tick."""
        self._ticks: dict[Id, int] = {}
        self._heap: list[int] = []
        """The numbers of all slots."""

    def __len__(self) -> int:
        return len(self._ticks)

    def __contains__(self, item: object) -> bool:
        return item in self._ticks

    def add(self, item: Id, due: float) -> None:
        """Add *item* for *due*, and replace its earlier entry.

        Raises ``ValueError`` if *due* is not a finite time.
        """
        try:
            tick = ceil(due * TICKS)
        except (OverflowError, ValueError) as error:
            raise ValueError(f"{item} cannot be due at {due}") from error
        if item in self._ticks:
            self.remove(item)
        self._ticks[item] = tick
        if (slot := self._slots.get(tick)) is not None:
            slot[item] = None
        else:
            self._slots[tick] = {item: None}
            heappush(self._heap, tick)

    def remove(self, item: Id) -> None:
        """Remove *item*, if present."""
        if (tick := self._ticks.pop(item, None)) is not None:
            del self._slots[tick][item]

    def next_due(self) -> float:
        """Return when the next item is due, infinity if there is none."""
        while self._heap:
            tick = self._heap[0]
            if self._slots[tick]:
                return tick / TICKS
            del self._slots[heappop(self._heap)]
        return inf

    def pop_due(self, now: float, limit: int) -> list[Id]:
        """Remove and return the items due at *now*, earliest first, *limit* at most."""
        items: list[Id] = []
        while self._ticks and len(items) < limit and self.next_due() <= now:
            slot = self._slots[self._heap[0]]
            for item in list(islice(slot, limit - len(items))):
                del slot[item], self._ticks[item]
                items.append(item)
        return items
