"""Sorts the steps and verdicts of a trace by the client's connections."""

from collections.abc import Iterator
from typing import Final, NamedTuple, final

from lvskeeper.core.trace.steps import (
    TCP,
    TRANSPORTS,
    Endpoint,
    Flag,
    IpvsConnection,
    Place,
    RuleDrop,
    Step,
    TrackedConnection,
)
from lvskeeper.units import NO_ADDRESS, Address

MAX_CONNECTIONS: Final = 1000
"""The largest number of connections that are kept; a trace normally ends long before."""


@final
class Ends(NamedTuple):
    """What identifies the packets of one direction at one place."""

    protocol: int
    source: Endpoint
    target: Endpoint

    @property
    def reversed(self) -> Ends:
        """The other direction."""
        return Ends(self.protocol, self.target, self.source)


@final
class Connection:
    """What has been seen of one connection, or of the packets from one UDP port."""

    def __init__(self, protocol: int, client: Endpoint, service: Endpoint, began: float) -> None:
        self.protocol: Final = protocol
        self.client: Final = client
        self.service: Final = service
        self.began = began
        self.last = began
        """Time of the latest step."""
        self.complete = protocol != TCP
        """Whether its first packet was seen."""
        self.steps: Final[list[Step]] = []
        self.verdicts: Final[list[RuleDrop]] = []
        self.entry: IpvsConnection | None = None
        self.tracked: TrackedConnection | None = None

    @property
    def closed(self) -> bool:
        """Whether a FIN or RST was seen."""
        return any(step.flags & (Flag.FIN | Flag.RST) for step in self.steps)


@final
class Connections:
    """The connections of *client* to *service*; without a port or address, to all of them."""

    def __init__(self, client: Address, services: frozenset[Endpoint] = frozenset()) -> None:
        self._client: Final = client
        self._services: Final = services
        self._open: Final[dict[tuple[int, Endpoint], Connection]] = {}
        self._ends: Final[dict[Ends, tuple[int, Endpoint]]] = {}
        self._packets: Final[dict[int, tuple[int, Endpoint]]] = {}
        self._all: Final[list[Connection]] = []

    def __iter__(self) -> Iterator[Connection]:
        """Yield them in the order of their beginning."""
        return iter(self._all)

    def add(self, step: Step) -> None:
        """Add *step* to its connection."""
        if step.protocol not in TRANSPORTS:
            return
        ends = Ends(step.protocol, step.source, step.target)
        key = self._key(ends, step.client_port, step.packet)
        if key is None:
            return
        found = self._open.get(key)
        from_client = step.place is Place.RECEIVED and step.source == key[1] and not step.error
        opens = from_client and step.flags & (Flag.SYN | Flag.ACK) == Flag.SYN
        if found is None or (opens and found.closed):
            if (
                not from_client
                or len(self._all) >= MAX_CONNECTIONS
                or not self._wanted(step.target)
            ):
                return
            found = self._open[key] = Connection(*key, step.target, step.at)
            self._all.append(found)
        if opens and not found.steps:  # it may be known from conntrack already
            found.complete, found.began = True, step.at
        self._ends[ends] = self._ends[ends.reversed] = key
        if step.place is Place.RECEIVED:
            self._packets[step.packet] = key
        else:
            self._packets.pop(step.packet, None)
        found.steps.append(step)
        found.last = max(found.last, step.at)

    def add_verdict(self, verdict: RuleDrop) -> None:
        """Add *verdict* to its connection."""
        ends = Ends(verdict.protocol, verdict.source, verdict.target)
        key = self._key(ends, 0, verdict.packet)
        if key is not None and (found := self._open.get(key)):
            found.verdicts.append(verdict)

    def enter(self, entry: IpvsConnection) -> None:
        """Attach an IPVS entry to its connection."""
        if found := self._open.get((entry.protocol, entry.client)):
            found.entry = entry

    def track(self, entry: TrackedConnection) -> None:
        """Attach a conntrack entry to its connection, which may have no steps."""
        key = (entry.protocol, entry.client)
        if key not in self._open and self._wanted(entry.asked) and len(self._all) < MAX_CONNECTIONS:
            self._open[key] = Connection(*key, entry.asked, 0)
            self._all.append(self._open[key])
        if found := self._open.get(key):
            found.tracked = entry
            if not entry.replied:
                found.complete = True

    def _wanted(self, target: Endpoint) -> bool:
        return not self._services or any(
            address in (NO_ADDRESS, target.address) and port in (0, target.port)
            for address, port in self._services
        )

    def _key(self, ends: Ends, client_port: int, packet: int) -> tuple[int, Endpoint] | None:
        """Return protocol and client of the connection that a packet belongs to."""
        for end in (ends.source, ends.target):
            if end.address == self._client:
                return ends.protocol, end
        if client_port:
            return ends.protocol, Endpoint(self._client, client_port)
        return self._ends.get(ends) or (self._packets.get(packet) if packet else None)
