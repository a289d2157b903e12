"""Finds the routes that the kernel removes together with addresses."""

from collections.abc import Collection, Iterator
from typing import Final

from lvskeeper.core.vrrp.virtual_resources import MAIN_TABLE, UNICAST, HeldAddress, Route
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_codec import PresentRoute
from lvskeeper.units import is_in_network

_RTPROT_KERNEL: Final = 2


def lost_routes(
    client: RouteClient, links: LinkTable, removed: Collection[HeldAddress]
) -> Iterator[Route]:
    """Yield the routes that need the addresses *removed*, in all tables that a rule names."""
    tables = {MAIN_TABLE, *(rule.table for rule in client.rules())} - {0} if removed else ()
    for table in sorted(tables):
        for route in client.routes(table):
            device = links.name(route.index)
            if route.kind == UNICAST and _is_lost(route, device, links, removed):
                yield Route(
                    route.destination,
                    route.prefix,
                    gateway=route.gateway,
                    device=device,
                    table=table,
                )


def _is_lost(
    route: PresentRoute, device: str, links: LinkTable, removed: Collection[HeldAddress]
) -> bool:
    size = len(route.destination)
    needed = [name for name in links.present(device) if len(name[0]) == size]
    if route.protocol == _RTPROT_KERNEL:  # it stays while an address of its network does
        needed = [
            (address, prefix)
            for address, prefix in needed
            if prefix == route.prefix and is_in_network(address, route.destination, prefix)
        ]
    elif size == 16:
        return False
    elif route.table == MAIN_TABLE and any(held.address == route.source for held in removed):
        return True
    gone = {(held.address, held.prefix) for held in removed if held.device == device}
    return bool(needed) and gone.issuperset(needed)
