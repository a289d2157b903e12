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
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup, has_server
from lvskeeper.daemon.ipc.channel import SyncRole
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.netlink.rtnetlink import is_own_address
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
        self._checked_by: dict[_Path, float] = {}
        """From when a missing server counts as failed: a backup's checks may fail for all."""

    @override
    def jobs(self) -> Iterator[Job]:
        is_steady = self._director.is_steady
        yield Job("copied UDP flows", self._follow, INTERVAL, SHARE, LONGEST_PAUSE, when=is_steady)

    async def _follow(self) -> None:
        spec, role, now = self._director.spec, self._role(), time.monotonic()
        if not (spec.state_sync and spec.state_sync.by_vrrp and (role.master or role.others)):
            self._seen_at, self._checked_by, self._searched_at = {}, {}, -inf
            return
        if role != self._searched_as or now - self._searched_at >= SEARCH_INTERVAL:
            paths = await asyncio.to_thread(_find_copies, spec)
            self._seen_at = {path: self._seen_at.get(path, now) for path in paths}
            times = _check_times(spec) if paths else {}
            self._checked_by = {
                path: self._checked_by.get(path, now + times[path.service]) for path in paths
            }
            self._searched_as, self._searched_at = role, now
        for path in self._orphaned(now) if self._seen_at else ():
            if await asyncio.to_thread(_forget, path, is_alone=role.alone):
                del self._seen_at[path]

    def _orphaned(self, now: float) -> list[_Path]:
        client = self._director.client
        services = client.find({path.service for path in self._seen_at})
        table = {key: client.destinations(key) for key in services}
        for path in self._seen_at:
            if has_server(table.get(path.service, ()), path.server):
                self._seen_at[path] = self._checked_by[path] = now
        timeout, is_urgent = client.timeouts().udp, read_number(EXPIRE_NODEST)
        return [
            path
            for path, seen_at in self._seen_at.items()
            if table.get(path.service)
            and (now - seen_at > timeout or (is_urgent and now > self._checked_by[path]))
        ]


def _check_times(spec: DirectorSpec) -> dict[ServiceKey, float]:
    """Return the seconds within which all checks of each service have a new result."""
    times: dict[ServiceKey, float] = {}
    for virtual in spec.virtual_servers:
        checks = (check for server in virtual.servers for check in server.checks)
        longest = max((check.delay_loop + check.connect_timeout for check in checks), default=0)
        times |= dict.fromkeys(virtual.keys, longest)
    return times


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
    if not (is_alone or is_own_address(path.virtual.address)):
        return False
    with contextlib.closing(ConntrackClient()) as conntrack:
        conntrack.forget(Protocol.UDP, path.virtual, path.server)
    return True
