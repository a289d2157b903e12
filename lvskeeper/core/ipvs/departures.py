"""What happens to the clients of a server that leaves the table. Callers pass the current time.

IPVS keeps the connections of such a server, and drops their packets. So a healthy server stays with
weight 0 until they have ended, and the clients of a failed one are reset.
"""

from collections.abc import Iterator, Mapping
from math import inf
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.ipvs.types import Destination, DestKey, Protocol, ServiceKey

DRAIN_TIMEOUT: Final = 3600.0
"""Seconds that a healthy server keeps its connections, unless the file has another time."""
RESET_DELAY: Final = 30.0
"""Seconds in which a failed server may return to its connections. UDP has none to return to."""
SORRY_TIMEOUT: Final = RESET_DELAY
"""Seconds that a sorry server keeps its connections: their clients should get the real service."""
MEMORY: Final = 300.0
"""Seconds after a reset in which late clients get one too, and a backup may take over."""
SHORT_MEMORY: Final = 2.0
"""The same once a failed server is up again: its connections that still work must stay."""
PROBE_INTERVAL: Final = 15.0
"""Seconds between two probes of a server; ``ufw limit`` allows five in 30 s."""


def reset_delay(service: ServiceKey) -> float:
    """Return the seconds from the failure of a server to the reset of its clients."""
    return 0.0 if service.protocol is Protocol.UDP else RESET_DELAY


@final
class Probes(Struct):
    """The probes of a server's own port. One that has gone cannot end its connections itself."""

    due_at: float = -inf
    silent_since: float = inf
    """When the first of the probes began that it has left unanswered."""
    has_gone: bool = False

    def note(self, began: float, *, answers: bool) -> None:
        """Note the result of a probe."""
        self.due_at = began + PROBE_INTERVAL
        self.silent_since = inf if answers else min(self.silent_since, began)
        self.has_gone = began - self.silent_since >= RESET_DELAY


@final
class Departure(Struct):
    """A server that gets no new clients of a service, and still has some."""

    destination: Destination
    """With weight 0."""
    connections: int
    drains_until: float = -inf
    reset_at: float = inf
    delay: float | None = None
    """Seconds for which another server must be there before the reset, unless its time is fixed."""
    has_failed: bool = False
    memory: float = MEMORY
    probes: Probes = field(default_factory=Probes)

    @property
    def drains(self) -> bool:
        """Whether it stays in the table."""
        return self.drains_until > -inf


@final
class Departures:
    """All servers that have left their services, and whose clients still need attention."""

    def __init__(self) -> None:
        self._by_service: dict[ServiceKey, dict[DestKey, Departure]] = {}

    def __iter__(self) -> Iterator[tuple[ServiceKey, Departure]]:
        for service, found in list(self._by_service.items()):
            yield from ((service, departure) for departure in list(found.values()))

    def __bool__(self) -> bool:
        return bool(self._by_service)

    def of(self, service: ServiceKey) -> Mapping[DestKey, Departure]:
        """Return those of *service*."""
        return self._by_service.get(service, {})

    def drain(
        self, service: ServiceKey, server: Destination, connections: int, now: float, limit: float
    ) -> Departure:
        """Let a healthy *server* keep its *connections* for at most *limit* seconds."""
        departure = Departure(server._replace(weight=0), connections, now + limit)
        self._by_service.setdefault(service, {})[server.key] = departure
        return departure

    def reset(
        self,
        service: ServiceKey,
        server: Destination,
        at: float | None,
        *,
        has_failed: bool = False,
    ) -> None:
        """Let *server* leave the table, and its clients be reset *at* that time, or never."""
        if at is None:
            self.forget(service, server.key)
        else:
            departure = Departure(server._replace(weight=0), 0, reset_at=at, has_failed=has_failed)
            self._by_service.setdefault(service, {})[server.key] = departure

    def reset_if_replaced(self, service: ServiceKey, server: Destination) -> None:
        """Let a failed *server* leave the table. :meth:`follow` gives its reset a time."""
        delay = reset_delay(service)
        departure = Departure(server._replace(weight=0), 0, delay=delay, has_failed=True)
        self._by_service.setdefault(service, {})[server.key] = departure

    def follow(self, service: ServiceKey, now: float, *, has_server: bool) -> None:
        """Note whether *service* has a server for new clients.

        Without one, a reset gains nothing, and the checks may be wrong about all servers.
        """
        for departure in self.of(service).values():
            if departure.delay is not None and now < departure.reset_at:
                due_at = min(departure.reset_at, now + departure.delay)
                departure.reset_at = due_at if has_server else inf

    def forget(self, service: ServiceKey, server: DestKey) -> None:
        """Do nothing more for *server*: it is back, or has no clients left."""
        found = self._by_service.get(service, {})
        found.pop(server, None)
        if not found:
            self._by_service.pop(service, None)

    def to_reset(self, now: float) -> Iterator[tuple[ServiceKey, Destination]]:
        """Yield the servers whose clients must be reset now."""
        for service, departure in self:
            if now >= departure.reset_at + departure.memory:
                self.forget(service, departure.destination.key)
            elif now >= departure.reset_at:
                yield service, departure.destination
