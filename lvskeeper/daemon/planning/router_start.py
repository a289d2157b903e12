"""Computes what a router would change in this kernel when it starts or reloads.

The peers decide who becomes master. So the plan shows which addresses an instance may get, and
which current addresses would be removed.
"""

import asyncio
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route, Rule
from lvskeeper.daemon.planning.change import Change, Effect
from lvskeeper.daemon.planning.lost_routes import lost_routes
from lvskeeper.daemon.planning.router_reload import held_text, joins_again, links_below
from lvskeeper.daemon.router.addresses.own_addresses import VirtualAddresses, devices_of
from lvskeeper.daemon.router.addresses.vip_installer import Holdings, noted_holdings
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.runtime.runtime_dir import is_taken
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.kernel.netlink.rtnetlink import RouteClient, index_of
from lvskeeper.kernel.netlink.rtnetlink_codec import comparable
from lvskeeper.kernel.network.addresses import PlacedAddress, read_network
from lvskeeper.observe.views.router import InstanceView


def plan_router(
    spec: RouterSpec | None,
    run_dir: Path,
    instances: Sequence[InstanceView] | None = None,
    *,
    beside_keepalived: bool = False,
) -> list[Change]:
    """Return what a router with *spec* would do to this kernel; ``None`` stands for no router.

    *instances* are the instances of a running router, if it answers. *beside_keepalived*, the
    virtual addresses leave already when that program stops.
    """
    noted = noted_holdings(run_dir)
    if spec is None and noted is None:
        return []
    present = frozenset(asyncio.run(read_network()).placed())
    with RouteClient() as client:
        routes = _routes_here(client, spec or RouterSpec(), noted or Holdings())
        rules = frozenset(map(comparable, client.rules()))
    running = is_taken(run_dir)
    wanted = spec or RouterSpec()
    left = dict(_leftovers(wanted, noted or Holdings(), present, running=running))
    changes = [
        *_devices(wanted),
        *_static(wanted, present, routes, rules),
        *left.values(),
        *_other_leftovers(wanted, noted or Holdings(), routes, rules, running=running),
    ]
    # If a router could not write its file, its own addresses would look like strays.
    if noted is not None or not instances:
        listed = {change.what for change in changes}
        further = _strays_and_routes(wanted, run_dir, left, waiting=beside_keepalived)
        changes += (change for change in further if change.what not in listed)
    for config in wanted.instances:
        if instances is None:
            changes += _instance(config, noted, present, running)
        else:
            changes += _running_instance(config, instances, present)
    return changes


def kept_addresses(spec: RouterSpec, run_dir: Path) -> list[HeldAddress]:
    """Return the virtual addresses that stay, because their interface has no other address."""
    with RouteClient() as client:
        return _strays(spec, run_dir, _links(client))[1]


def _links(client: RouteClient) -> LinkTable:
    links = LinkTable()
    links.fill(client.links(), client.addresses(), 0.0)
    return links


def _strays(
    spec: RouterSpec, run_dir: Path, links: LinkTable
) -> tuple[list[HeldAddress], list[HeldAddress]]:
    noted = noted_holdings(run_dir) or Holdings()
    added = {held.address for held in noted.addresses if links.stands(*held.name)}
    return VirtualAddresses(spec).strays(links, added)


def _strays_and_routes(
    spec: RouterSpec, run_dir: Path, left: Collection[HeldAddress], *, waiting: bool
) -> Iterator[Change]:
    """Yield the addresses of other programs that go, and the routes that need them or *left*."""
    with RouteClient() as client:
        links = _links(client)
        removed, kept = _strays(spec, run_dir, links)
        if waiting:
            removed += kept
        routes = [*lost_routes(client, links, [*left, *removed])]
    when = " when keepalived stops" if waiting else ""
    for held in removed:
        text = f"delete address {held}{when}, until its instance is master"
        yield Change(text, Effect.INTERRUPTS, "addresses", waiting=waiting)
    for route in routes:
        yield Change(
            f"delete route {route}{when}", Effect.CONNECTIONS, "addresses", waiting=waiting
        )


def _place(held: HeldAddress) -> PlacedAddress:
    return held.address, held.device


def _devices(spec: RouterSpec) -> Iterator[Change]:
    for name in devices_of(spec):
        if not index_of(name):
            yield Change(f"add device {name}", Effect.NOTHING, "addresses")


def _routes_here(client: RouteClient, spec: RouterSpec, noted: Holdings) -> frozenset[Route]:
    """Return lvskeeper's routes that the kernel has."""
    wanted = {*spec.static_routes, *noted.routes}
    wanted |= {route for config in spec.instances for route in config.routes}
    places = {(route.table, route.protocol) for route in wanted}
    found = [route for place in places for route in client.routes(*place)]
    return frozenset(
        route
        for route in wanted
        if any(
            present.is_like(route, index_of(route.device) if route.device else 0)
            for present in found
        )
    )


def _static(
    spec: RouterSpec,
    present: frozenset[PlacedAddress],
    routes: frozenset[Route],
    rules: frozenset[Rule],
) -> Iterator[Change]:
    for held in spec.static_addresses:
        if _place(held) not in present:
            yield Change(f"add static address {held}", Effect.IN_PLACE, "addresses")
    for route in spec.static_routes:
        if route not in routes:
            yield Change(f"add static route {route}", Effect.IN_PLACE, "addresses")
    for rule in spec.static_policies:
        if comparable(rule) not in rules:
            yield Change(f"add static rule {rule}", Effect.IN_PLACE, "addresses")


def _leftovers(
    spec: RouterSpec, noted: Holdings, present: frozenset[PlacedAddress], *, running: bool
) -> Iterator[tuple[HeldAddress, Change]]:
    """Yield the addresses of an earlier or running router that would be removed."""
    stay = {_place(held) for held in spec.static_addresses}
    later = {_place(held) for config in spec.instances for held in config.addresses}
    below = {
        (held.address, links_below(config).get(held.device))
        for config in spec.instances
        for held in config.addresses
    }
    for held in noted.addresses:
        place = _place(held)
        if place not in present or place in stay or (running and place in later):
            continue
        more = ", until its instance is master" if place in later else ""
        # A move to a virtual device on the same link causes no gap.
        effect = Effect.IN_PLACE if running and place in below else Effect.INTERRUPTS
        yield held, Change(f"delete address {held}{more}", effect, "addresses")


def _other_leftovers(
    spec: RouterSpec,
    noted: Holdings,
    routes: frozenset[Route],
    rules: frozenset[Rule],
    *,
    running: bool,
) -> Iterator[Change]:
    """Yield the routes and rules that would be removed."""
    later = spec.instances if running else ()
    kept_routes = {*spec.static_routes, *(route for config in later for route in config.routes)}
    kept_rules = {*spec.static_policies, *(rule for config in later for rule in config.policies)}
    for route in noted.routes:
        if route in routes and route not in kept_routes:
            yield Change(f"delete route {route}", Effect.CONNECTIONS, "addresses")
    for rule in noted.rules:
        if comparable(rule) in rules and rule not in kept_rules:
            yield Change(f"delete rule {rule}", Effect.CONNECTIONS, "addresses")


def _instance(
    config: InstanceConfig,
    noted: Holdings | None,
    present: frozenset[PlacedAddress],
    running: bool,
) -> Iterator[Change]:
    places = [_place(held) for held in config.addresses]
    known = {_place(held) for held in noted.addresses} if noted else set()
    if not running:  # another program, such as keepalived, may run the instance now
        yield _joins(config, "starts in lvskeeper")
    elif not known.intersection(places):
        yield _joins(config)
    elif present.intersection(places):
        yield from _missing(config, present)


def _running_instance(
    config: InstanceConfig, running: Sequence[InstanceView], present: frozenset[PlacedAddress]
) -> Iterator[Change]:
    """Yield what a reload changes in an instance that is *running*, or in a new one."""
    key = str(config.spec.key)
    was = next((instance for instance in running if instance.key == key), None)
    if was is None:
        was = next((instance for instance in running if instance.name == config.spec.name), None)
    if was is None:
        yield _joins(config)
        return
    master = was.state == "MASTER"
    if was.key != key:
        yield joins_again(config, f"{was.key} -> {key}", master=master)
    elif was.version != config.spec.version:
        yield joins_again(config, f"version {was.version} -> {config.spec.version}", master=master)
    elif master:
        yield from _missing(config, present)


def _joins(config: InstanceConfig, how: str = "is added") -> Change:
    text = f"vrrp_instance {config.spec.name} {how}: {held_text(config)}"
    return Change(text, Effect.IN_PLACE, "vrrp", waiting=True)


def _missing(config: InstanceConfig, present: frozenset[PlacedAddress]) -> Iterator[Change]:
    """Yield the addresses that a master gets at once."""
    for held in config.addresses:
        if _place(held) not in present:
            yield Change(f"add address of {config.spec.name} {held}", Effect.IN_PLACE, "addresses")
