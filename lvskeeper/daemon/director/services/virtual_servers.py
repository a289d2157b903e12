"""The virtual servers with their health, and the changes since the last flush."""

import asyncio
import contextlib
import time
from collections import ChainMap, Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from itertools import batched
from operator import add
from typing import Final, NamedTuple, final

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.fullnat.pools import Pool as LocalPool
from lvskeeper.core.health.agent import AgentState
from lvskeeper.core.health.pool import Pool, Serving
from lvskeeper.core.health.pool_effects import PoolEffect
from lvskeeper.core.health.slow_start import STEPS, Load, WlcStart, reduce_weights, steps_of
from lvskeeper.core.ipvs.overrides import Book, Orders
from lvskeeper.core.ipvs.types import DestKey, Entry, ServiceKey
from lvskeeper.core.redispatch.weights import (
    UNTESTED,
    ProbeFailure,
    Scheduling,
    is_nearly_full,
    suspects_in,
    without_suspects,
)
from lvskeeper.daemon.director.base.desired_ipvs import (
    LocalPools,
    Prior,
    changes_service,
    entries,
    idle_entries,
    is_served,
    local_pools,
    make_pool,
    names_in_kernel,
    prior_of,
    server_key,
)
from lvskeeper.daemon.director.base.state_file import LastKnownHealth
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.notifications import DirectorNotifier
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events.health import SlowStartBegan, SlowStartEnded
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.status.virtual_names import names_of
from lvskeeper.units import format_address, format_duration

MAX_MEASURED: Final = 16
"""Limits on reading the connections of servers: services per group, virtual servers at a time."""
MAX_NAMED: Final = 20
"""Real servers in one event; syslog may cut a line after 1,024 bytes."""


@final
class RedispatchState(Struct):
    """What clients and probes have shown of a virtual server's real servers; reloads keep it."""

    unresponsive: Mapping[DestKey, ProbeFailure] = {}
    full: frozenset[DestKey] = frozenset()
    """The servers that have no room for the clients of the unresponsive ones."""
    refused: dict[DestKey, float] = {}
    """When a refused client has last started a probe of each server."""
    unprobed: dict[DestKey, str] = {}
    """Why a server has never answered a probe; empty once it has."""
    moved: Counter[DestKey] = field(default_factory=Counter)
    """The clients that were moved away from each server."""


@final
class VirtualServerState(Struct, frozen=True):
    """A virtual server and its current health."""

    spec: VirtualServerSpec
    pool: Pool[DestKey]
    wlc: WlcStart[DestKey] | None = None
    """Only with ``slow_start`` and ``wlc``."""
    redispatch: RedispatchState = field(default_factory=RedispatchState)

    def has_server(self) -> bool:
        """Return whether any server, including the sorry server, accepts new connections."""
        return is_served(self.spec, self.pool.serving())

    def steps(self, now: float) -> dict[DestKey, int]:
        """Return how far each real server is in its ``slow_start``; empty if none is in one."""
        if not self.spec.slow_start:
            return {}
        shares = self.pool.serving().servers
        return steps_of(self.pool.servers, shares, self.spec.slow_start, now)

    def serving(self, now: float, port: int = 0) -> Serving[DestKey]:
        """Return which servers serve, with the weights for the kernel at *port*, or at all."""
        serving = self._with_slow_start(now)
        doubts = {**dict.fromkeys(self.pool.waiting, UNTESTED), **self.redispatch.unresponsive}
        if not doubts:
            return serving
        return without_suspects(serving, doubts, self._scheduling(), port)

    def suspects(self, now: float) -> dict[int, frozenset[DestKey]]:
        """Return the suspects at all ports under 0, and those at each port that differs."""
        if not (unresponsive := self.redispatch.unresponsive):
            return {}
        serving, scheduling = self._with_slow_start(now), self._scheduling()
        ports = (0, *self._suspected_ports())
        return {port: suspects_in(serving, unresponsive, scheduling, port) for port in ports}

    def entries(
        self, now: float, group: LocalPool | None, gone: AbstractSet[DestKey]
    ) -> dict[ServiceKey, Entry]:
        """Return its services as the kernel should have them, without the servers *gone*."""
        found = entries(self.spec, self.serving(now), group, gone)
        for port in self._suspected_ports():
            keys = tuple(key for key in self.spec.keys if key.port == port)
            found |= entries(replace(self.spec, keys=keys), self.serving(now, port), group, gone)
        return found

    def _with_slow_start(self, now: float) -> Serving[DestKey]:
        if self.wlc is not None:
            return reduce_weights(self.pool.serving(), self.wlc.parts, self.wlc.resolution)
        parts = {key: step / STEPS for key, step in self.steps(now).items()}
        return reduce_weights(self.pool.serving(), parts)

    def _scheduling(self) -> Scheduling:
        return Scheduling(self.spec.scheduler, self.spec.persistence > 0, self.redispatch.full)

    def _suspected_ports(self) -> set[int]:
        return {port for found in self.redispatch.unresponsive.values() for port in found.ports}

    @property
    def limits_connections(self) -> bool:
        """Whether the kernel may pass over a server because of its connections."""
        spec = self.spec
        return spec.scheduler == "ovf" or any(server.upper for server in spec.real_servers)

    def full_servers(self, client: IpvsClient | None) -> frozenset[DestKey]:
        """Return the servers near their limit of connections; those with one, if unknown."""
        overflows = self.spec.scheduler == "ovf"
        limited = {
            server_key(server): server
            for server in self.spec.real_servers
            if server.upper or overflows
        }
        if client is None:
            return frozenset(limited)
        return frozenset(
            key
            for key, load in self._loads(client)
            if (server := limited.get(key))
            and is_nearly_full(
                load.active,
                load.inactive,
                upper=server.upper,
                lower=server.lower,
                max_active=self.pool.servers[key].weight if overflows else 0,
            )
        )

    def _loads(self, client: IpvsClient) -> Iterator[tuple[DestKey, Load]]:
        """Yield the connections of each server in each service."""
        for key in self.spec.keys[:MAX_MEASURED]:
            with contextlib.suppress(OperatorError):  # the service is not in the kernel yet
                found = {dest.key: dest for dest in client.destination_stats(key)}
                for server, name in names_in_kernel(self.spec, key, found).items():
                    own = found[name]
                    yield server, Load(own.active, own.inactive, own.counters.connections)

    def why_blocked(self, table: IpvsTable | None) -> str:
        """Return why clients fail here although their server is up; empty if they do not."""
        if not (table and (blocked := table.blocked.get(self.spec.name))):
            return ""
        serving = (
            share.key for share in self.pool.serving().servers if share.live and share.weight
        )
        return next((blocked[key] for key in serving if key in blocked), "")

    def measure(self, client: IpvsClient | None, now: float) -> None:
        """Adjust a slow start with ``wlc`` to the connections that the real servers have now.

        Without a *client*, new servers get the least weight until the next step.
        """
        if self.wlc is None or not ((steps := self.steps(now)) or self.wlc.parts):
            return
        if client is None:
            self.wlc.parts = {key: 0.0 for key in steps if steps[key] < STEPS} | self.wlc.parts
            return
        loads: dict[DestKey, Load] = {}
        for server, load in self._loads(client):
            loads[server] = Load(*map(add, loads.get(server, (0, 0, 0)), load, strict=True))
        self.wlc.update(self.pool.serving().servers, steps, loads)


class Adoption(NamedTuple):
    """What a new configuration changes."""

    leaving: list[VirtualServerState]
    """Virtual servers that the new configuration no longer has."""
    changed: list[VirtualServerState]
    """Virtual servers whose entries in the IPVS table may be different now."""


type CompleteEntries = Callable[
    [VirtualServerState, dict[ServiceKey, Entry], Mapping[ServiceKey, Entry]],
    dict[ServiceKey, Entry],
]
"""Adds to the wanted services of a virtual server the servers that stay from those before."""


@final
class VirtualServers:
    """The virtual servers of the active configuration; reports what happens to them."""

    def __init__(
        self,
        emit: Emit,
        notifier: DirectorNotifier,
        book: Book | None = None,
        agents: Mapping[str, AgentState] = frozendict(),
    ) -> None:
        """*book* has the operators' orders, *agents* the agents' answers; both change any time."""
        self._agents = agents
        self._emit = emit
        self._notifier = notifier
        self._book = book or Book()
        self._items: dict[str, VirtualServerState] = {}
        self._by_name: dict[str, list[str]] = {}
        """Virtual servers by each name that operators may use; built lazily after a reload."""
        self._up: dict[str, int] = {}
        """The number of real servers that are up, by name; absent after a change."""
        self._stirred: set[str] = set()
        """The virtual servers that may be in a ``slow_start``; no others need to be examined."""
        self._groups: LocalPools = {}
        self._changed: set[str] = set()
        self._changed_since = 0.0
        self._steps: dict[str, dict[DestKey, int]] = {}
        """By name, while the kernel has reduced weights: the reported steps of ``slow_start``."""
        self._adopted: dict[ServiceKey, Entry] = {}
        self.complete_entries: CompleteEntries = lambda _virtual, wanted, _before: wanted

    def __len__(self) -> int:
        return len(self._items)

    def __contains__(self, name: str) -> bool:
        return name in self._items

    def __iter__(self) -> Iterator[VirtualServerState]:
        return iter(self._items.values())

    @property
    def pools(self) -> dict[str, Pool[DestKey]]:
        """The health of each virtual server, by name."""
        return {name: item.pool for name, item in self._items.items()}

    def pool(self, name: str) -> Pool[DestKey]:
        """Return the health of the virtual server *name*."""
        return self._items[name].pool

    def get(self, name: str) -> VirtualServerState | None:
        """Return the virtual server *name*, if there is one."""
        return self._items.get(name)

    def named(self, name: str, table: IpvsTable | None) -> list[VirtualServerState]:
        """Return the virtual servers that match *name*, and all that *table* blocks."""
        if name and not self._by_name:
            for item in self._items.values():
                spec = item.spec
                for known in names_of(
                    spec.name, map(str, spec.keys), map(format_address, spec.addresses)
                ):
                    self._by_name.setdefault(known, []).append(spec.name)
        names = dict.fromkeys((*self._by_name.get(name, ()), *(table.blocked if table else ())))
        return [self._items[key] for key in names if key in self._items]

    @property
    def past(self) -> dict[str, LastKnownHealth]:
        """What the next IPVS process must know about each virtual server."""
        return {
            name: LastKnownHealth(item.pool.has_quorum, tuple(item.pool.servers))
            for name, item in self._items.items()
        }

    async def adopt(
        self,
        spec: DirectorSpec,
        table: IpvsTable,
        past: Mapping[str, LastKnownHealth],
        *,
        is_reload: bool = False,
    ) -> Adoption:
        """Replace the virtual servers by those in *spec*; return what that changes.

        An existing virtual server keeps its health. A new one starts from *table* and *past* if it
        is already in the kernel, otherwise according to ``alpha``. :meth:`take_changed` returns
        nothing afterwards. The old virtual servers stay in place until all new ones are ready, so
        the caller must hold back check results until this returns.
        """
        now = asyncio.get_running_loop().time()
        fresh = [item for item in spec.virtual_servers if item.name not in self._items]
        actual = await table.read({key for item in fresh for key in item.keys})
        self._adopted, priors = actual, {}
        time_slice = TimeSlice()
        for item in fresh:
            priors[item.name] = prior_of(item, actual, past.get(item.name), self._orders(item))
            await time_slice.yield_if_used()
        if adopted := [prior for prior in priors.values() if prior is not None]:
            self._emit(
                events.TableAdopted(
                    sum(prior.services for prior in adopted),
                    sum(prior.destinations for prior in adopted),
                    sum(not live for prior in adopted for live in prior.live.values()),
                )
            )
        made = []
        for item in spec.virtual_servers:
            before = self._items.get(item.name)
            if before is not None and before.spec == item:
                made.append(before)  # the usual case in a big reload: its health continues
            else:
                prior = priors.get(item.name)
                pool = make_pool(item, now, prior, self._orders(item), self._agents)
                same = before is not None and before.spec.redispatch is item.redispatch
                known = before.redispatch if before and same else RedispatchState()
                made.append(VirtualServerState(item, pool, _wlc_start(item, before), known))
            await time_slice.yield_if_used()
        self._notifier.configure(spec)
        for virtual in made:
            before = self._items.get(virtual.spec.name)
            if virtual is before:
                continue
            effects = virtual.pool.carry(before.pool) if before else virtual.pool.start()
            self._report_changed(virtual, before, priors.get(virtual.spec.name))
            self._notifier.report(virtual.spec, effects)
            await time_slice.yield_if_used()
        items = {virtual.spec.name: virtual for virtual in made}
        leaving = [item for name, item in self._items.items() if name not in items]
        if is_reload:
            await self._log_changes(items)
        groups = local_pools(spec)
        changed = self._changed_by(items, groups)
        self._items, self._groups, self._by_name, self._up = items, groups, {}, {}
        self._stirred = {name for name, item in items.items() if item.spec.slow_start}
        self._changed.clear()
        return Adoption(leaving, changed)

    async def _log_changes(self, items: Mapping[str, VirtualServerState]) -> None:
        """Log which real servers come and go when *items* replace the virtual servers."""
        time_slice = TimeSlice()
        for name in {**self._items, **items}:
            before, after = self._items.get(name), items.get(name)
            if before is after:
                continue
            old, new = (item.pool.servers if item else {} for item in (before, after))
            for event, has, lacks in (
                (events.RealServersRemoved, old, new),
                (events.RealServersAdded, new, old),
            ):
                names = (str(key) for key in has if key not in lacks)
                for part in batched(names, MAX_NAMED, strict=False):
                    self._emit(event(name, ", ".join(part)))
            await time_slice.yield_if_used()

    def _changed_by(
        self, items: Mapping[str, VirtualServerState], groups: LocalPools
    ) -> list[VirtualServerState]:
        """Return the *items* whose entries in the IPVS table may be different now.

        Few configurations have local addresses or orders, so all items count as changed if the
        groups differ or any order exists. An ordered virtual server always counts as changed,
        because its entries depend on a sysctl.
        """
        if groups != self._groups or self._book.entries:
            return list(items.values())
        return [
            virtual
            for name, virtual in items.items()
            if virtual is not self._items.get(name) or name in self._changed or virtual.spec.ordered
        ]

    def _report_changed(
        self, virtual: VirtualServerState, before: VirtualServerState | None, prior: Prior | None
    ) -> None:
        """Report servers that are no longer configured, and new ones that are up."""
        servers = virtual.pool.servers
        known: Mapping[DestKey, bool] = prior.live if prior else {}
        if before:
            known = {key: server.up for key, server in before.pool.servers.items()}
        if known.keys() == servers.keys():
            return
        if self._notifier.reports_present:
            for server in virtual.spec.real_servers:
                key = server_key(server)
                if key not in known and servers[key].up:
                    self._notifier.present(virtual.spec, server)
        if before:
            for server in before.spec.real_servers:
                key = server_key(server)
                if known[key] and key not in servers:
                    self._notifier.gone(virtual.spec, server)

    def count_up(self, table: IpvsTable | None = None) -> tuple[int, int]:
        """Return the number of real servers that are up, and of all real servers.

        Servers that the kernel refuses in *table* do not count as up.
        """
        pools = [item.pool for item in self._items.values()]
        for name in self._items.keys() - self._up.keys():
            self._up[name] = sum([server.up for server in self.pool(name).servers.values()])
        up = sum(self._up.values())
        if table is not None and table.refuses:
            for item in self:
                servers = item.pool.servers
                up -= sum(servers[key].up for key in table.absent(item.spec) if key in servers)
        return up, sum([len(pool.servers) for pool in pools])

    def are_as(self, past: Mapping[str, LastKnownHealth]) -> bool:
        """Return whether *past* has the same names and quorums, and so the same servers."""
        return past.keys() == self._items.keys() and all(
            item.pool.has_quorum is past[name].had_quorum for name, item in self._items.items()
        )

    def clear(self) -> list[VirtualServerState]:
        """Remove and return all virtual servers."""
        leaving = list(self)
        self._items, self._groups, self._up = {}, {}, {}
        self._changed.clear()
        return leaving

    def on_effects(self, name: str, effects: list[PoolEffect[DestKey]]) -> bool:
        """Report *effects* on the virtual server *name*; return whether they change who serves."""
        changes = changes_service(effects)
        self._up.pop(name, None)
        if changes:
            self.mark_changed(name)
        self._notifier.report(self._items[name].spec, effects)
        return changes

    def set_unresponsive(
        self, name: str, servers: Mapping[DestKey, ProbeFailure], full: frozenset[DestKey]
    ) -> None:
        """Set the *servers* of the virtual server *name* that fail probes, and the *full* ones."""
        known = self._items[name].redispatch
        known.unresponsive, known.full = servers, full
        self.mark_changed(name)

    def starting(self) -> list[str]:
        """Return the names of all virtual servers that may be in a ``slow_start``."""
        return sorted(self._stirred | self._steps.keys())

    def take_steps(self, names: Iterable[str], now: float) -> None:
        """Mark each of *names* as changed if its ``slow_start`` needs new weights."""
        for name in names:
            was_reduced = name in self._steps
            before = self._steps.pop(name, {})
            self._stirred.discard(name)
            if (item := self._items.get(name)) is None:
                continue
            if steps := item.steps(now):
                self._steps[name] = steps
            if steps != before:
                self._report_steps(item, before, steps)
            if steps != before or (was_reduced and not steps) or (item.wlc and item.wlc.parts):
                self.mark_changed(name)

    def mark_changed(self, name: str) -> None:
        """Let the next flush compute the services of the virtual server *name* again."""
        if not self._changed:
            self._changed_since = time.monotonic()
        self._changed.add(name)
        if self._items[name].spec.slow_start:
            self._stirred.add(name)

    def _report_steps(
        self, virtual: VirtualServerState, old: Mapping[DestKey, int], new: Mapping[DestKey, int]
    ) -> None:
        name, takes = virtual.spec.name, format_duration(virtual.spec.slow_start)
        for key, server in virtual.pool.servers.items():
            was, now = (steps.get(key, STEPS) < STEPS for steps in (old, new))
            if now and not was:
                self._emit(SlowStartBegan(name, str(key), takes))
            elif was and not now and server.up and server.weight:
                self._emit(SlowStartEnded(name, str(key)))

    async def reorder(self, names: Iterable[str]) -> None:
        """Apply the current orders of operators to the virtual servers *names*.

        The caller must prevent reloads until this returns.
        """
        now = asyncio.get_running_loop().time()
        time_slice = TimeSlice()
        for name in names:
            await time_slice.yield_if_used()
            virtual = self._items.get(name)
            if virtual is None:
                continue
            effects = virtual.pool.order(self._orders(virtual.spec).weights, now)
            self.mark_changed(name)
            self._notifier.report(virtual.spec, effects)

    def take_changed(self) -> tuple[list[VirtualServerState], float]:
        """Return the virtual servers that changed since the last call, and when the first did."""
        changed = [self._items[name] for name in sorted(self._changed)]
        self._changed.clear()
        return changed, self._changed_since

    def return_changed(self, virtual_servers: Iterable[VirtualServerState]) -> None:
        """Make :meth:`take_changed` return *virtual_servers* again, unless they were replaced."""
        self._changed |= {
            item.spec.name for item in virtual_servers if self._items.get(item.spec.name) is item
        }

    def drained(self, spec: VirtualServerSpec) -> AbstractSet[DestKey]:
        """Return the servers of *spec* that an operator's order has taken out of the table."""
        return self._orders(spec).gone

    def _orders(self, spec: VirtualServerSpec) -> Orders:
        return self._book.orders_of(spec.name, map(server_key, spec.real_servers))

    async def idle(self, leaving: Mapping[str, Collection[DestKey]]) -> dict[ServiceKey, Entry]:
        """Return all real servers that do not serve or are *leaving*, with weight 0."""
        found: dict[ServiceKey, Entry] = {}
        time_slice = TimeSlice()
        loop = asyncio.get_running_loop()
        for item in list(self):
            serving = item.serving(loop.time())
            found |= idle_entries(item.spec, serving, leaving.get(item.spec.name, ()))
            await time_slice.yield_if_used()
        return found

    async def want(self, virtual_servers: Iterable[VirtualServerState], table: IpvsTable) -> None:
        """Set the desired entries of *virtual_servers* in *table* from their current health.

        Virtual servers that a reload has replaced meanwhile are skipped.
        """
        time_slice = TimeSlice()
        now = asyncio.get_running_loop().time()
        items = list(virtual_servers)
        client = table.client if len(items) <= MAX_MEASURED else None
        for item in items:
            if self._items.get(item.spec.name) is item:
                group = self._groups.get(item.spec.pool)
                gone = self._orders(item.spec).gone
                item.measure(client, now)
                if item.steps(now):
                    # Servers that return together differ for moments that take_steps may miss.
                    self._steps.setdefault(item.spec.name, {})
                # At a start, the kernel may have servers that the file no longer has.
                adopted = {
                    key: self._adopted.pop(key) for key in item.spec.keys if key in self._adopted
                }
                before = ChainMap(table.desired, adopted)
                table.want(self.complete_entries(item, item.entries(now, group, gone), before))
            await time_slice.yield_if_used()


def _wlc_start(
    spec: VirtualServerSpec, before: VirtualServerState | None
) -> WlcStart[DestKey] | None:
    if not spec.slow_start or spec.scheduler != "wlc":
        return None
    return before.wlc if before and before.wlc else WlcStart()


async def served(virtual_servers: Iterable[VirtualServerState]) -> set[ServiceKey]:
    """Return the services of *virtual_servers* behind SYN cookies that have a real server."""
    found: set[ServiceKey] = set()
    time_slice = TimeSlice()
    for item in virtual_servers:
        if item.spec.syn_proxy and item.has_server():
            found.update(item.spec.keys)
        await time_slice.yield_if_used()
    return found
