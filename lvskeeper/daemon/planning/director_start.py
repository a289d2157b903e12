"""Computes what a daemon that starts now would change in the kernel, without changing it."""

import asyncio
import contextlib
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path

from lvskeeper.core.access.policy import OTHERS, Gate, Policy
from lvskeeper.core.access.rules import Table
from lvskeeper.core.fullnat.ruleset import adopting
from lvskeeper.core.fullnat.table_content import Content
from lvskeeper.core.health.pool import Serving
from lvskeeper.core.ipvs.desired import render_entry
from lvskeeper.core.ipvs.diff import diff
from lvskeeper.core.ipvs.overrides import Orders
from lvskeeper.core.ipvs.types import DestKey, ServiceKey
from lvskeeper.daemon.director.access.access_table import policy_of, read_names
from lvskeeper.daemon.director.base.conntrack_size import expected_entries
from lvskeeper.daemon.director.base.desired_addresses import bound_vips, placed_lips, unwanted_lips
from lvskeeper.daemon.director.base.desired_ipvs import (
    Prior,
    entries,
    is_served,
    local_pools,
    make_pool,
    prior_of,
    server_key,
)
from lvskeeper.daemon.director.base.desired_ruleset import (
    differences_from,
    ruleset_of,
    serving_only,
    summary,
)
from lvskeeper.daemon.director.base.shared_machine import own_entries
from lvskeeper.daemon.director.base.state_file import OwnedState, StateFile, needs_ipvs
from lvskeeper.daemon.director.checks.agent_file import load_agents
from lvskeeper.daemon.director.services.override_file import OverrideFile
from lvskeeper.daemon.planning.change import Change, Effect, effect_of
from lvskeeper.daemon.planning.programs import Working, program_changes
from lvskeeper.daemon.planning.removals import table_changes
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.netlink.rtnetlink import machine_addresses
from lvskeeper.kernel.network.addresses import PlacedAddress, read_network
from lvskeeper.kernel.nft.client import Nft
from lvskeeper.units import Address, format_address
lazy from lvskeeper.core.ipvs.types import Entry

type Health = Mapping[str, tuple[Serving[DestKey], bool]]
"""By name of the virtual server: the servers in use, and whether it has its quorum."""


def is_idle(spec: DirectorSpec, run_dir: Path) -> bool:
    """Return whether an IPVS process has nothing to do here: VRRP alone needs no ip_vs."""
    return not needs_ipvs(spec, StateFile(run_dir).load())


def plan(
    spec: DirectorSpec,
    client: IpvsClient,
    run_dir: Path,
    health: Health | None = None,
    working: Working | None = None,
    *,
    state_dir: Path | None = None,
) -> list[Change]:
    """Return what a daemon with *spec* would do to this kernel, in the order of the daemon.

    Without *health*, derive it from the current table, as a starting daemon does. *working* lists
    the users of the eBPF programs, as the running daemon reports them.
    """
    owned = StateFile(run_dir).load()
    book = OverrideFile(run_dir, state_dir).load()
    agents = {}
    with contextlib.suppress(ValueError):  # as the daemon does
        agents = load_agents(state_dir or run_dir)

    def orders(virtual: VirtualServerSpec) -> Orders:
        return book.orders_of(virtual.name, map(server_key, virtual.real_servers))

    keys = {key for virtual in spec.virtual_servers for key in virtual.keys}
    keys |= set(owned.services)
    actual = client.table(keys)
    known = dict(health or {})
    awaited: list[Change] = []
    if health is None:
        for virtual in spec.virtual_servers:
            ordered = orders(virtual)
            prior = prior_of(virtual, actual, owned.past.get(virtual.name), ordered)
            pool = make_pool(virtual, 0.0, prior, ordered, agents)
            pool.start()
            known[virtual.name] = pool.serving(), pool.is_served
            awaited += _awaited(virtual, prior)
            if not pool.is_served:
                awaited += _unannounced(virtual)
    present = _present(spec, owned)
    own = machine_addresses()
    changes = list(_addresses(spec, owned, present))
    if not client.traits.native_fullnat:
        changes += _ruleset(spec, _served(spec, known), own)
    changes += _access(spec)
    served = [
        virtual.name
        for virtual in spec.virtual_servers
        if not actual.keys().isdisjoint(virtual.keys)
    ]
    changes += program_changes(spec, working, native=client.traits.native_fullnat, present=served)
    groups = local_pools(spec)
    desired: dict[ServiceKey, Entry] = {}
    for virtual in spec.virtual_servers:
        group = groups.get(virtual.pool)
        wanted = entries(virtual, known[virtual.name][0], group, orders(virtual).gone)
        desired.update({key: render_entry(entry, client.traits) for key, entry in wanted.items()})
    desired |= own_entries(spec, own)
    operations = diff(desired, actual, owned=keys)
    if health is None:
        changes += table_changes(operations, spec)
    else:  # servers leave because they fail, too
        changes += (Change(str(operation), effect_of(operation)) for operation in operations)
    return [*changes, *_vips(_bound(spec, known), owned, present), *awaited]


def _present(spec: DirectorSpec, owned: OwnedState) -> frozenset[PlacedAddress]:
    """Return the addresses of this machine; empty if the daemon does not need any of them."""
    placed = placed_lips(spec.pools)
    bound = any(virtual.vip_device for virtual in spec.virtual_servers)
    if not (placed or bound or owned.addresses or owned.vips):
        return frozenset()
    return frozenset(asyncio.run(read_network()).placed())


def _served(spec: DirectorSpec, health: Health) -> set[ServiceKey]:
    return {
        key
        for virtual in spec.virtual_servers
        if is_served(virtual, health[virtual.name][0])
        for key in virtual.keys
    }


def _bound(spec: DirectorSpec, health: Health) -> set[PlacedAddress]:
    return {
        vip
        for virtual in spec.virtual_servers
        for vip in bound_vips(virtual, served=health[virtual.name][1])
    }


def _awaited(virtual: VirtualServerSpec, prior: Prior | None) -> Iterator[Change]:
    if prior is None:
        return
    for server in virtual.real_servers:
        key = server_key(server)
        if not prior.live.get(key, True) and server.checks:
            text = f"{key} of {virtual.name} is down until its first successful check"
            yield Change(text, Effect.IN_PLACE, waiting=True)


def _unannounced(virtual: VirtualServerSpec) -> Iterator[Change]:
    if virtual.announce:
        for address in virtual.addresses:
            text = f"{format_address(address)} is announced when {virtual.name} has its quorum"
            yield Change(text, Effect.IN_PLACE, waiting=True)


def _ruleset(
    spec: DirectorSpec, served: AbstractSet[ServiceKey], own: AbstractSet[Address] = frozenset()
) -> list[Change]:
    entries = expected_entries(spec)
    wanted = ruleset_of(spec, own=own, entries=entries)
    try:
        found = asyncio.run(_read_ruleset())
    except OperatorError:
        if wanted.used:
            raise
        return []
    if found is not None and found.containers & {"one_way_port4", "one_way_port6"}:
        wanted = ruleset_of(spec, tracked=True, own=own, entries=entries)
    wanted = adopting(serving_only(wanted, served), found)
    impact = Effect.IN_PLACE
    if found is None and wanted.used:
        return [Change(f"add nftables ruleset: {summary(wanted)}", impact, "rules")]
    texts = differences_from(wanted, found)
    return [Change(f"change nftables ruleset: {text}", impact, "rules") for text in texts]


def _access(spec: DirectorSpec) -> Iterator[Change]:
    """Yield the change of the access rules, as far as the names in the kernel's table show it."""
    wanted = policy_of(spec)
    found = read_names()
    for gate in wanted.gates:
        lists = {name: wanted.lists[name] for name in gate.access.lists}
        if not Table(Policy((gate,), lists=lists)).is_in(found):
            yield Change(
                f"set access rules of {gate.name}: {gate.access}", Effect.IN_PLACE, "rules"
            )
    kept = tuple(gate.named("") for gate in (*wanted.gates, Gate(OTHERS, ())))
    chains = (chain for chain in found.chains if chain.startswith("gate."))
    for chain in sorted(chain for chain in chains if not chain.endswith(kept)):
        yield Change(f"remove access rules: chain {chain}", Effect.IN_PLACE, "rules")


def _vips(
    wanted: set[PlacedAddress], owned: OwnedState, present: frozenset[PlacedAddress]
) -> Iterator[Change]:
    managed = {(item.address, item.device) for item in owned.vips}
    for address, device in sorted(wanted - present):
        text = f"add virtual address {format_address(address)} on {device}"
        yield Change(text, Effect.IN_PLACE, "addresses")
    for address, device in sorted(managed & present - wanted):
        text = f"delete virtual address {format_address(address)} on {device}"
        yield Change(text, Effect.INTERRUPTS, "addresses")


async def _read_ruleset() -> Content | None:
    nft = Nft()
    try:
        return await nft.read()
    finally:
        nft.close()


def _addresses(
    spec: DirectorSpec, owned: OwnedState, present: frozenset[PlacedAddress]
) -> Iterator[Change]:
    wanted = set(placed_lips(spec.pools))
    managed: set[PlacedAddress] = {(item.address, item.device) for item in owned.addresses}
    for address, device in sorted(wanted - present):
        yield Change(
            f"add local address {format_address(address)} on {device}", Effect.NOTHING, "addresses"
        )
    unused, moved = unwanted_lips(spec.pools, managed & present)
    for address, device in sorted(unused | moved):
        text = f"delete local address {format_address(address)} on {device} once it is idle"
        yield Change(text, Effect.NOTHING, "addresses")
