"""Counts the open connections that end when the virtual addresses move to the peer."""

from collections.abc import Container
from typing import Final

from lvskeeper.observe.views.director import ServerView, VirtualView
from lvskeeper.observe.views.snapshot import Snapshot

_HASHING: Final = frozenset({"mh", "sh"})


def cut_connections(snapshot: Snapshot, instances: Container[str], *, is_sloppy: bool) -> int:
    """Return how many a move of *instances* ends; *is_sloppy* is the sysctl ``sloppy_tcp``."""
    director, router = snapshot.director, snapshot.router
    if director is None or router is None or director.state_sync is not None:
        return 0
    held = (found for found in router.instances if found.held and found.name in instances)
    vips = {address.partition("/")[0] for found in held for address in found.addresses}

    def survives(virtual: VirtualView, server: ServerView) -> bool:
        if server.forward == "FULLNAT":
            return False
        is_rescheduled = is_sloppy and virtual.scheduler in _HASHING and server.forward != "NAT"
        return is_rescheduled or director.sync_daemons != "none"

    return sum(
        server.traffic.active
        for virtual in director.virtual_servers
        # A firewall mark has no address.
        if (not vips.isdisjoint(virtual.addresses) if virtual.addresses else bool(vips))
        for server in virtual.servers
        if server.traffic and not survives(virtual, server)
    )
