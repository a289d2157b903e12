"""Decides when a copied UDP flow leaves a real server that is no longer in IPVS.

IPVS ends its own flows then. Each datagram of the client would keep a copy alive.
"""

from collections.abc import Collection, Container, Iterator, Mapping
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.types import DestKey, ServiceKey

SEARCH_INTERVAL: Final = 300.0
"""Seconds between two searches for copies; a new role starts one at once."""


class Way(NamedTuple):
    """Where some copied flows go."""

    service: ServiceKey
    virtual: DestKey
    server: DestKey


def has_server(servers: Container[DestKey], server: DestKey) -> bool:
    """Return whether a connection's *server* is among the *servers* of its service in IPVS."""
    return server in servers or DestKey(server.address, 0) in servers


@final
class CopiedFlows:
    """The ways of the copies that this director serves."""

    def __init__(self) -> None:
        self.ways: dict[Way, tuple[float, float]] = {}
        """When IPVS last had each server, and from when its absence counts as a failure."""
        self._searched_at = -SEARCH_INTERVAL

    def is_search_due(self, role_changed_at: float, now: float) -> bool:
        """Return whether to call :meth:`on_found`."""
        return self._searched_at <= max(role_changed_at, now - SEARCH_INTERVAL)

    def on_found(self, ways: Mapping[Way, float], now: float) -> None:
        """Give each new way the seconds for a round of checks: a backup's may have failed all."""
        self.ways = {way: self.ways.get(way, (now, now + time)) for way, time in ways.items()}
        self._searched_at = now

    def on_ended(self, way: Way) -> None:
        """Note that the flows of *way* were deleted."""
        del self.ways[way]

    def to_end(
        self,
        table: Mapping[ServiceKey, Collection[DestKey]],
        timeout: float,
        now: float,
        *,
        expires_at_once: bool,
    ) -> Iterator[Way]:
        """Yield the ways that IPVS would have ended, if its *table* has another server."""
        for way, (seen_at, checked_by) in list(self.ways.items()):
            if has_server(servers := table.get(way.service, ()), way.server):
                self.ways[way] = now, now
            elif servers and (now - seen_at > timeout or (expires_at_once and now > checked_by)):
                yield way
