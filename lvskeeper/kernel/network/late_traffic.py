"""Lets this machine serve a virtual address that it no longer has on a device.

A routing daemon withdraws an address when the address leaves its device, but routers keep sending
packets to it for some seconds. A local route delivers these packets to IPVS. Without that route
they would go back to the router.
"""

from collections.abc import Iterable
from typing import Final

from lvskeeper.core.vrrp.virtual_resources import PROTOCOL, Route
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import AddRoute, DeleteRoute
from lvskeeper.units import Address

LOOPBACK: Final = "lo"
_LOCAL: Final = 2
"""``RTN_LOCAL``."""
_LOCAL_TABLE: Final = 255
_METRIC: Final = 4711
"""Distinguishes these routes from configured ones with the same protocol number."""


def accept_late_traffic(addresses: Iterable[Address]) -> None:
    """Accept packets to *addresses*. Raises :class:`OperatorError`."""
    with RouteClient() as client:
        client.apply([AddRoute(_route(address)) for address in addresses])


def refuse_late_traffic() -> None:
    """Remove all routes of :func:`accept_late_traffic`, also if an earlier process added them."""
    with RouteClient() as client:
        client.apply([DeleteRoute(_route(address)) for address in withdrawn_addresses(client)])


def withdrawn_addresses(client: RouteClient) -> frozenset[Address]:
    """Return the addresses that are withdrawn and still accept packets."""
    found = client.routes(_LOCAL_TABLE, PROTOCOL)
    return frozenset(route.destination for route in found if route.metric == _METRIC)


def _route(address: Address) -> Route:
    return Route(
        address, 8 * len(address), kind=_LOCAL, device=LOOPBACK, table=_LOCAL_TABLE, metric=_METRIC
    )
