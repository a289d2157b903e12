"""Drains healthy servers that leave the table, and finds the servers whose clients need a reset.

This is the shell around :mod:`lvskeeper.core.ipvs.departures`.
"""

import contextlib
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Container, Iterable, Iterator, Mapping
from itertools import islice
from math import inf
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckKind, CheckSpec
from lvskeeper.core.ipvs.departures import (
    MEMORY,
    RESET_DELAY,
    SHORT_MEMORY,
    SORRY_TIMEOUT,
    Departure,
    Departures,
    Probes,
)
from lvskeeper.core.ipvs.expiry import SINCE_LINUX
from lvskeeper.core.ipvs.port_matching import kernel_names
from lvskeeper.core.ipvs.types import TRANSLATING, Destination, DestKey, Entry, Protocol, ServiceKey
from lvskeeper.core.redispatch.weights import Doubt
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ipvs import server_key, with_draining
from lvskeeper.daemon.director.services.inhibited_servers import (
    InhibitedServers,
    has_failed,
    is_unanswered,
)
from lvskeeper.daemon.director.services.sticky_clients import StickyClients
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers, VirtualServerState
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.release import is_at_least
from lvskeeper.kernel.system.sysctls import EXPIRE_NODEST, is_writable, read_number
from lvskeeper.observe.events import health as events
from lvskeeper.observe.views.director import IpvsProcessView, LeavingView
from lvskeeper.units import format_duration
lazy from lvskeeper.probes.run_once import run_checks

INTERVAL: Final = 1.0
"""Seconds between two counts of the connections."""
SHARE: Final = 0.05
PROBE_TIMEOUT: Final = 5.0
MAX_PROBES: Final = 64
"""Servers that are probed at a time."""
_STREAMS: Final = frozenset({CheckKind.TCP, CheckKind.HTTP, CheckKind.SSL, CheckKind.SMTP})


@final
class LeavingServers(Component):
    """Follows each server that leaves a service, whatever the reason is."""

    def __init__(
        self,
        director: Director,
        virtual_servers: VirtualServers,
        sticky: StickyClients,
        flush: Callable[[], Awaitable[None]],
    ) -> None:
        super().__init__(director)
        self._virtual_servers: Final = virtual_servers
        self._flush: Final = flush
        self.departures = Departures()
        self._names: dict[ServiceKey, str] = {}
        """The virtual server of each service that has departures."""
        self._inhibited = InhibitedServers(virtual_servers)
        self._sticky: Final = sticky
        self._works = self._may_reset = False
        virtual_servers.complete_entries = self._with_leaving

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        # With this sysctl, the kernel itself ends the connections, and the operator wants that.
        self._works = read_number(EXPIRE_NODEST) == 0
        is_written = any(name == "expire_nodest_conn" for name, _ in spec.sysctls)
        may_set = spec.manage_sysctls and not is_written and is_writable(EXPIRE_NODEST)
        self._may_reset = may_set and is_at_least(SINCE_LINUX)

    def on_removed(self, services: Mapping[ServiceKey, Entry], before: DirectorSpec) -> None:
        """Reset the clients of *services*, which are about to be deleted, unless they return."""
        kept = {key for it in before.virtual_servers if it.keeps_clients for key in it.keys}
        now = time.monotonic()
        for service, entry in services.items():
            resets = self._works and self._may_reset and service not in kept
            counts = self._count(service, entry.destinations.values()) if resets else {}
            servers = {key: it.destination for key, it in self.departures.of(service).items()}
            servers |= {key: it for key, it in entry.destinations.items() if counts.get(key)}
            at = now + RESET_DELAY if resets else None
            for server in servers.values():
                self.departures.reset(service, server, at)

    @override
    def jobs(self) -> Iterator[Job]:
        is_steady = self._director.is_steady
        yield Job("servers that leave", self._poll, INTERVAL, SHARE, when=is_steady)
        yield Job("probes of servers that leave", self._probe, INTERVAL, when=is_steady)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        if self._works and self._may_reset:
            virtuals = (
                replace(found, sticks=self._keeps_clients(found.name)) if found.sticks else found
                for found in view.virtual_servers
            )
            view = replace(view, virtual_servers=tuple(virtuals))
        return replace(view, leaving=self.views())

    @override
    async def close(self) -> None:
        self.departures, self._inhibited = Departures(), InhibitedServers(self._virtual_servers)

    def views(self) -> tuple[LeavingView, ...]:
        """Return the servers that are being drained."""
        now, found = time.monotonic(), dict[tuple[str, str], LeavingView]()
        for service, departure in self._draining():
            if departure.drains_until == inf:
                continue  # a suspect, which may return
            names = self._names[service], str(departure.destination.key)
            others = found[names].connections if names in found else 0
            left = max(0.0, departure.drains_until - now)
            found[names] = LeavingView(*names, others + departure.connections, left)
        return tuple(found.values())

    def to_reset(self) -> list[tuple[ServiceKey, Destination]]:
        """Return the servers whose clients must be reset now."""
        return [*self.departures.to_reset(time.monotonic()), *self._inhibited.gone]

    def awaited(self) -> dict[ServiceKey, list[Destination]]:
        """Return the servers whose reset is not due yet."""
        now, found = time.monotonic(), defaultdict[ServiceKey, list[Destination]](list)
        for service, departure in self.departures:
            if now < departure.reset_at:
                found[service].append(departure.destination)
        return found

    def drains_one_way(self) -> bool:
        """Return whether a server with DR or TUN is being drained."""
        return any(it.destination.forward not in TRANSLATING for _, it in self._draining())

    def draining_servers(self) -> set[DestKey]:
        """Return the servers that only keep their open connections."""
        return {departure.destination.key for _, departure in self._draining()}

    def _draining(self) -> list[tuple[ServiceKey, Departure]]:
        return [(service, departure) for service, departure in self.departures if departure.drains]

    def _keeps_clients(self, name: str) -> bool:
        virtual = self._virtual_servers.get(name)
        return virtual is None or any(server.keeps_clients for server in virtual.spec.real_servers)

    def _with_leaving(
        self,
        virtual: VirtualServerState,
        wanted: dict[ServiceKey, Entry],
        before: Mapping[ServiceKey, Entry],
    ) -> dict[ServiceKey, Entry]:
        """Return the *wanted* services with their draining servers; *before* is the table now."""
        if not (self._works or self.departures):
            return wanted
        now = time.monotonic()
        if self._may_reset and any(real.inhibit_on_failure for real in virtual.spec.real_servers):
            self._inhibited.follow(virtual, now, has_server=any(map(_has_server, wanted.values())))
        for service, entry in wanted.items():
            present = before[service].destinations if service in before else {}
            known = self.departures.of(service)
            if not known and present.keys() <= entry.destinations.keys():
                continue
            self._names[service] = virtual.spec.name
            present = _with_own_keys(present, virtual.spec, service)
            configured = {real.key_in(service): real for real in virtual.spec.real_servers}
            leaving = present.keys() - entry.destinations.keys() - known.keys()
            self._continue(virtual, service, entry.destinations, configured)
            if leaving and self._works:
                self._begin(virtual, service, [present[key] for key in leaving], configured)
            self.departures.follow(service, now, has_server=_has_server(entry))
            draining = [it.destination for it in self.departures.of(service).values() if it.drains]
            if draining:
                wanted[service] = with_draining(entry, draining)
        return wanted

    def _continue(
        self,
        virtual: VirtualServerState,
        service: ServiceKey,
        wanted: Container[DestKey],
        configured: Mapping[DestKey, RealServerSpec],
    ) -> None:
        """End the departures of servers that are back, have failed, or have been drained."""
        now = time.monotonic()
        for key, departure in list(self.departures.of(service).items()):
            spec, server = configured.get(key), departure.destination
            if key in wanted:
                self.departures.forget(service, key)
            elif departure.has_failed and spec is not None:
                # A backup server may be up again, and still stay out of the table.
                departure.memory = MEMORY if has_failed(virtual, spec) else SHORT_MEMORY
            elif departure.drains and spec is not None and has_failed(virtual, spec):
                self._reset(service, server, spec, now)
            elif departure.drains_until == inf and not _is_in_doubt(virtual, spec):
                self.departures.forget(service, key)
                self._drain(virtual, service, server, departure.connections, now)
            elif departure.drains and now >= departure.drains_until:
                self.departures.forget(service, key)
                if departure.connections:
                    self._end(virtual, service, server, now)
                self._emit(
                    events.RealServerLeft(virtual.spec.name, str(key), departure.connections)
                )

    def _begin(
        self,
        virtual: VirtualServerState,
        service: ServiceKey,
        leaving: Collection[Destination],
        configured: Mapping[DestKey, RealServerSpec],
    ) -> None:
        now, counts = time.monotonic(), self._count(service, leaving)
        drained = self._virtual_servers.drained(virtual.spec)
        for server in leaving:
            spec, connections = configured.get(server.key), counts.get(server.key, 0)
            if spec is not None and has_failed(virtual, spec):
                # Connections that came from the peer by conntrackd are not in IPVS.
                if connections or self._director.spec.state_sync:
                    self._reset(service, server, spec, now)
            elif spec is not None and server_key(spec) in drained:
                # Its order has reached its deadline. An order moves the flows of UDP itself.
                if connections and service.protocol is not Protocol.UDP:
                    self._end(virtual, service, server, now)
            elif connections and _is_in_doubt(virtual, spec):
                self.departures.drain(service, server, connections, now, inf)
                self._sticky.follow_leaving(has_any=True)
            elif connections:
                self._drain(virtual, service, server, connections, now)

    def _drain(
        self,
        virtual: VirtualServerState,
        service: ServiceKey,
        server: Destination,
        connections: int,
        now: float,
    ) -> None:
        spec = virtual.spec
        limit = spec.drain_timeout
        if spec.sorry_server is not None and spec.sorry_server.key_in(service) == server.key:
            limit = min(limit, SORRY_TIMEOUT)
        # A flow of UDP has no end to wait for.
        moves = service.protocol is Protocol.UDP and self._may_reset and not spec.keeps_clients
        if (
            not limit
            or moves
            or (spec.persistence and not self._sticky.follow_leaving(has_any=True))
        ):
            self._end(virtual, service, server, now)
            return
        self.departures.drain(service, server, connections, now, limit)
        longest = format_duration(limit)
        self._emit(events.RealServerLeaving(spec.name, str(server.key), connections, longest))

    def _reset(
        self, service: ServiceKey, server: Destination, spec: RealServerSpec, now: float
    ) -> None:
        """Reset the clients of a failed *server* at the time of its *spec*, or at the usual one."""
        if spec.reset_after is not None:
            self.departures.reset(service, server, now + spec.reset_after, has_failed=True)
        elif self._may_reset and not spec.keeps_clients:
            self.departures.reset_if_replaced(service, server)
        else:
            self.departures.forget(service, server.key)

    def _end(
        self, virtual: VirtualServerState, service: ServiceKey, server: Destination, now: float
    ) -> None:
        """Let *server* leave the table, and reset its remaining clients at once."""
        resets = self._may_reset and not virtual.spec.keeps_clients
        self.departures.reset(service, server, now if resets else None)

    def _count(self, service: ServiceKey, servers: Iterable[Destination]) -> dict[DestKey, int]:
        """Return the entries of each server, also closed ones: some are open in one direction."""
        with contextlib.suppress(OperatorError):  # the service is not in the kernel
            rows = self._director.client.connection_counts(service)
            counts = {key: active + inactive for key, active, inactive in rows}
            names = kernel_names(((server.key, server.forward) for server in servers), counts)
            return {key: counts[name] for key, name in names.items()}
        return {}

    async def _poll(self) -> None:
        now = time.monotonic()
        self._inhibited.update(now)
        draining = [
            (service, departure, virtual)
            for service, departure in self._draining()
            if (virtual := self._virtual_servers.get(self._names[service]))
        ]
        is_sticky = any(virtual.spec.persistence for *_, virtual in draining)
        holds_sticky = not self._sticky.follow_leaving(has_any=is_sticky)
        servers = defaultdict[ServiceKey, list[Destination]](list)
        for service, departure, _ in draining:
            servers[service].append(departure.destination)
        counts = {service: self._count(service, found) for service, found in servers.items()}
        has_ended = False
        for service, departure, virtual in draining:
            departure.connections = counts[service].get(departure.destination.key, 0)
            is_held = holds_sticky and virtual.spec.persistence and departure.drains_until < inf
            if is_held or departure.probes.has_gone or not departure.connections:
                departure.drains_until = now
            if now >= departure.drains_until:
                self._virtual_servers.mark_changed(virtual.spec.name)
                has_ended = True
        if not self.departures:
            self._names.clear()
        if has_ended:
            await self._flush()

    def _probed(self, service: ServiceKey, server: DestKey) -> DestKey:
        """Return where to probe *server*; without a port, where the other servers are checked."""
        virtual = self._virtual_servers.get(self._names[service])
        if server.port or virtual is None:
            return server
        checks = (check for real in virtual.spec.real_servers for check in real.checks)
        ports = (check.port for check in checks if check.kind in _STREAMS)
        return DestKey(server.address, next(ports, 0))

    async def _probe(self) -> None:
        """Probe the servers that keep connections, and of which no check says enough."""
        now, due = time.monotonic(), dict[DestKey, list[Probes]]()
        draining = (
            (self._probed(service, departure.destination.key), departure.probes)
            for service, departure in self._draining()
            if service.protocol is Protocol.TCP and departure.drains_until < inf
        )
        for key, probes in (*draining, *self._inhibited.probes.items()):
            if now >= probes.due_at and key.port:
                due.setdefault(key, []).append(probes)
        if chosen := [*islice(due, MAX_PROBES)]:
            checks = (
                CheckSpec(CheckKind.TCP, *key, PROBE_TIMEOUT, half_open=True) for key in chosen
            )
            for key, result in zip(chosen, await run_checks(checks, {}), strict=True):
                for probes in due[key]:
                    probes.note(now, answers=not is_unanswered(result))


def _with_own_keys(
    present: Mapping[DestKey, Destination], virtual: VirtualServerSpec, service: ServiceKey
) -> dict[DestKey, Destination]:
    """Return *present* with the file's ports, where keepalived has given IPVS other ones."""
    wanted = ((server.key_in(service), server.forward) for server in virtual.servers)
    own = {name: key for key, name in kernel_names(wanted, present).items()}
    servers = (it._replace(key=own[name]) if name in own else it for name, it in present.items())
    return {server.key: server for server in servers}


def _has_server(entry: Entry) -> bool:
    return any(server.weight for server in entry.destinations.values())


def _is_in_doubt(virtual: VirtualServerState, server: RealServerSpec | None) -> bool:
    """Return whether *server* is only silent at the VIP, where a firewall may stop just probes."""
    failure = server and virtual.redispatch.unresponsive.get(server_key(server))
    return failure is not None and failure.doubt is Doubt.NOT_AT_VIP
