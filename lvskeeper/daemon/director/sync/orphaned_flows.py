"""Ends copied UDP flows whose real server has left IPVS, as IPVS ends its own.

A copy bypasses IPVS, and each datagram of its client would keep it alive.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.types import DestKey, Protocol, ServiceKey
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.ipc.channel import SyncRole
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
    server: DestKey


@final
class OrphanedFlows(Component):
    """Watches the servers of the copies that this director of a pair serves."""

    def __init__(self, director: Director, role: Callable[[], SyncRole]) -> None:
        super().__init__(director)
        self._role = role
        self._searched_as, self._searched_at = role(), -inf
        self._seen_at: dict[_Path, float] = {}
        """When IPVS last had each server."""

    @override
    def jobs(self) -> Iterator[Job]:
        is_steady = self._director.is_steady
        yield Job("copied UDP flows", self._follow, INTERVAL, SHARE, LONGEST_PAUSE, when=is_steady)

    async def _follow(self) -> None:
        spec, role, now = self._director.spec, self._role(), time.monotonic()
        if not (spec.state_sync and spec.state_sync.by_vrrp and (role.master or role.others)):
            self._seen_at, self._searched_at = {}, -inf
            return
        if role != self._searched_as or now - self._searched_at >= SEARCH_INTERVAL:
            keys = (key for virtual in spec.virtual_servers for key in virtual.keys)
            paths = await asyncio.to_thread(_find_copies, keys)
            self._seen_at = {path: self._seen_at.get(path, now) for path in paths}
            self._searched_as, self._searched_at = role, now
        for path in self._orphaned(now) if self._seen_at else ():
            if await asyncio.to_thread(_forget, path):
                del self._seen_at[path]

    def _orphaned(self, now: float) -> list[_Path]:
        client = self._director.client
        services = client.find({path.service for path in self._seen_at})
        table = {key: client.destinations(key) for key in services}
        for path in self._seen_at:
            if path.service not in table or path.server in table[path.service]:
                self._seen_at[path] = now
        timeout = 0 if read_number(EXPIRE_NODEST) else client.timeouts().udp
        return [path for path, seen_at in self._seen_at.items() if now - seen_at > timeout]


def _find_copies(keys: Iterable[ServiceKey]) -> set[_Path]:
    services = {DestKey(key.address, key.port): key for key in keys if key.protocol is Protocol.UDP}
    if not services:
        return set()
    with contextlib.closing(ConntrackClient()) as conntrack:
        ends = (entry.ends for entry in conntrack.translated(Protocol.UDP, only_copies=True))
        return {_Path(services[called], server) for _, called, server in ends if called in services}


def _forget(path: _Path) -> bool:
    """Delete the flows; return false if their VIP is on the peer, which may reach the server."""
    vip = path.service.address
    if ways_out({vip}).get(vip) != LOOPBACK:
        return False
    with contextlib.closing(ConntrackClient()) as conntrack:
        conntrack.forget(Protocol.UDP, DestKey(vip, path.service.port), path.server)
    return True
