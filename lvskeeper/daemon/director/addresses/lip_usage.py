"""Watches how full the pools of LIPs and the conntrack table are."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from functools import partial
from itertools import chain
from typing import Final, assert_never, final, override

from msgspec.structs import replace

from lvskeeper.core.fullnat.capacity import (
    CLEAR_SHARE,
    ConntrackLost,
    ConntrackStats,
    ConntrackTurned,
    ExhaustionDetector,
    Load,
    Place,
    PoolTurned,
    PoolUse,
    Snapshot,
    State,
    Turn,
)
from lvskeeper.core.ipvs.kernel_info import SyncState
from lvskeeper.core.ipvs.types import Protocol, ServiceKey
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.lip_demand import Places, places_of
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.used_ports import used_ports
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events import fullnat as events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.views.director import IpvsProcessView, PoolView
from lvskeeper.units import Address

CAPACITY_INTERVAL: Final = 5.0
"""Seconds between two polls; one costs some 5 us per destination with FULLNAT."""
USUAL_SHARE, NEAR_SHARE = 0.01, 0.1
"""Largest share of one core for counting the ports; the second if a pool may be nearly full."""


@final
class LipUsageMonitor(Component):
    """Polls the connections of real servers, and reports what fills up or has room again."""

    def __init__(self, director: Director, frees_ports: Callable[[], bool] = lambda: False) -> None:
        """*frees_ports* says whether ``state_sync`` may have deleted ended connections."""
        super().__init__(director)
        self._frees_ports = frees_ports
        self._exhaustion = ExhaustionDetector()
        self._conntrack = ConntrackClient()
        self._spec: DirectorSpec | None = None
        self._places: Places = {}
        self._lips: dict[Place, int] = {}
        """The number of LIPs for each of them."""
        self._samples: list[Place] = []
        """One place of each pool. Other idle places get no load, as there may be thousands."""
        self._used: Mapping[Place, Mapping[Address, int]] = {}
        self._counted_at = self._count_took = 0.0

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("use of LIPs", self.poll, CAPACITY_INTERVAL, when=self._director.is_open)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return with_capacity(view, self._exhaustion.snapshot)

    async def poll(self) -> None:
        """Poll once, without blocking the event loop for long.

        Raises :class:`OperatorError` if IPVS does not answer. If conntrack does not answer, it is
        left out.
        """
        spec, client = self._director.spec, self._director.client
        native = client.traits.native_fullnat
        if spec is not self._spec:
            found_places = await asyncio.to_thread(_find_places, spec, native=native)
            self._spec, (self._places, self._lips, self._samples) = spec, found_places
            self._used = {place: by for place, by in self._used.items() if place in self._lips}
        if not self._places and self._exhaustion.snapshot == Snapshot():
            return
        loads, conflicts = await self._loads_in_ipvs(native=native)
        if not native:
            loads = await self._with_used_ports(spec, loads)
        found = self._stats() if self._places and not native else None
        synced = found is not None and (self._frees_ports() or _receives_sync(client))
        judge = partial(self._exhaustion.on_poll, synced=synced)
        for turn in await asyncio.to_thread(judge, loads, found, conflicts if native else None):
            self._emit(event_of(turn))

    async def _loads_in_ipvs(self, *, native: bool) -> tuple[list[Load], dict[str, int]]:
        """Return the loads as IPVS counts them, and a FULLNAT kernel's conflicts by pool."""
        client, locations = self._director.client, self._places
        every, established = Counter(dict.fromkeys(self._samples, 0)), Counter[Place]()
        counted: dict[str, dict[Address, int]] = {}
        conflicts: dict[str, int] = {}
        time_slice = TimeSlice()
        for key, known in locations.items():
            for server, active, inactive in client.connection_counts(key):
                if (active or inactive) and server in known:
                    place, _ = known[server]
                    every[place] += active + inactive
                    established[place] += active if key.protocol is Protocol.TCP else 0
                await time_slice.yield_if_used()
            if native:
                pool = next(iter(known.values()))[0].pool
                _add_locals(client, key, counted.setdefault(pool, {}), conflicts, pool)
        leaning = {pool: _leaning(by_lip) for pool, by_lip in counted.items()}
        loads = []
        for place, count in every.items():
            lips = self._lips[place]
            loads.append(Load(place, lips, count, leaning.get(place.pool, 0.0), established[place]))
            await time_slice.yield_if_used()
        return loads, conflicts

    async def _with_used_ports(self, spec: DirectorSpec, loads: list[Load]) -> list[Load]:
        """Return *loads* with the ports in conntrack.

        IPVS keeps a connection for longer than it holds its port, and lacks the copies of a peer.
        """
        if not (spec.state_sync or any(load.connections for load in loads)):
            self._used, self._count_took = {}, 0.0
            return loads
        is_near = any(load.share >= CLEAR_SHARE for load in loads)
        began = time.monotonic()
        if began - self._counted_at >= self._count_took / (NEAR_SHARE if is_near else USUAL_SHARE):
            try:
                self._used = await asyncio.to_thread(_count_ports, spec, self._lips)
            except OperatorError:
                return loads
            self._counted_at, self._count_took = began, time.monotonic() - began
        established = {load.place: load.established for load in loads}
        found, time_slice = [], TimeSlice()
        for place in {**established, **self._used}:
            by_lip = self._used.get(place, {})
            counts = sum(by_lip.values()), _leaning(by_lip), established.get(place, 0)
            found.append(Load(place, self._lips[place], *counts))
            await time_slice.yield_if_used()
        return found

    @override
    async def close(self) -> None:
        self._conntrack.close()

    def _stats(self) -> ConntrackStats | None:
        try:
            return self._conntrack.stats()
        except OperatorError:
            return None


def with_capacity(view: IpvsProcessView, capacity: Snapshot) -> IpvsProcessView:
    """Return *view* with the use of the pools and of conntrack."""
    tracked = capacity.conntrack
    return replace(
        view,
        pools=tuple(map(_view_pool, capacity.pools)),
        conntrack_entries=tracked.entries if tracked else None,
        conntrack_limit=tracked.limit if tracked else None,
        conntrack_drops=capacity.conntrack_state is State.EXHAUSTED,
    )


def _view_pool(use: PoolUse) -> PoolView:
    worst = use.worst
    return PoolView(
        use.pool,
        use.connections,
        str(worst.place),
        worst.connections,
        worst.capacity,
        worst.share,
        use.state.value,
    )


def _receives_sync(client: IpvsClient) -> bool:
    return any(daemon.state is SyncState.BACKUP for daemon in client.daemons())


def _find_places(
    spec: DirectorSpec, *, native: bool
) -> tuple[Places, dict[Place, int], list[Place]]:
    """Return the places of *spec*, the number of LIPs of each, and the last one of each pool."""
    places = places_of(spec, native=native)
    lips = dict(chain.from_iterable(map(dict.values, places.values())))
    return places, lips, list({place.pool: place for place in sorted(lips)}.values())


def _count_ports(spec: DirectorSpec, places: Iterable[Place]) -> dict[Place, Counter[Address]]:
    """Return the ports in use at those *places* that have any."""
    lips = {pool.name: frozenset(lip.address for lip in pool.addresses) for pool in spec.pools}
    with closing(ConntrackClient()) as conntrack:
        counted = used_ports(conntrack, {place: lips[place.pool] for place in places})
    return {place: by_lip for place, by_lip in counted.items() if by_lip}


def _add_locals(
    client: IpvsClient,
    key: ServiceKey,
    counted: dict[Address, int],
    conflicts: dict[str, int],
    pool: str,
) -> None:
    for local in client.local_address_stats(key):
        counted[local.address] = counted.get(local.address, 0) + local.connections
        conflicts[pool] = conflicts.get(pool, 0) + local.conflicts


def _leaning(counted: Mapping[Address, int]) -> float:
    total = sum(counted.values())
    return max(counted.values()) / total if total else 0.0


def event_of(turn: Turn) -> Event:
    """Return the event for *turn*."""
    match turn:
        case PoolTurned(use=use, before=before, failures=failures):
            worst = use.worst
            location = str(worst.place), worst.connections, worst.capacity, f"{worst.share:.0%}"
            if use.state is State.EXHAUSTED:
                return events.PoolExhausted(use.pool, *location, failures)
            if before is State.ROOMY:
                return events.PoolNearlyFull(use.pool, *location)
            return events.PoolRelieved(use.pool, before.value, *location, failures)
        case ConntrackTurned():
            return _table_event(turn)
        case ConntrackLost(entries=entries, connections=connections):
            return events.ConntrackLost(entries, connections)
        case _:
            assert_never(turn)


def _table_event(turn: ConntrackTurned) -> Event:
    stats = turn.stats
    if turn.state is State.EXHAUSTED:
        return events.ConntrackFull(stats.entries, stats.limit, turn.failures)
    if turn.before is State.ROOMY:
        return events.ConntrackNearlyFull(stats.entries, stats.limit)
    was = "full" if turn.before is State.EXHAUSTED else turn.before.value
    return events.ConntrackRelieved(was, stats.entries, stats.limit, turn.failures)
