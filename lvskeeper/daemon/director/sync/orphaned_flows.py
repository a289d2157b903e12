"""Ends copied UDP flows whose real server has left IPVS, as IPVS ends its own.

A copy bypasses IPVS, and each datagram of its client would keep it alive.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.types import DestKey, Family, Protocol, ServiceKey
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.ipc.channel import SyncRole
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.netlink.rtnetlink import ways_out
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.kernel.system.sysctls import EXPIRE_NODEST, read_number
from lvskeeper.typing_compat import override

INTERVAL, SHARE, LONGEST_PAUSE = 1.0, 0.02, 10.0
SEARCH_INTERVAL: Final = 300.0
"""Seconds between two searches for copies; a new role starts one at once."""


class _Path(NamedTuple):
    service: ServiceKey
    virtual: DestKey
    server: DestKey


@final
class OrphanedFlows(Component):
    """Watches the servers of the copies that this director of a pair serves."""

    def __init__(self, director: Director, role: Callable[[], SyncRole]) -> None:
        super().__init__(director)
        self._role = role
        self._searched_as, self._searched_at = role(), -inf
        self._seen_at: dict[_Path, float] = {}
        """When IPVS last had each server, or when its copies were found."""
        self._confirmed: set[_Path] = set()
        """The servers that IPVS has had since then: a backup's checks may fail for all of them."""

    @override
    def jobs(self) -> Iterator[Job]:
        is_steady = self._director.is_steady
        yield Job("copied UDP flows", self._follow, INTERVAL, SHARE, LONGEST_PAUSE, when=is_steady)

    async def _follow(self) -> None:
        spec, role, now = self._director.spec, self._role(), time.monotonic()
        if not (spec.state_sync and spec.state_sync.by_vrrp and (role.master or role.others)):
            self._seen_at, self._confirmed, self._searched_at = {}, set(), -inf
            return
        if role != self._searched_as or now - self._searched_at >= SEARCH_INTERVAL:
            paths = await asyncio.to_thread(_find_copies, spec)
            self._seen_at = {path: self._seen_at.get(path, now) for path in paths}
            self._confirmed &= paths
            self._searched_as, self._searched_at = role, now
        for path in self._orphaned(now) if self._seen_at else ():
            if await asyncio.to_thread(_forget, path, is_alone=role.alone):
                del self._seen_at[path]

    def _orphaned(self, now: float) -> list[_Path]:
        client = self._director.client
        services = client.find({path.service for path in self._seen_at})
        table = {key: client.destinations(key) for key in services}
        for path in self._seen_at:
            servers = table.get(path.service, {})
            if path.server in servers or DestKey(path.server.address, 0) in servers:
                self._seen_at[path] = now
                self._confirmed.add(path)
        timeout = client.timeouts().udp
        urgent = self._confirmed if read_number(EXPIRE_NODEST) else ()
        return [
            path
            for path, seen_at in self._seen_at.items()
            if table.get(path.service) and now - seen_at > (0 if path in urgent else timeout)
        ]


def _find_copies(spec: DirectorSpec) -> set[_Path]:
    keys = {key for virtual in spec.virtual_servers for key in virtual.keys}
    if not any(key.fwmark or key.protocol is Protocol.UDP for key in keys):
        return set()
    with contextlib.closing(ConntrackClient()) as conntrack:
        ends = {entry.ends[1:] for entry in conntrack.translated(Protocol.UDP, only_copies=True)}
    services, paths = ServiceLookup(spec), set()
    for virtual, server in ends:
        # By address and port, it also finds a server that the file no longer names.
        exact = ServiceKey(Family.of(virtual.address), Protocol.UDP, *virtual)
        if key := exact if exact in keys else services.service(Protocol.UDP, virtual, server):
            paths.add(_Path(key, virtual, server))
    return paths


def _forget(path: _Path, *, is_alone: bool) -> bool:
    """Delete the flows; return false if their VIP is on the peer, which may reach the server."""
    vip = path.virtual.address
    if not is_alone and ways_out({vip}).get(vip) != LOOPBACK:
        return False
    with contextlib.closing(ConntrackClient()) as conntrack:
        conntrack.forget(Protocol.UDP, path.virtual, path.server)
    return True
