"""Ends copied UDP flows whose real server has left IPVS, as IPVS ends its own."""

import asyncio
import contextlib
import time
from collections.abc import Iterator
from typing import final, override

from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.core.sync.bypass.removed_servers import CopiedFlows, Way
from lvskeeper.core.sync.role import Role
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.netlink.rtnetlink import is_own_address
from lvskeeper.kernel.system.sysctls import EXPIRE_NODEST, read_number

INTERVAL, SHARE, LONGEST_PAUSE = 1.0, 0.02, 10.0


@final
class RemovedServers(Component):
    """Watches the servers of the copies that this director of a pair serves."""

    def __init__(self, director: Director, role: Role) -> None:
        super().__init__(director)
        self._role, self._flows = role, CopiedFlows()

    @override
    def jobs(self) -> Iterator[Job]:
        is_steady = self._director.is_steady
        yield Job("copied UDP flows", self._follow, INTERVAL, SHARE, LONGEST_PAUSE, when=is_steady)

    async def _follow(self) -> None:
        spec, role, flows, now = self._director.spec, self._role, self._flows, time.monotonic()
        if not (spec.state_sync and spec.state_sync.by_vrrp and role.vrrp.serves):
            self._flows = CopiedFlows()
            return
        if flows.is_search_due(role.changed_at, now):
            flows.on_found(await asyncio.to_thread(_find_copies, spec), now)
        if not flows.ways:
            return
        client, at_once = self._director.client, bool(read_number(EXPIRE_NODEST))
        services = client.find({way.service for way in flows.ways})
        table = {key: client.destinations(key) for key in services}
        for way in flows.to_end(table, client.timeouts().udp, now, expires_at_once=at_once):
            if await asyncio.to_thread(_forget, way, is_alone=role.vrrp.alone):
                flows.on_ended(way)


def _check_times(spec: DirectorSpec) -> dict[ServiceKey, float]:
    """Return the seconds within which all checks of each service have a new result."""
    times: dict[ServiceKey, float] = {}
    for virtual in spec.virtual_servers:
        checks = (check for server in virtual.servers for check in server.checks)
        longest = max((check.delay_loop + check.connect_timeout for check in checks), default=0)
        times |= dict.fromkeys(virtual.keys, longest)
    return times


def _find_copies(spec: DirectorSpec) -> dict[Way, float]:
    keys = {key for virtual in spec.virtual_servers for key in virtual.keys}
    if not any(key.fwmark or key.protocol is Protocol.UDP for key in keys):
        return {}
    with contextlib.closing(ConntrackClient()) as conntrack:
        ends = {entry.ends[1:] for entry in conntrack.translated(Protocol.UDP, only_copies=True)}
    services, times, ways = ServiceLookup(spec), _check_times(spec), {}
    for virtual, server in ends:
        # By address and port, it also finds a server that the file no longer names.
        exact = ServiceKey(Family.of(virtual.address), Protocol.UDP, *virtual)
        if key := exact if exact in keys else services.service(Protocol.UDP, virtual, server):
            ways[Way(key, virtual, server)] = times[key]
    return ways


def _forget(way: Way, *, is_alone: bool) -> bool:
    """Delete the flows; return false if their VIP is on the peer, which may reach the server."""
    if not (is_alone or is_own_address(way.virtual.address)):
        return False
    with contextlib.closing(ConntrackClient()) as conntrack:
        conntrack.forget(Protocol.UDP, way.virtual, way.server)
    return True
