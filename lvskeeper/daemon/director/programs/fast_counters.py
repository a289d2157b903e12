"""Counts the traffic of ``fast_path`` by real server and service, across reloads and restarts."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Iterable
from itertools import islice
from pathlib import Path
from typing import final

from lvskeeper.core.ipvs.fast_traffic import Counts, Server, Subject, Tally
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies, save_tallies
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf.fast_path import MAX_SERVERS, FastPathPrograms
from lvskeeper.kernel.ipvs.client import IpvsClient


@final
class FastCounters:
    """Gives each real server a slot in the programs' counters, and maintains ``fast_path.json``."""

    def __init__(self, run_dir: Path) -> None:
        self._run_dir = run_dir
        self._tallies = self._saved = read_tallies(run_dir)
        self._slots: dict[Server, int] = {}
        self._read: dict[int, Counts] = {}
        """The programs' counters at the last reading, by slot."""
        self._new: defaultdict[Subject, Counts] = defaultdict(Counts)
        self._counted = time.monotonic()

    @property
    def is_empty(self) -> bool:
        """Whether there is no fast-path traffic to add to the counters of IPVS."""
        return not (self._tallies or self._saved or self._new)

    def place(self, servers: Iterable[Server], programs: FastPathPrograms) -> dict[Server, int]:
        """Return the slots of *servers*: known ones keep theirs, those over the limit get none."""
        wanted = list(islice(servers, MAX_SERVERS))
        slots = {server: self._slots[server] for server in wanted if server in self._slots}
        taken = set(slots.values())
        free = (slot for slot in range(MAX_SERVERS) if slot not in taken)
        for server, slot in zip(
            (server for server in wanted if server not in slots), free, strict=False
        ):
            programs.begin_counting(slot)
            slots[server], self._read[slot] = slot, Counts()
        self._slots = slots
        return slots

    def collect(self, programs: FastPathPrograms) -> None:
        """Read what *programs* have forwarded since the last time."""
        for server, slot in self._slots.items():
            counts = programs.counts(slot)
            if counts != self._read[slot]:
                new, self._read[slot] = counts.minus(self._read[slot]), counts
                for subject in (server, (server[0], None)):
                    self._new[subject] = self._new[subject].plus(new)

    def release(self) -> None:
        """Forget the slots, because the programs are gone."""
        self._slots = {}

    def keep(self, servers: Iterable[Server]) -> None:
        """Forget all but *servers* and their services."""
        kept = {subject for server in servers for subject in (server, (server[0], None))}
        self._tallies = {key: tally for key, tally in self._tallies.items() if key in kept}
        for key in self._new.keys() - kept:
            del self._new[key]

    async def publish(self, client: IpvsClient) -> None:
        """Add what was collected, and save it. Raises :class:`OperatorError`."""
        subjects = self._tallies.keys() | self._new.keys()
        seen: dict[Subject, int] = {}
        time_slice = TimeSlice()
        for service in {service for service, _ in subjects}:
            seen |= _packets_in_ipvs(service, client)
            await time_slice.yield_if_used()
        before, self._counted = self._counted, time.monotonic()
        if not self.is_empty:
            await asyncio.to_thread(self._add, subjects, seen, self._counted - before)

    def _add(self, subjects: set[Subject], seen: dict[Subject, int], seconds: float) -> None:
        self._tallies = {
            key: self._tallies.get(key, Tally()).after(
                self._new.pop(key, Counts()), seconds, seen.get(key)
            )
            for key in subjects
        }
        self.save()

    def save(self) -> None:
        """Write the tallies to the file, if they have changed. Raises :class:`OperatorError`."""
        if self._tallies != self._saved:
            save_tallies(self._run_dir, self._tallies)
            self._saved = self._tallies


def _packets_in_ipvs(service: ServiceKey, client: IpvsClient) -> dict[Subject, int]:
    try:
        stats = client.stats(service)
    except OperatorError:
        return {}  # the kernel refused the service, or it is being repaired
    counters = {None: stats.counters} | {
        server.key: server.counters for server in stats.destinations
    }
    return {
        (service, key): counts.packets_in + counts.packets_out for key, counts in counters.items()
    }
