"""Gives the router the check results of the virtual servers that VRRP instances track."""

from collections.abc import Iterable, Mapping
from typing import final

from lvskeeper.core.health.evidence import Evidence, is_served, last_checked
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.units import Address


@final
class TrackedServices:
    """Follows the pools of the tracked virtual servers."""

    def __init__(self, virtual_servers: VirtualServers) -> None:
        self._virtual_servers = virtual_servers
        self.tracked: Mapping[str, tuple[str, ...]] = {}
        """The virtual servers of each entry: TCP and UDP may have the same address and port."""
        self._states: dict[str, Evidence] = {}

    def states(self, now: float, table: IpvsTable | None) -> dict[str, Evidence]:
        """Return the evidence for each entry; call it often, because it timestamps the changes."""
        before, self._states = self._states, {}
        suspects = self._virtual_servers if table and table.blocked else ()
        blocked = {virtual.spec.name for virtual in suspects if virtual.why_blocked(table)}
        for name, services in self.tracked.items():
            is_open = blocked.isdisjoint(services)
            pools = self._pools(name)
            served = is_open and all(map(is_served, pools))
            old = before.get(name)
            since = old.since if old is not None and old.served is served else now
            self._states[name] = Evidence(
                served, since, last_checked(pools, now) if is_open else now
            )
        return self._states

    def checked_addresses(self, names: Iterable[str]) -> set[Address]:
        """Return the addresses that the checks of the entries *names* probe."""
        pools = (pool for name in names for pool in self._pools(name))
        return {checker.spec.address for pool in pools for _, checker in pool.checkers}

    def _pools(self, name: str) -> list[Pool[DestKey]]:
        # A reload or a stop may have removed some of the tracked virtual servers.
        known = (
            service for service in self.tracked.get(name, ()) if service in self._virtual_servers
        )
        return [self._virtual_servers.pool(service) for service in known]
