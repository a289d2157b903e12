"""Reads and changes the conntrack entries of the virtual servers. Each plain function blocks."""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from math import inf

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import TRANSLATING, Protocol
from lvskeeper.core.sync.bypass.renewal import Sighting
from lvskeeper.core.sync.ownership.split import Split
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.netlink.rtnetlink import is_own_address, own_addresses


def read_split(spec: DirectorSpec) -> Split:
    """Return which virtual addresses of VRRP this machine has."""
    here = own_addresses(spec.moving)
    return Split(here, frozenset(spec.moving) - here)


def sightings(spec: DirectorSpec, protocol: Protocol, *, only_copies: bool) -> Iterator[Sighting]:
    """Yield the connections through the services with NAT or FULLNAT. It walks the whole table."""
    services = ServiceLookup(spec)
    with contextlib.closing(ConntrackClient()) as conntrack:
        for entry in conntrack.translated(protocol, only_copies=only_copies):
            connection = services.connection(protocol, *entry.ends)
            if connection is not None and connection.forward in TRANSLATING:
                expires_at = time.monotonic() + entry.timeout
                may_end = services.names_port(connection)
                yield Sighting(connection, entry.is_copy, entry.has_ended, expires_at, may_end)


def copies_of_peer(spec: DirectorSpec, until: float = inf) -> Iterator[Sighting]:
    """Yield the TCP copies, except to this machine's addresses, which even a backup may serve."""
    is_own = cache(is_own_address)
    for seen in sightings(spec, Protocol.TCP, only_copies=True):
        if not is_own(seen.connection.virtual.address):
            yield seen
            if time.monotonic() > until:
                return


def still_unused(connections: Iterable[OpenConnection]) -> Iterator[OpenConnection]:
    """Skip the ports that a client has used again, because its connection shares the entry."""
    with contextlib.closing(ConntrackClient()) as conntrack:
        for connection in connections:
            if conntrack.has_ended(connection.client, connection.virtual) is None:
                yield connection


def prolong(connections: Iterable[OpenConnection], seconds: int) -> None:
    """Let the entries last for *seconds*, or until their next packet."""
    with contextlib.closing(ConntrackClient()) as conntrack:
        for connection in connections:
            conntrack.prolong(connection.protocol, connection.client, connection.virtual, seconds)


def forget(connections: Iterable[OpenConnection]) -> None:
    """Delete the entries."""
    with contextlib.closing(ConntrackClient()) as conntrack:
        for connection in connections:
            conntrack.forget_one(connection.protocol, connection.client, connection.virtual)


async def walk_entries(
    steps: Callable[[ConntrackClient], Iterator[None]], goes_on: Callable[[], bool]
) -> None:
    """Run *steps* in a thread, as long as it *goes_on* and the caller is not cancelled."""
    cancelled = threading.Event()

    def walk() -> None:
        with contextlib.closing(ConntrackClient()) as conntrack:
            for _ in steps(conntrack):
                if cancelled.is_set() or not goes_on():
                    return

    try:
        await asyncio.to_thread(walk)
    finally:
        cancelled.set()
