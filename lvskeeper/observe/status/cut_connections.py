"""Counts the open connections that end when the virtual addresses move to the peer."""

from collections.abc import Container, Iterable
from typing import Final

from lvskeeper.core.ipvs.sync_messages import ListedConnection
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.observe.views.director import ServerView, VirtualView
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import format_address

_HASHING: Final = frozenset({"mh", "sh"})


def cut_connections(
    snapshot: Snapshot,
    instances: Container[str],
    entries: Iterable[ListedConnection],
    *,
    is_sloppy: bool,
) -> int:
    """Return how many *entries* a move of *instances* ends; *is_sloppy* is ``sloppy_tcp``."""
    director, router = snapshot.director, snapshot.router
    if director is None or router is None or director.state_sync is not None:
        return 0
    held_for = {
        address: found.for_seconds or 0
        for found in router.instances
        if found.held and found.name in instances
        for address in found.addresses
    }

    def survives(virtual: VirtualView, server: ServerView) -> bool:
        if server.forward == "FULLNAT":
            return False
        is_rescheduled = is_sloppy and virtual.scheduler in _HASHING and server.forward != "NAT"
        return is_rescheduled or director.sync_daemons != "none"

    ways = {
        (vip, server.name.rpartition(":")[0].strip("[]"))
        for virtual in director.virtual_servers
        for server in virtual.servers
        if not survives(virtual, server)
        for vip in virtual.addresses or held_for  # a firewall mark has no address
    }

    def is_cut(entry: ListedConnection) -> bool:
        vip, server = format_address(entry.virtual.address), format_address(entry.server.address)
        # An earlier move has ended a connection that has been silent since the VIP's return.
        silence = director.tcp_timeout - entry.left - 1
        return (vip, server) in ways and vip in held_for and silence <= held_for[vip]

    return sum(is_cut(entry) for entry in entries if entry.protocol is Protocol.TCP)
