"""Renews the entries of IPVS whose connections bypass it, and ends silent ones in its place.

:mod:`lvskeeper.core.sync.bypass.renewal` has the reasons.
"""

import asyncio
import contextlib
import threading
import time
from collections.abc import Iterable, Iterator
from itertools import takewhile
from typing import Final, final, override

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.core.sync.bypass.removed_servers import has_server
from lvskeeper.core.sync.bypass.renewal import Plan, Sighting, short_lived
from lvskeeper.core.sync.exchange import Exchange
from lvskeeper.core.sync.ownership.ipvs_transfer import SCTP_TIMEOUT
from lvskeeper.core.sync.transfer.resends import refresh_pause
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.director.sync.tracked_connections import (
    forget,
    prolong,
    read_split,
    sightings,
    still_unused,
)
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.conntrackd import shortest_timeout
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.ipvs.proc import (
    LISTING_TIMEOUT,
    has_connections,
    open_connections,
    servers_of_entries,
)

INTERVAL: Final = 1.0
"""Seconds between two looks at whether a pass is due."""
SHARE, LONGEST_PAUSE = 0.2, 20.0
"""A slow pass lengthens the next pause, up to so many seconds."""
RETRY_INTERVAL: Final = 10.0
"""Seconds between two attempts after a failure."""


@final
class IpvsRenewal(Component):
    """Makes the passes over one protocol's conntrack entries, in a pair with ``state_sync``."""

    def __init__(
        self, director: Director, exchange: Exchange, sync: IpvsSync, protocol: Protocol
    ) -> None:
        super().__init__(director)
        self._exchange, self._sync, self._protocol = exchange, sync, protocol
        self._renewals = exchange.renewals[protocol]
        self._has_failed = False
        self._closed = threading.Event()

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        keys = (key for virtual in spec.virtual_servers for key in virtual.keys)
        is_pair = spec.state_sync is not None and spec.state_sync.is_pair
        has_protocol = any(key.fwmark or key.protocol == self._protocol for key in keys)
        self._renewals.on_services(is_needed=is_pair and has_protocol)

    @override
    def jobs(self) -> Iterator[Job]:
        name = f"{self._protocol.name} entries of IPVS"
        yield Job(name, self._renew, INTERVAL, SHARE, LONGEST_PAUSE, self._wait_after_failure)

    @override
    async def close(self) -> None:
        self._closed.set()

    async def _wait_after_failure(self) -> None:
        if self._has_failed:
            await asyncio.sleep(RETRY_INTERVAL)

    async def _renew(self) -> None:
        if not (self._renewals.is_needed and self._exchange.role.is_known):
            self._has_failed = False
            return
        async with self._sync.revising[self._protocol]:
            await self._do_what_is_due()

    async def _do_what_is_due(self) -> None:
        timeouts, now = self._director.client.timeouts(), time.monotonic()
        self._renewals.follow(self._exchange.moves)
        known = {Protocol.TCP: timeouts.tcp, Protocol.UDP: timeouts.udp}
        timeout = known.get(self._protocol, SCTP_TIMEOUT)
        if self._has_failed or self._renewals.is_due(timeout, now):
            self._has_failed = True
            await self._make_pass(self._director.spec, timeout, now)
            self._has_failed = False
        elif self._renewals.is_lookup_due(now):
            await self._end_dropped(now)

    async def _end_dropped(self, now: float) -> None:
        def find() -> list[OpenConnection]:
            with contextlib.closing(ConntrackClient()) as conntrack:
                return self._renewals.take_dropped(conntrack.has_ended, now)

        if dropped := await asyncio.to_thread(find):
            await self._sync.send_to_own_kernel(still_unused(dropped), ended=True)

    async def _make_pass(self, spec: DirectorSpec, lifetime: float, now: float) -> None:
        renewals, is_synced = self._renewals, self._sync.brings_entries()
        serves = self._exchange.serves
        # Only `copy_after` copies connections in the middle of a transfer as a rule.
        delays = self._protocol is Protocol.TCP and spec.state_sync and spec.state_sync.copy_after

        def plan() -> Plan:
            # After a boot IPVS has no entry that a connection could adopt.
            is_idle = not has_connections() if renewals.adopts else renewals.is_empty and not serves
            found: Iterable[Sighting] = ()
            if is_synced or not is_idle:
                found = sightings(spec, self._protocol, only_copies=serves and not renewals.adopts)
            # A failed dump must not leave half a pass.
            found = list(takewhile(lambda _: not self._closed.is_set(), found))
            if delays and serves and renewals.is_first_pass:
                prolong(short_lived(found, lifetime, time.monotonic()), int(lifetime))
            if found and renewals.is_starting and self._protocol is Protocol.TCP:
                renewals.adopt_ended(found, _seconds_left(), now)
            listed = servers_of_entries(self._protocol) if found or not renewals.is_empty else None
            return renewals.plan(
                found,
                lifetime,
                now,
                serves=serves,
                is_synced=is_synced,
                listed=listed,
                refresh_interval=refresh_pause(entries(), shortest_timeout()),
                held=read_split(spec).here if found and serves else (),
            )

        made = await asyncio.to_thread(plan)
        if self._closed.is_set():
            return
        if made.silent and not renewals.awaits_pass(self._exchange.moves):
            await asyncio.to_thread(forget, made.silent)
        renewed = made.renew
        if renewed and self._protocol is Protocol.UDP:
            renewed = self._with_server(spec, renewed)
        if renewed:
            await self._sync.send_to_own_kernel(renewed)

    def _with_server(self, spec: DirectorSpec, flows: list[OpenConnection]) -> list[OpenConnection]:
        """Skip flows whose server has left IPVS: their entries would keep them from another one."""
        client, services = self._director.client, ServiceLookup(spec)
        paths = {(flow.virtual, flow.server) for flow in flows}
        keys = {path: key for path in paths if (key := services.service(Protocol.UDP, *path))}
        table = {key: client.destinations(key) for key in client.find(set(keys.values()))}
        served = {path for path, key in keys.items() if has_server(table.get(key, ()), path[1])}
        return [flow for flow in flows if (flow.virtual, flow.server) in served]


def _seconds_left() -> dict[tuple[DestKey, DestKey], int]:
    return {
        (entry.client, entry.virtual): entry.left
        for entry in open_connections(LISTING_TIMEOUT)
        if entry.protocol is Protocol.TCP
    }
