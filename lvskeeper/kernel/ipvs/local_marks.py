"""Finds real servers that a FULLNAT kernel marks as LOCAL by mistake.

Without a route to an IPv6 server, such a kernel marks it as LOCAL when it is added, and refuses its
clients. It checks the route again only when the real server is set again.
"""

from typing import Final

from lvskeeper.core.ipvs.types import Forward, Table
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.units import Address

_HERE: Final = frozenset({0, 1})
"""No route, and the loopback interface, whose index is always 1."""


def wrong_local_marks(table: Table) -> frozenset[Address]:
    """Return the servers of *table* that are marked as LOCAL but reached through an interface.

    Raises :class:`~lvskeeper.errors.OperatorError` if the kernel does not answer.
    """
    marked = {
        destination.key.address
        for entry in table.values()
        for destination in entry.destinations.values()
        if destination.forward is Forward.LOCAL
    }
    if not marked:
        return frozenset()
    with RouteClient() as routes:
        return frozenset(address for address in marked if routes.way_out(address) not in _HERE)
