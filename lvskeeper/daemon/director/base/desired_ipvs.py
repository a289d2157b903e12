"""Computes the IPVS entries of a virtual server from its health, and the reverse.

These are plain functions of values, for the IPVS process and for ``lvskeeper plan``.
"""

from collections.abc import Collection, Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.fullnat.pools import Pool as LocalPool
from lvskeeper.core.health.agent import AgentState
from lvskeeper.core.health.pool import Pool, Serving, Share, effective_quorum
from lvskeeper.core.health.pool_effects import (
    BackupsRest,
    BackupsServe,
    PoolEffect,
    QuorumGained,
    QuorumLost,
    ServerDown,
    ServerUp,
    WaitEnded,
    WeightChanged,
)
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.ipvs.overrides import NO_ORDERS, Orders
from lvskeeper.core.ipvs.port_matching import kernel_names
from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Entry,
    Family,
    Forward,
    Service,
    ServiceFlag,
    ServiceKey,
    Table,
)
from lvskeeper.daemon.director.base.state_file import LastKnownHealth
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.units import Address

type LocalPools = dict[str, LocalPool]
"""The local-address groups by name, split by family in advance because that is slow."""


_WITH_FALLBACK: Final = frozenset({"sh", "mh"})
"""Schedulers whose flag ``fallback`` makes them look for another server."""

_CHANGING: Final = (
    ServerUp, ServerDown, WeightChanged, QuorumGained, QuorumLost, BackupsServe, BackupsRest,
    WaitEnded,
)  # fmt: skip

_PASSING_OVER: Final = {"dh": "lblc"}
"""Replacement for a scheduler without a fallback; it also uses the destination address."""


@final
class Prior(Struct, frozen=True):
    """The state of a virtual server in the kernel's table when an IPVS process starts."""

    live: Mapping[DestKey, bool]
    weights: Mapping[DestKey, int]
    """Weights of servers whose checks may have changed the configured weight."""
    had_quorum: bool
    services: int
    destinations: int


def server_key(server: RealServerSpec) -> DestKey:
    """Return the configured key of a real server within its virtual server."""
    return DestKey(server.address, server.port)


def make_pool(
    virtual: VirtualServerSpec,
    now: float,
    prior: Prior | None = None,
    orders: Orders = NO_ORDERS,
    agents: Mapping[str, AgentState] = frozendict(),
) -> Pool[DestKey]:
    """Return the health state of *virtual*, not yet started; *prior* is the adopted state."""
    return Pool(
        [
            Server(server_key(item), item.weight, item.checks, item.backup, not item.serves_at_once)
            for item in virtual.real_servers
        ],
        virtual.quorum,
        now,
        threshold=virtual.failover_threshold,
        alpha=virtual.alpha,
        sorry=virtual.sorry_server is not None,
        priors=prior.live if prior else {},
        weights=prior.weights if prior else {},
        ordered=orders.weights,
        had_quorum=prior.had_quorum if prior else None,
        agents=agents,
    )


def prior_of(
    virtual: VirtualServerSpec,
    table: Table,
    past: LastKnownHealth | None,
    orders: Orders = NO_ORDERS,
) -> Prior | None:
    """Return the state of *virtual* in *table*; ``None`` if the table has no service of it.

    A real server counts as up if any service of the virtual server sends it new connections, so
    adopting the table interrupts no client.

    *past* is what an earlier IPVS process stored. A server that is in neither *past* nor the table
    has no prior state. Without *past*, the quorum counts as lost if the sorry server serves or the
    weight is too low.

    A server with an order to drain counts as up while it is in the table. Once it has left the
    table its state is unknown, as is the state of a backup server that is not in the table.
    """
    found = [
        {
            server: entry.destinations[name]
            for server, name in names_in_kernel(virtual, key, entry.destinations).items()
        }
        for key in virtual.keys
        if (entry := table.get(key)) is not None
    ]
    if not found:
        return None
    live = {}
    weights = {}
    for server in virtual.real_servers:
        present = [held[server_key(server)] for held in found if server_key(server) in held]
        ordered = orders.weights.get(server_key(server))
        if (ordered == 0 or server.backup) and not present:
            continue
        up = False
        if present or past is None or server_key(server) in past.servers:
            wanted = server.weight if ordered is None else ordered
            inhibited = server.inhibit_on_failure and wanted > 0
            up = any(dest.weight > 0 or not inhibited for dest in present)
            live[server_key(server)] = up
        weighs = any(check.weighs for check in server.checks) and not virtual.slow_start
        if up and ordered is None and weighs:
            weights[server_key(server)] = max(dest.weight for dest in present)
    if past is not None:
        had_quorum = past.had_quorum
    else:
        had_quorum = not _sorry_serves(virtual, found) and _enough(virtual, live)
    return Prior(
        live=live,
        weights=weights,
        had_quorum=had_quorum,
        services=len(found),
        destinations=sum(len(table[key].destinations) for key in virtual.keys if key in table),
    )


def _sorry_serves(
    virtual: VirtualServerSpec, found: Iterable[Mapping[DestKey, Destination]]
) -> bool:
    sorry = virtual.sorry_server
    # With inhibit_on_failure, an idle sorry server stays in the table with weight 0.
    return sorry is not None and any(
        held[server_key(sorry)].weight > 0 for held in found if server_key(sorry) in held
    )


def _enough(virtual: VirtualServerSpec, live: Mapping[DestKey, bool]) -> bool:
    quorum = effective_quorum(virtual.quorum, virtual.total_weight)
    weight = sum(
        item.weight
        for item in virtual.real_servers
        if live.get(server_key(item)) and not item.backup
    )
    return weight >= quorum.quorum - quorum.hysteresis


def entries(
    virtual: VirtualServerSpec,
    serving: Serving[DestKey],
    pool: LocalPool | None,
    gone: AbstractSet[DestKey] = frozenset(),
) -> dict[ServiceKey, Entry]:
    """Return the services of *virtual* with the destinations in *serving*, without *gone*.

    They use the configuration's terms (FULLNAT, LIPs, SYNPROXY).
    :func:`~lvskeeper.core.ipvs.desired.render_entry` adapts them to the kernel.
    """
    members = _members(virtual, serving, gone)
    # Without a server, SYN cookies would let clients connect and then hang. Without cookies, IPVS
    # refuses the clients.
    proxied = virtual.syn_proxy is not None and is_served(virtual, serving)
    flags = virtual.flags | (ServiceFlag.SYNPROXY if proxied else ServiceFlag(0))
    scheduler = virtual.scheduler
    weightless = any(weight == 0 for _, _, weight in members)
    if weightless:
        scheduler, flags = _passing_over(scheduler, flags)
    # Reordering would add a server with weight 0 again, which changes its part of the hash.
    ordered = virtual.ordered and not weightless
    result = {}
    for key in virtual.keys:
        result[key] = Entry(
            Service(
                key=key,
                scheduler=scheduler,
                flags=flags,
                persistence=virtual.persistence,
                prefix=min(virtual.prefix, key.family.host_prefix),
                engine=virtual.engine,
                established=virtual.established,
            ),
            _destinations(members, key.port),
            frozenset(local_addresses(pool, key.family)),
            ordered,
        )
    return result


def with_draining(entry: Entry, servers: Iterable[Destination]) -> Entry:
    """Return *entry* with further *servers*, which have weight 0."""
    scheduler, flags = _passing_over(entry.service.scheduler, entry.service.flags)
    return replace(
        entry,
        service=replace(entry.service, scheduler=scheduler, flags=flags),
        destinations={**entry.destinations, **{server.key: server for server in servers}},
        ordered=False,
    )


def _passing_over(scheduler: str, flags: ServiceFlag) -> tuple[str, ServiceFlag]:
    """Return what keeps the kernel from refusing clients whose hash leads to a weight of 0."""
    scheduler = _PASSING_OVER.get(scheduler, scheduler)
    return scheduler, flags | ServiceFlag.SCHED_1 if scheduler in _WITH_FALLBACK else flags


def idle_entries(
    virtual: VirtualServerSpec, serving: Serving[DestKey], leaving: Collection[DestKey] = ()
) -> dict[ServiceKey, Entry]:
    """Return the services of *virtual* with its servers that are not live or *leaving*."""
    if not leaving and all(share.live for share in serving.servers):
        return {}
    shares = tuple(
        Share(share.key, not share.live or share.key in leaving, 0) for share in serving.servers
    )
    return entries(virtual, Serving(shares, False), None)


def is_served(virtual: VirtualServerSpec, serving: Serving[DestKey]) -> bool:
    """Return whether any server, including the sorry server, accepts new connections."""
    return any(weight > 0 for _, _, weight in _members(virtual, serving))


def local_addresses(pool: LocalPool | None, family: Family) -> tuple[Address, ...]:
    """Return the LIPs of *pool* that serve *family*."""
    return () if pool is None else pool.addresses(family)


def local_pools(spec: DirectorSpec) -> LocalPools:
    """Return the local-address groups by name."""
    return {
        pool.name: LocalPool.of(pool.name, (item.address for item in pool.addresses))
        for pool in spec.pools
    }


def uses_fullnat(virtual: VirtualServerSpec) -> bool:
    """Return whether any real server of *virtual*, or its sorry server, uses FULLNAT."""
    return Forward.FULLNAT in [server.forward for server in virtual.servers]


def changes_service(effects: Iterable[PoolEffect[DestKey]]) -> bool:
    """Return whether *effects* change which servers serve; undecided failures do not."""
    return any(isinstance(effect, _CHANGING) for effect in effects)


def _members(
    virtual: VirtualServerSpec, serving: Serving[DestKey], gone: AbstractSet[DestKey] = frozenset()
) -> list[tuple[RealServerSpec, DestKey, int]]:
    """Return the servers in the table, each with its configured key and its weight."""
    members = [
        (server, share.key, share.weight)
        for server, share in zip(virtual.real_servers, serving.servers, strict=True)
        if (share.live or server.inhibit_on_failure) and share.key not in gone
    ]
    sorry = virtual.sorry_server
    if sorry is not None and (serving.sorry or sorry.inhibit_on_failure):
        # If the sorry server is also a real server, its entry replaces that of the real server.
        configured = server_key(sorry)
        members = [item for item in members if item[1] != configured]
        members.append((sorry, configured, sorry.weight if serving.sorry else 0))
    return members


def names_in_kernel(
    virtual: VirtualServerSpec, key: ServiceKey, present: Collection[DestKey]
) -> dict[DestKey, DestKey]:
    """Return the key in *present* that each server has in the service *key*.

    The result is indexed by :func:`server_key`.
    """
    wanted = {server_key(server): server.key_in(key) for server in virtual.servers}
    forwards = {server.key_in(key): server.forward for server in virtual.servers}
    names = kernel_names(forwards.items(), present)
    return {server: names[name] for server, name in wanted.items() if name in names}


def _destinations(
    members: Iterable[tuple[RealServerSpec, DestKey, int]], port: int
) -> dict[DestKey, Destination]:
    """Return the destinations of a service with *port*.

    There may be tens of thousands, so they reuse the keys of the health state and are built with
    positional arguments; keyword arguments would take 50% longer.
    """
    found = {}
    for server, configured, weight in members:
        key = configured if configured.port else DestKey(server.address, port)
        tunnel = server.tunnel
        found[key] = Destination(
            key, server.forward, weight, server.upper, server.lower,
            tunnel.kind, tunnel.port, tunnel.flags,
        )  # fmt: skip
    return found
