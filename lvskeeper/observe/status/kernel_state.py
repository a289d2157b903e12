"""Add the kernel's state to a snapshot: addresses on interfaces and traffic of real servers.

The roles report what they configured. These values come from the kernel itself; contradictions
between both are reported to the operator.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple, final

from msgspec import Struct
from msgspec.structs import astuple, replace

from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.director import ServerView, TrafficView, VirtualView
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.observe.views.snapshot import Snapshot

KERNEL_UPDATE_TIMEOUT: Final = 1.0
"""Seconds in a state after which the kernel must agree with it."""
LOCAL_ROUTE: Final = "local route"
"""Shown instead of an interface if a route assigns a whole network to this machine."""

type Traffic = Mapping[str, Mapping[str, TrafficView]]
"""Traffic by the name of the service and the name of the real server."""


@final
class KernelState(Struct, frozen=True):
    """State read from the kernel. ``None``: it could not be read."""

    devices: Mapping[str, str] | None = None
    """Interfaces by address, for virtual servers; addresses of other machines are absent."""
    vrrp_devices: Mapping[str, str] | None = None
    """Interfaces by address, for VRRP instances; separate, as IPVS may have its own namespace."""
    traffic: Traffic | None = None
    dummy_devices: frozenset[str] = frozenset()
    """The interfaces of VRRP's namespace that are connected to no network."""


def addresses_of(snapshot: Snapshot) -> frozenset[str]:
    """Return the addresses of all virtual servers and VRRP instances."""
    views: list[VirtualView | InstanceView] = [
        *(snapshot.director.virtual_servers if snapshot.director else ()),
        *(snapshot.router.instances if snapshot.router else ()),
    ]
    return frozenset(address for view in views for address in view.addresses)


def with_kernel(snapshot: Snapshot, kernel: KernelState) -> Snapshot:
    """Return *snapshot* with the addresses and traffic of the *kernel* added."""
    director, router = snapshot.director, snapshot.router
    if director is not None:
        virtual_servers = tuple(_virtual(virtual, kernel) for virtual in director.virtual_servers)
        director = replace(director, virtual_servers=virtual_servers)
    if router is not None:
        instances = tuple(_instance(instance, kernel) for instance in router.instances)
        router = replace(router, instances=instances)
    made = replace(snapshot, director=director, router=router)
    return replace(made, mismatches=tuple(_mismatches(made)))


def _devices(addresses: tuple[str, ...], known: Mapping[str, str] | None) -> dict[str, str] | None:
    if known is None:
        return None
    return {address: known[address] for address in addresses if address in known}


def _instance(instance: InstanceView, kernel: KernelState) -> InstanceView:
    devices = _devices(instance.addresses, kernel.vrrp_devices)
    names = {name for where in (devices or {}).values() for name in where.split(", ")}
    dummies = tuple(sorted(names & kernel.dummy_devices))
    return replace(instance, devices=devices, dummy_devices=dummies)


def _virtual(virtual: VirtualView, kernel: KernelState) -> VirtualView:
    servers = virtual.servers
    if kernel.traffic is not None:
        tables = [kernel.traffic[name] for name in virtual.services if name in kernel.traffic]
        servers = tuple(replace(server, traffic=_traffic(server, tables)) for server in servers)
    return replace(virtual, servers=servers, devices=_devices(virtual.addresses, kernel.devices))


def _traffic(server: ServerView, tables: list[Mapping[str, TrafficView]]) -> TrafficView | None:
    """Return the traffic of *server*, summed over all services of the virtual server."""
    found = [table[server.name] for table in tables if server.name in table]
    if len(found) < 2:
        return found[0] if found else None
    return TrafficView(*map(sum, zip(*map(astuple, found), strict=True)))


class Misplaced(NamedTuple):
    """Addresses that the kernel lacks, or has on a backup."""

    names: tuple[str, ...]
    """The VRRP instance, or the virtual servers."""
    is_missing: bool
    text: str


def _mismatches(snapshot: Snapshot) -> Iterator[str]:
    yield from (found.text for found in misplaced_addresses(snapshot))
    if snapshot.director:
        yield from (rule.problem for rule in snapshot.director.blocking)


def misplaced_addresses(snapshot: Snapshot) -> Iterator[Misplaced]:
    """Yield where the kernel's addresses contradict the roles."""
    instances = snapshot.router.instances if snapshot.router else ()
    for instance in instances:
        if instance.devices is not None and (instance.for_seconds or 0.0) >= KERNEL_UPDATE_TIMEOUT:
            for text in _of_instance(instance, instance.devices):
                yield Misplaced((instance.name,), instance.held, text)
    managed = {address for instance in instances for address in instance.addresses}
    away: dict[str, tuple[str, ...]] = {}
    director = snapshot.director
    if director:
        for virtual in director.virtual_servers:
            if virtual.announce and director.handover:
                continue
            others = tuple(
                address for address in missing_addresses(virtual) if address not in managed
            )
            # Without a quorum, vip_bind_dev removes the address. With ha_suspend, a peer may
            # have it.
            if others and virtual.quorum and not virtual.suspends:
                away[virtual.name] = others
    if away:
        addresses = dict.fromkeys(address for others in away.values() for address in others)
        text = (
            f"clients cannot reach {in_words(list(away))}: this machine does not have "
            f"{in_words(list(addresses))}, and no VRRP instance adds it"
        )
        yield Misplaced(tuple(away), is_missing=True, text=text)


def _of_instance(instance: InstanceView, devices: Mapping[str, str]) -> Iterator[str]:
    who = f"VRRP instance {instance.name} is {instance.state}"
    if instance.held:
        if missing := [address for address in instance.addresses if address not in devices]:
            yield f"{who}, but the kernel does not have {in_words(missing)}"
        return
    # Real servers have the address on lo, and the nodes of k0s on a dummy device.
    quiet = _QUIET | (set(instance.dummy_devices) - set(instance.interfaces))
    found = [
        f"{address} on {where}"
        for address, where in devices.items()
        if not quiet.issuperset(where.split(", "))
    ]
    if found:
        yield f"{who}, but the kernel has {in_words(found)}: two directors may respond to clients"


_QUIET: Final = frozenset({"lo", LOCAL_ROUTE})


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
