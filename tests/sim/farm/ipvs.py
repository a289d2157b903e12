"""A model of one IPVS service: its schedulers, thresholds and persistence."""

from dataclasses import dataclass
from itertools import count, cycle, islice
from zlib import crc32

from lvskeeper.core.ipvs.kernel_info import Counters, DestinationStats
from lvskeeper.core.ipvs.types import ServiceFlag

SCHEDULERS = (
    "rr", "wrr", "lc", "wlc", "sed", "nq", "twos", "fo", "ovf", "sh", "mh", "dh", "lblc", "lblcr",
)  # fmt: skip
BUCKETS = 256


def hashed(*parts):
    return crc32(repr(parts).encode()[::-1] * 3) >> 7


@dataclass(eq=False)
class Dest:
    key: object
    weight: int = 0
    last_weight: int = 0
    upper: int = 0
    active: int = 0
    inactive: int = 0
    overloaded: bool = False

    def count(self, active, inactive):
        self.active += active
        self.inactive += inactive
        total = self.active + self.inactive
        if self.upper and total >= self.upper:
            self.overloaded = True
        elif 4 * total < 3 * self.upper:
            self.overloaded = False

    @property
    def is_available(self):
        return self.weight > 0 and not self.overloaded


class Service:
    """Stands in for the ``IpvsTable`` and its client."""

    def __init__(self):
        self.client = self
        self.dests = []
        """As in the kernel, the newest comes first."""
        self._known = {}
        self._service = None
        self._turn = count()
        self._templates = {}
        self._locality = None

    async def read(self, _keys):
        return {}

    def want(self, entries):
        (entry,) = entries.values()
        self._service = entry.service
        self.dests = [dest for dest in self.dests if dest.key in entry.destinations]
        for key, wanted in entry.destinations.items():
            dest = self._known.setdefault(key, Dest(key))
            dest.weight, dest.upper = wanted.weight, wanted.upper
            dest.last_weight = wanted.weight or dest.last_weight
            if dest not in self.dests:
                self.dests.insert(0, dest)

    def destination_stats(self, _key):
        return [DestinationStats(d.key, d.active, d.inactive, 0, Counters()) for d in self.dests]

    def schedule(self, source):
        """Return the server of a new connection from *source*, or ``None``."""
        if not self._service.persistence:
            return self.choose(source)
        if self._templates.get(source) not in self.dests:
            self._templates[source] = self.choose(source)
        return self._templates[source]

    def choose(self, source):
        """Return the server that the scheduler chooses."""
        name = self._service.scheduler
        ready = [dest for dest in self.dests if dest.is_available]
        if not ready:
            return None
        if name in {"sh", "mh", "dh"}:
            choices = self._hash_choices(name, source)
            tries = BUCKETS if self._service.flags & ServiceFlag.SCHED_1 else 1
            return next((dest for dest in islice(choices, tries) if dest.is_available), None)
        if name in {"lblc", "lblcr"}:
            if self._locality not in ready:
                self._locality = min(ready, key=_weighted_load)
            return self._locality
        if name in {"rr", "wrr", "twos"}:
            turns = [dest for dest in ready for _ in range(1 if name == "rr" else dest.weight)]
            turn = next(self._turn)
            if name != "twos":
                return turns[turn % len(turns)]
            ready = [turns[hashed(turn, pick) % len(turns)] for pick in (0, 1)]
        if name == "ovf":
            ready = [dest for dest in ready if dest.active <= dest.weight]
        return min(ready, key=_ORDERS.get(name, _weighted_load), default=None)

    def _hash_choices(self, name, source):
        """Yield the server of the hash, and then the fallback's choices."""
        if name == "mh":  # its table keeps a server with weight 0, and changes little without one
            yield from sorted(self.dests, key=lambda d: -hashed(source, d.key) * d.last_weight)
            return
        rows = (
            [dest for dest in self.dests for _ in range(max(1, dest.weight))]
            if name == "sh"
            else self.dests
        )
        buckets = list(islice(cycle(rows), BUCKETS))
        first = hashed(source if name == "sh" else "the virtual address") % BUCKETS
        yield buckets[first]
        yield from (buckets[(2 * first + offset) % BUCKETS] for offset in range(BUCKETS))


def _weighted_load(dest):
    return (256 * dest.active + dest.inactive) / dest.weight


_ORDERS = {
    "lc": lambda dest: 256 * dest.active + dest.inactive,
    "sed": lambda dest: (dest.active + 1) / dest.weight,
    "nq": lambda dest: (dest.active > 0, (dest.active + 1) / dest.weight),
    "fo": lambda dest: -dest.weight,
    "ovf": lambda dest: -dest.weight,
}
