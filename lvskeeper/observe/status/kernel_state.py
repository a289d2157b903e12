"""Add the kernel's state to the views: addresses on interfaces and traffic of real servers.

The roles report what they configured. These values come from the kernel itself.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import astuple, replace

from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.director import IpvsProcessView, ServerView, TrafficView, VirtualView
from lvskeeper.observe.views.router import InstanceView, RouterView

LOCAL_ROUTE: Final = "local route"
"""Shown instead of an interface if a route assigns a whole network to this machine."""

type Devices = Mapping[str, str]
"""Interfaces by address; addresses of other machines are absent."""
type Traffic = Mapping[str, Mapping[str, TrafficView]]
"""Traffic by the name of the service and the name of the real server."""


def router_with_devices(
    router: RouterView, devices: Devices, dummies: frozenset[str] = frozenset()
) -> RouterView:
    """Return *router* with the places of its addresses; *dummies* are connected to no network."""

    def placed(instance: InstanceView) -> InstanceView:
        own = _own(instance.addresses, devices)
        names = {name for where in own.values() for name in where.split(", ")}
        return replace(instance, devices=own, dummy_devices=tuple(sorted(names & dummies)))

    return replace(router, instances=tuple(map(placed, router.instances)))


def director_with_devices(director: IpvsProcessView, devices: Devices) -> IpvsProcessView:
    """Return *director* with the places of its addresses."""
    virtuals = (replace(v, devices=_own(v.addresses, devices)) for v in director.virtual_servers)
    return replace(director, virtual_servers=tuple(virtuals))


def with_traffic(director: IpvsProcessView, traffic: Traffic) -> IpvsProcessView:
    """Return *director* with the counters of those services that *traffic* has."""

    def counted(virtual: VirtualView) -> VirtualView:
        if not (tables := [traffic[name] for name in virtual.services if name in traffic]):
            return virtual
        servers = (replace(server, traffic=_traffic(server, tables)) for server in virtual.servers)
        return replace(virtual, servers=tuple(servers))

    return replace(director, virtual_servers=tuple(map(counted, director.virtual_servers)))


def _own(addresses: tuple[str, ...], devices: Devices) -> dict[str, str]:
    return {address: devices[address] for address in addresses if address in devices}


def _traffic(server: ServerView, tables: list[Mapping[str, TrafficView]]) -> TrafficView | None:
    """Return the traffic of *server*, summed over all services of the virtual server."""
    found = [table[server.name] for table in tables if server.name in table]
    if len(found) < 2:
        return found[0] if found else None
    return TrafficView(*map(sum, zip(*map(astuple, found), strict=True)))


def placed_addresses(view: VirtualView | InstanceView) -> Iterator[tuple[str, str]]:
    """Yield each address of *view* with its interfaces; empty if it is not on this machine."""
    if view.devices is not None:
        for address in view.addresses:
            yield address, view.devices.get(address, "")


def placement(view: VirtualView | InstanceView) -> Iterator[str]:
    """Yield a sentence for each interface that has addresses of *view*."""
    by_devices: dict[str, list[str]] = {}
    for address, devices in placed_addresses(view):
        if devices:
            by_devices.setdefault(devices, []).append(address)
    for devices, addresses in by_devices.items():
        yield f"the kernel has {in_words(addresses)} on {devices}"


def missing_addresses(view: VirtualView | InstanceView) -> tuple[str, ...]:
    """Return the addresses of *view* that the kernel does not have; none if that is unknown."""
    return tuple(address for address, devices in placed_addresses(view) if not devices)
