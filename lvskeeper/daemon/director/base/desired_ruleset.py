"""Computes the IPVS process's nftables ruleset, and the steps from one ruleset to the next.

These are plain functions of values, for the IPVS process and for ``lvskeeper plan``.
"""

from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from itertools import product
from typing import Final

from msgspec.structs import replace

from lvskeeper.core.fullnat.defence import Defences
from lvskeeper.core.fullnat.late_copies import TRANSLATED_SINCE, LateCopies
from lvskeeper.core.fullnat.nft_parts import is_tcp
from lvskeeper.core.fullnat.one_way import OneWay
from lvskeeper.core.fullnat.own_clients import OwnClients
from lvskeeper.core.fullnat.pools import Pool
from lvskeeper.core.fullnat.ruleset import KEEP, Ruleset, Source, covering, expected_content
from lvskeeper.core.fullnat.syn_rates import Rate, computed_rates
from lvskeeper.core.fullnat.synproxy import MSS, NARROW_MSS, WSCALE, Cookies, SynProxy, exempt
from lvskeeper.core.fullnat.table_content import Content, differences
from lvskeeper.core.fullnat.takeover_hold import Hold
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Forward, Protocol, ServiceKey
from lvskeeper.daemon.director.base.desired_ipvs import local_addresses, local_pools, uses_fullnat
from lvskeeper.daemon.director.base.lip_demand import places_of
from lvskeeper.daemon.director.base.shared_machine import shared_machine
from lvskeeper.daemon.specs.director import (
    DefenceSpec,
    DirectorSpec,
    SynProxySpec,
    TcpDefence,
    VirtualServerSpec,
)
from lvskeeper.kernel.conntrack.table_size import SMALL_TABLE
from lvskeeper.kernel.system.release import is_at_least
from lvskeeper.units import Address

type Measured = Mapping[ServiceKey, tuple[int, int]]
"""By service, the smallest MSS in bytes and the smallest window scale of its real servers."""

EMPTY: Final = Ruleset()
UNDEFENDED: Final = DefenceSpec()
RESETS_ON_LATE_COPIES: Final = not is_at_least(TRANSLATED_SINCE)


def ruleset_of(
    spec: DirectorSpec,
    measured: Measured | None = None,
    *,
    tracked: bool = False,
    own: AbstractSet[Address] = frozenset(),
    entries: int = SMALL_TABLE,
) -> Ruleset:
    """Return the ruleset that the virtual servers of *spec* need, as if each had a server.

    SYN cookies use the configured options, otherwise the *measured* ones, otherwise the defaults.
    *tracked* is whether firewalls may filter packets of IPVS by conntrack state. *own* are the
    addresses of this machine, and *entries* is the size of conntrack's table.
    """
    groups, rates = local_pools(spec), _syn_rates(spec, entries)
    fullnat: dict[ServiceKey, Source] = {}
    proxied: dict[ServiceKey, SynProxy] = {}
    every = [key for virtual in spec.virtual_servers for key in virtual.keys]
    for virtual in spec.virtual_servers:
        translated, pool = uses_fullnat(virtual), groups.get(virtual.pool)
        for key in virtual.keys:
            if translated and local_addresses(pool, key.family):
                fullnat[key] = Source(virtual.pool, virtual.ports, bool(virtual.persistence))
            if virtual.syn_proxy is not None and is_tcp(key):
                rate = rates.get(key) or Rate(virtual.syn_proxy.above or 0)
                proxied[key] = _cookie_options(key, virtual.syn_proxy, rate, measured or {})
    used = {source.pool for source in fullnat.values()}
    pools = tuple(group for name, group in groups.items() if name in used)
    services = covering(fullnat, (key for key in every if key not in fullnat))
    unproxied = exempt(proxied, (key for key in every if is_tcp(key) and key not in proxied))
    is_liberal = any(virtual.fast_path for virtual in spec.virtual_servers)
    cookies = Cookies(proxied, unproxied, is_liberal=is_liberal and bool(proxied))
    with_fullnat = filter(uses_fullnat, spec.virtual_servers)
    servers = [server for virtual in with_fullnat for server in virtual.servers]
    needs_entries = copies_nat(spec) or any(
        virtual.sends_headers or virtual.fast_path for virtual in spec.virtual_servers
    )
    tracked = tracked or needs_entries or any(map(counts_by_conntrack, spec.virtual_servers))
    return Ruleset(
        pools=pools,
        services=services,
        cookies=cookies,
        defences=_defences(spec, every),
        hold=_hold(spec, pools).beside(cookies),
        one_way=_one_way(spec, every) if tracked or fullnat or proxied else OneWay(),
        has_dr_servers=any(server.forward is Forward.DR for server in servers),
        strips_toa=any(server.toa for server in servers),
        shared=shared_machine(spec, own),
        needs_conntrack=needs_entries,
        own_clients=_own_clients(spec, own),
        shares_ports=bool(fullnat) and _shares_ports(spec),
        late_copies=_late_copies(spec, pools, fullnat) if RESETS_ON_LATE_COPIES else LateCopies(),
    )


def _shares_ports(spec: DirectorSpec) -> bool:
    """Return whether FULLNAT can lead to a port of a real server that another service leads to."""
    ports: dict[Address, dict[tuple[Protocol, int], bool]] = {}
    """By server and port, where 0 stands for all: whether FULLNAT leads there."""
    for virtual in spec.virtual_servers:
        for key, server in product(virtual.keys, virtual.servers):
            is_fullnat = server.forward is Forward.FULLNAT
            # One such service stands for many addresses or ports.
            if is_fullnat and (key.fwmark or (server.port and not key.port)):
                return True
            known, port = ports.setdefault(server.address, {}), server.port or key.port
            overlapping = ((key.protocol, port), (key.protocol, 0)) if port else known
            if any(place in known and (is_fullnat or known[place]) for place in overlapping):
                return True
            known[key.protocol, port] = is_fullnat
    return False


def _late_copies(
    spec: DirectorSpec, pools: Iterable[Pool], fullnat: Iterable[ServiceKey]
) -> LateCopies:
    lips = {address for pool in pools for address in (*pool.v4, *pool.v6)}
    vips = {key.address for key in fullnat if is_tcp(key)}
    return LateCopies(frozenset(lips | (vips & _two_way_addresses(spec))))


def serving_only(wanted: Ruleset, serving: AbstractSet[ServiceKey]) -> Ruleset:
    """Return *wanted* with SYN cookies only for *serving*, the services that have a real server."""
    serverless = frozenset(wanted.cookies.proxied.keys() - serving)
    return replace(wanted, cookies=replace(wanted.cookies, serverless=serverless))


def union(old: Ruleset, new: Ruleset) -> Ruleset:
    """Return a ruleset for the time between *old* and *new* that is safe for the services of both.

    While a service leaves the IPVS table, its connections still find their LIP. Only packets that
    both rulesets drop are dropped.
    """
    if not old.used:
        return new
    pools = {pool.name: pool for pool in (*old.pools, *new.pools)}
    services = {
        key: source
        for key, source in {**old.services, **new.services}.items()
        if source == KEEP or pools[source.pool].addresses(key.family)
    }
    proxied = {**old.cookies.proxied, **new.cookies.proxied}
    cookies = replace(
        new.cookies,
        proxied=proxied,
        direct=frozenset((old.cookies.direct | new.cookies.direct) - proxied.keys()),
        serverless=old.cookies.serverless | new.cookies.serverless,
    )
    return Ruleset(
        pools=tuple(pools.values()),
        services=services,
        cookies=cookies,
        defences=old.defences.common(new.defences),
        hold=new.hold,
        one_way=OneWay(old.one_way.services & new.one_way.services),
        has_dr_servers=old.has_dr_servers or new.has_dr_servers,
        strips_toa=old.strips_toa or new.strips_toa,
        shared=new.shared,
        needs_conntrack=old.needs_conntrack or new.needs_conntrack,
        own_clients=old.own_clients | new.own_clients,
        shares_ports=old.shares_ports or new.shares_ports,
        late_copies=new.late_copies,
    )


def differences_from(wanted: Ruleset, found: Content | None) -> tuple[str, ...]:
    """Return how the table *found* differs from *wanted*, in sentences."""
    expected = expected_content(wanted)
    if expected is None:
        return () if found is None else ("a table that no virtual server needs",)
    return differences(expected, found)


def summary(ruleset: Ruleset) -> str:
    """Return the purposes of *ruleset* in words."""
    defences = ruleset.defences
    counted = (
        (sum(source != KEEP for source in ruleset.services.values()), "services with FULLNAT"),
        (len(ruleset.cookies.proxied), "services with SYNPROXY"),
        (len(defences.strays), "services defended against stray TCP segments"),
        (len(defences.closed), "addresses whose other TCP ports are closed"),
        (len(defences.udp), "addresses defended against UDP"),
        (len(defences.fragments), "addresses defended against fragments"),
        (len(ruleset.hold.vips), "addresses held at a take-over"),
    )
    return ", ".join(f"{what}: {number}" for number, what in counted if number)


def _syn_rates(spec: DirectorSpec, entries: int) -> dict[ServiceKey, Rate]:
    """Return the rates of the services whose ``syn_proxy`` names none, for a table of *entries*."""
    keys = [
        key
        for virtual in spec.virtual_servers
        if virtual.syn_proxy is not None and virtual.syn_proxy.above is None
        for key in virtual.keys
    ]
    ports = {
        key: {place: lips * (place.last - place.first + 1) for place, lips in places.values()}
        for key, places in (places_of(spec, port_0=True).items() if keys else ())
    }
    return computed_rates(keys, ports, entries)


def _cookie_options(
    key: ServiceKey, spec: SynProxySpec, rate: Rate, measured: Measured
) -> SynProxy:
    mss, wscale = measured.get(key, (MSS[key.family], WSCALE))
    return SynProxy(
        mss if spec.mss is None else spec.mss,
        wscale if spec.wscale is None else spec.wscale,
        spec.timestamp,
        spec.sack,
        rate.above,
        rate.total,
        spec.mss or NARROW_MSS,
    )


def _defences(spec: DirectorSpec, every: list[ServiceKey]) -> Defences:
    strays: set[ServiceKey] = set()
    closed: set[Address] = set()
    udp: set[Address] = set()
    fragments: set[Address] = set()
    for virtual in spec.virtual_servers:
        if (wanted := virtual.defence) == UNDEFENDED:
            continue
        addressed = [key for key in virtual.keys if not key.fwmark]
        tcp = [key for key in addressed if is_tcp(key)]
        if wanted.tcp is not TcpDefence.NO and returns_through_director(virtual):
            strays.update(tcp)
        if wanted.tcp is TcpDefence.VIP:
            closed.update(key.address for key in tcp)
        if wanted.udp:
            udp.update(key.address for key in tcp)
        if wanted.fragments:
            fragments.update(key.address for key in addressed)
    if not (strays or closed or udp or fragments):
        return Defences()
    return Defences.of(every, strays=strays, closed=closed, udp=udp, fragments=fragments)


def _replying_to_master(spec: DirectorSpec) -> Iterator[VirtualServerSpec]:
    """Yield the virtual servers for which a backup's own programs need :class:`OwnClients`."""
    moving = {pool.name for pool in spec.pools if pool.moves}
    for virtual in spec.virtual_servers:
        if virtual.pool in moving if uses_fullnat(virtual) else virtual.sends_headers:
            yield virtual


def _own_clients(spec: DirectorSpec, own: AbstractSet[Address]) -> OwnClients:
    virtuals = [*_replying_to_master(spec)]
    servers = (server.address for virtual in virtuals for server in virtual.servers)
    return OwnClients(
        frozenset(address for virtual in virtuals for address in virtual.addresses),
        frozenset(filter(own.__contains__, servers)),
    )


def _one_way(spec: DirectorSpec, every: list[ServiceKey]) -> OneWay:
    found = {
        key
        for virtual in spec.virtual_servers
        if all(server.forward in {Forward.DR, Forward.TUN} for server in virtual.servers)
        for key in virtual.keys
    }
    return OneWay.of(found, [key for key in every if key not in found])


def _two_way_addresses(spec: DirectorSpec) -> set[Address]:
    """Return the addresses of TCP services all of whose connections conntrack sees whole.

    If replies bypass the director, conntrack has fewer connections than IPVS, so the addresses of
    such services are left out. If such a service uses a firewall mark, its addresses are unknown,
    so all addresses are left out.
    """
    included: set[Address] = set()
    excluded: set[Address] = set()
    for virtual in spec.virtual_servers:
        if returns_through_director(virtual):
            included.update(key.address for key in virtual.keys if is_tcp(key))
        elif any(key.fwmark for key in virtual.keys):
            return set()
        else:
            excluded.update(key.address for key in virtual.keys)
    return included - excluded


def _hold(spec: DirectorSpec, pools: Iterable[Pool]) -> Hold:
    """Return which packets are held after a take-over, if the peer sends its connections."""
    if spec.state_sync is None or not spec.state_sync.hold:
        return Hold()
    lips = (address for pool in pools for address in (*pool.v4, *pool.v6))
    # Only with a delay can a copy come after the replies; their chain costs each packet some time.
    servers = _nat_servers(spec) if spec.state_sync.copy_after else ()
    return Hold(frozenset(_two_way_addresses(spec)), frozenset(lips), frozenset(servers))


def _nat_servers(spec: DirectorSpec) -> Iterator[DestKey]:
    """Yield the real servers that answer TCP through NAT from a known port."""
    for virtual in spec.virtual_servers:
        for key, server in product(virtual.keys, virtual.servers):
            port = server.port or key.port
            if port and server.forward is Forward.NAT and (key.fwmark or is_tcp(key)):
                yield DestKey(server.address, port)


def returns_through_director(virtual: VirtualServerSpec) -> bool:
    """Return whether all replies of *virtual* pass through the director (NAT, FULLNAT).

    Otherwise conntrack sees only half of each connection, and all segments look stray.
    """
    return all(server.forward in TRANSLATING for server in virtual.servers)


def copies_nat(spec: DirectorSpec) -> bool:
    """Return whether ``state_sync`` needs connections through plain NAT in conntrack."""
    return _keeps_nat(spec) and not leaves_nat_to_ipvs(spec)


def leaves_nat_to_ipvs(spec: DirectorSpec) -> bool:
    """Return whether IPVS's sync daemon can keep the connections through NAT without conntrack.

    They then stay in IPVS after a move. A copy would bypass it, and pass other firewall rules.
    """
    is_pair = spec.state_sync is not None and spec.state_sync.by_vrrp
    if not (is_pair and spec.sync) or dict(spec.sysctls).get("conntrack"):
        return False
    return _keeps_nat(spec) and not any(map(needs_conntrack, spec.virtual_servers))


def _keeps_nat(spec: DirectorSpec) -> bool:
    servers = (server for virtual in spec.virtual_servers for server in virtual.servers)
    return spec.state_sync is not None and any(server.forward is Forward.NAT for server in servers)


def counts_by_conntrack(virtual: VirtualServerSpec) -> bool:
    """Return whether ``client_connections`` of *virtual* needs its connections in conntrack."""
    limited = virtual.access is not None and virtual.access.connections > 0
    return limited and returns_through_director(virtual)


def needs_conntrack(virtual: VirtualServerSpec) -> bool:
    """Return whether IPVS must keep the connections of *virtual* in conntrack (stock kernels)."""
    defended = virtual.defence.tcp is not TcpDefence.NO and returns_through_director(virtual)
    translated = virtual.syn_proxy is not None or uses_fullnat(virtual) or virtual.sends_headers
    return translated or defended or virtual.fast_path or counts_by_conntrack(virtual)
