"""Compares two configurations of an IPVS process and returns what a reload would change.

It needs no kernel, but follows the daemon's rules: a virtual server is identified by its name and
keeps the health of its servers, and the IPVS table and the ruleset are edited in place. It assumes
that every real server that is in both configurations is up.
"""

from collections.abc import Iterator
from typing import Final

from lvskeeper.core.fullnat.ruleset import expected_content
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.ipvs.desired import render_entry
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.ipvs.diff import diff
from lvskeeper.core.ipvs.types import DestKey, Entry, ServiceKey
from lvskeeper.daemon.director.base.conntrack_size import expected_entries
from lvskeeper.daemon.director.base.desired_ipvs import (
    Prior,
    entries,
    is_served,
    local_pools,
    make_pool,
    prior_of,
    server_key,
)
from lvskeeper.daemon.director.base.desired_ruleset import differences_from, ruleset_of, summary
from lvskeeper.daemon.director.base.emptied_pools import with_emptied
from lvskeeper.daemon.planning.change import Change, Effect, Meaning, field_changes, other_changes
from lvskeeper.daemon.planning.removals import table_changes
from lvskeeper.daemon.specs.director import (
    DirectorSpec,
    LocalAddressSpec,
    RealServerSpec,
    TcpDefence,
    VirtualServerSpec,
)
from lvskeeper.units import Address, format_address

_SETTINGS: Final[dict[str, Meaning]] = {
    "router_id": ("router_id", Effect.NOTHING),
    "manage_sysctls": ("lvs_manage_sysctls", Effect.IN_PLACE),
    "expires_templates": ("expire_quiescent_template, for backup servers,", Effect.IN_PLACE),
    "syn_flood_rate": ("syn_flood_rate", Effect.NOTHING),
    "syn_proxy_xdp": ("syn_proxy_xdp", Effect.NOTHING),
    "keep_on_stop": ("lvs_keep_on_stop", Effect.NOTHING),
    "fifos": ("FIFOs of the director", Effect.NOTHING),
    "mail": ("mail of the director", Effect.NOTHING),
    "init_notifies": ("rs_init_notifies", Effect.NOTHING),
    "tracked": ("the virtual servers that VRRP tracks", Effect.NOTHING),
    "peers": ("addresses of the directors, which are never refused,", Effect.NOTHING),
    "notify_timeout": ("notify_timeout", Effect.NOTHING),
    "script_security": ("enable_script_security", Effect.NOTHING),
}
_SHOWN_ELSEWHERE: Final = frozenset(
    {
        "virtual_servers", "pools", "sysctls", "sync", "state_sync", "moving", "address_lists",
        "unread_lists", "list_files", "empty",
    }
)  # fmt: skip
_VIRTUAL: Final[dict[str, Meaning]] = {
    "quorum": ("quorum, hysteresis", Effect.NOTHING),
    "alpha": ("alpha", Effect.NOTHING),
    "omega": ("omega", Effect.NOTHING),
    "ports": ("laddr_ports", Effect.IN_PLACE),
    "pool": ("laddr_group_name", Effect.IN_PLACE),
    "syn_proxy": ("syn_proxy and its options", Effect.IN_PLACE),
    "sorry_server": ("sorry_server", Effect.NOTHING),
    "quorum_up": ("quorum_up", Effect.NOTHING),
    "quorum_down": ("quorum_down", Effect.NOTHING),
    "failover_threshold": ("failover_threshold", Effect.NOTHING),
    "failover_up": ("failover_up", Effect.NOTHING),
    "failover_down": ("failover_down", Effect.NOTHING),
    "label": ("name in FIFO lines and mails", Effect.NOTHING),
    "mail": ("smtp_alert", Effect.NOTHING),
    "suspends": ("ha_suspend", Effect.NOTHING),
    "announce": ("announce", Effect.NOTHING),
    "redispatch": ("redispatch", Effect.NOTHING),
    "check_vip": ("check_vip", Effect.NOTHING),
    "slow_start": ("slow_start", Effect.NOTHING),
    "access": ("access rules", Effect.IN_PLACE),
    "fast_path": ("fast_path", Effect.IN_PLACE),
    "keeps_clients": ("on_server_down keep", Effect.NOTHING),
    "drain_timeout": ("drain_timeout", Effect.NOTHING),
}
_IN_TABLE: Final = frozenset(
    {
        "name", "keys", "scheduler", "real_servers", "flags", "persistence", "prefix", "engine",
        "established", "defence", "vip_device",
    }
)  # fmt: skip
"""Fields of a virtual server whose changes show in the table, or are compared separately."""
_SERVER: Final[dict[str, Meaning]] = {
    "checks": ("checks", Effect.NOTHING),
    "alpha": ("alpha", Effect.NOTHING),
    "serves_at_once": ("alpha no", Effect.NOTHING),
    "inhibit_on_failure": ("inhibit_on_failure", Effect.NOTHING),
    "notify_up": ("notify_up", Effect.NOTHING),
    "notify_down": ("notify_down", Effect.NOTHING),
    "reset_after": ("on_server_down", Effect.NOTHING),
    "keeps_clients": ("on_server_down keep", Effect.NOTHING),
    "toa": ("toa", Effect.IN_PLACE),
    "proxy_protocol": (
        "proxy_protocol; the server must change at the same time",
        Effect.INTERRUPTS,
    ),
    "backup": ("its pool (backup_real_server)", Effect.IN_PLACE),
}
_SERVER_IN_TABLE: Final = frozenset(
    {"address", "port", "forward", "weight", "upper", "lower", "tunnel"}
)


def compare_director(old: DirectorSpec, new: DirectorSpec) -> list[Change]:
    """Return what an IPVS process that runs with *old* would change for *new*."""
    if old == new:
        return []
    new = with_emptied(new, old.virtual_servers)
    return [
        *_sysctls(old, new),
        *_local_addresses(old, new),
        *_ruleset(old, new),
        *_address_lists(old, new),
        *_services(old, new),
        *_virtual_addresses(old, new),
        *_virtual_servers(old, new),
        *_syncs(old, new),
        *field_changes(old, new, _SETTINGS, "", "settings"),
        *other_changes(old, new, _SETTINGS.keys() | _SHOWN_ELSEWHERE, "the director: "),
    ]


def _sysctls(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    before, after = dict(old.sysctls), dict(new.sysctls)
    for name, value in after.items():
        if before.get(name) != value:
            was = f"{before[name]} -> " if name in before else ""
            yield Change(f"set net.ipv4.vs.{name} {was}{value}", Effect.IN_PLACE, "settings")
    for name in before.keys() - after.keys():
        text = f"net.ipv4.vs.{name} is no longer managed and keeps its value"
        yield Change(text, Effect.NOTHING, "settings")


def _local_addresses(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    before, after = _placed(old), _placed(new)
    named = {item.address for pool in new.pools for item in pool.addresses}
    for address, device in sorted(after - before):
        text = f"add local address {format_address(address)} on {device}"
        yield Change(text, Effect.NOTHING, "addresses")
    for address, device in sorted(before - after):
        if address not in named:
            text = f"delete local address {format_address(address)} on {device} once it is idle"
            yield Change(text, Effect.NOTHING, "addresses")
    left = {(pool.name, pool.addresses) for pool in old.pools}
    for pool in new.pools:
        was = next((addresses for name, addresses in left if name == pool.name), None)
        if was is not None and {*was} != {*pool.addresses}:
            yield _pool_change(pool.name, {*was}, {*pool.addresses})


def _placed(spec: DirectorSpec) -> set[tuple[Address, str]]:
    return {
        (item.address, item.device) for pool in spec.pools for item in pool.addresses if item.device
    }


def _pool_change(name: str, old: set[LocalAddressSpec], new: set[LocalAddressSpec]) -> Change:
    before, after = ({item.address for item in items} for items in (old, new))
    parts = [
        f"{sign}{', '.join(map(format_address, sorted(part)))}"
        for sign, part in (("+", after - before), ("-", before - after))
        if part
    ]
    text = f"local_address_group {name}: {' '.join(parts) or 'other devices'}"
    return Change(text, Effect.IN_PLACE, "addresses")


def _address_lists(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    for name, networks in new.address_lists.items():
        if (was := old.address_lists.get(name, networks)) != networks:
            text = f"`{name}` has other networks: {len(was)} -> {len(networks)}"
            yield Change(text, Effect.IN_PLACE, "rules")


def _ruleset(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    before, after = (ruleset_of(spec, entries=expected_entries(spec)) for spec in (old, new))
    found = expected_content(before)
    if found is None and after.used:
        yield Change(f"add nftables ruleset: {summary(after)}", Effect.IN_PLACE, "rules")
        return
    if found is not None and not after.used:
        yield Change("remove the nftables ruleset", Effect.IN_PLACE, "rules")
        return
    count = len(differences_from(after, found))
    if count:
        # Single differences are names of maps and chains, which do not help an operator.
        known = summary(before).split(", ")
        news = [part for part in summary(after).split(", ") if part not in known]
        more = f" ({', '.join(news)})" if news else ""
        text = f"change nftables ruleset in {count} places{more}"
        yield Change(text, Effect.IN_PLACE, "rules")


def _services(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    """Yield the operations on the IPVS table, and the servers that wait for a successful check."""
    table: dict[ServiceKey, Entry] = {}
    pools: dict[str, Pool[DestKey]] = {}
    groups = local_pools(old)
    for virtual in old.virtual_servers:
        pool = pools[virtual.name] = make_pool(virtual, 0.0, _all_up(virtual))
        pool.start()
        wanted = entries(virtual, pool.serving(), groups.get(virtual.pool))
        table.update({key: render_entry(entry, MAINLINE) for key, entry in wanted.items()})
    desired: dict[ServiceKey, Entry] = {}
    awaited: list[Change] = []
    groups = local_pools(new)
    for virtual in new.virtual_servers:
        before = pools.get(virtual.name)
        pool = make_pool(virtual, 0.0, None if before else prior_of(virtual, table, None))
        # As in the daemon, a virtual server with a known name keeps its state.
        _ = pool.carry(before) if before else pool.start()
        awaited += _awaited(virtual, pool)
        wanted = entries(virtual, pool.serving(), groups.get(virtual.pool))
        desired.update({key: render_entry(entry, MAINLINE) for key, entry in wanted.items()})
        if virtual.keys and before and not is_served(virtual, pool.serving()):
            text = f"{virtual.name} has no server for new connections"
            yield Change(text, Effect.INTERRUPTS)
    yield from table_changes(diff(desired, table, owned=table.keys()), new)
    yield from awaited


def _all_up(virtual: VirtualServerSpec) -> Prior:
    keys = [server_key(server) for server in virtual.real_servers]
    return Prior(
        live=dict.fromkeys(keys, True),
        weights={},
        had_quorum=True,
        services=len(virtual.keys),
        destinations=len(keys),
    )


def _awaited(virtual: VirtualServerSpec, pool: Pool[DestKey]) -> Iterator[Change]:
    for server in virtual.real_servers:
        key = server_key(server)
        if not pool.servers[key].up and server.checks:
            text = f"{key} of {virtual.name} is used after its first successful check"
            yield Change(text, Effect.IN_PLACE, waiting=True)


def _virtual_addresses(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    """Yield the changes of addresses on devices (``vip_bind_dev``)."""
    before, after = (
        {
            (address, virtual.vip_device)
            for virtual in spec.virtual_servers
            for address in virtual.addresses
            if virtual.vip_device
        }
        for spec in (old, new)
    )
    for address, device in sorted(after - before):
        text = f"add virtual address {format_address(address)} on {device}"
        yield Change(text, Effect.IN_PLACE, "addresses")
    for address, device in sorted(before - after):
        text = f"delete virtual address {format_address(address)} on {device}"
        yield Change(text, Effect.INTERRUPTS, "addresses")


def _virtual_servers(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    """Yield the changes of remaining virtual servers that the table does not show."""
    before = {virtual.name: virtual for virtual in old.virtual_servers}
    by_keys = {virtual.keys: virtual for virtual in old.virtual_servers}
    for virtual in new.virtual_servers:
        was = before.get(virtual.name)
        if was is None and (other := by_keys.get(virtual.keys)) is not None:
            text = f"{other.name} is now {virtual.name}; its checks restart"
            yield Change(text, Effect.NOTHING, "checks")
        if was is None or was == virtual:
            continue
        prefix = f"{virtual.name}: "
        yield from field_changes(was, virtual, _VIRTUAL, prefix, "services")
        yield from _defence(was, virtual)
        yield from _servers(was, virtual)
        yield from other_changes(was, virtual, _VIRTUAL.keys() | _IN_TABLE, prefix)


def _defence(old: VirtualServerSpec, new: VirtualServerSpec) -> Iterator[Change]:
    if old.defence == new.defence:
        return
    closes_tcp = new.defence.tcp is TcpDefence.VIP and old.defence.tcp is not TcpDefence.VIP
    closes_udp = new.defence.udp and not old.defence.udp
    drops_fragments = new.defence.fragments and not old.defence.fragments
    tightened = closes_tcp or closes_udp or drops_fragments
    effect = Effect.CONNECTIONS if tightened else Effect.IN_PLACE
    more = "; other traffic to the address is dropped" if tightened else ""
    yield Change(f"{new.name}: defences change{more}", effect, "rules")


def _servers(old: VirtualServerSpec, new: VirtualServerSpec) -> Iterator[Change]:
    before: dict[DestKey, RealServerSpec] = {
        server_key(server): server for server in old.real_servers
    }
    for server in new.real_servers:
        was = before.get(server_key(server))
        if was is None or was == server:
            continue
        prefix = f"{server_key(server)} of {new.name}: "
        yield from field_changes(was, server, _SERVER, prefix, "checks")
        yield from other_changes(was, server, _SERVER.keys() | _SERVER_IN_TABLE, prefix)


def _syncs(old: DirectorSpec, new: DirectorSpec) -> Iterator[Change]:
    for words, before, after in (
        ("lvs_sync_daemon", old.sync, new.sync),
        ("state_sync", old.state_sync, new.state_sync),
    ):
        if before == after:
            continue
        if before is None:
            verb = "starts"
        elif after is None:
            verb = "ends"
        else:
            verb = "restarts"
        more = "" if before is None else "; a fail-over during that time may lose connections"
        yield Change(f"{words} {verb}{more}", Effect.NOTHING, "settings")
    if old.state_sync == new.state_sync and old.moving != new.moving:
        yield Change("state_sync follows the new addresses of VRRP", Effect.NOTHING, "settings")
