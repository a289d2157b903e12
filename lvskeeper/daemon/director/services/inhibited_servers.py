"""Finds the failed servers with ``inhibit_on_failure`` whose clients must be reset.

A machine that answers serves or ends its connections itself, as that keyword intends.
"""

import errno
from collections.abc import Iterator
from math import inf
from typing import Final, final

from lvskeeper.core.health.spec import CheckSpec, ProbeResult
from lvskeeper.core.ipvs.departures import Probes, reset_delay
from lvskeeper.core.ipvs.types import Destination, DestKey, Protocol, ServiceKey
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers, VirtualServerState
from lvskeeper.daemon.specs.director import RealServerSpec


@final
class InhibitedServers:
    """Follows the virtual servers that keep a failed server in the table."""

    def __init__(self, virtual_servers: VirtualServers) -> None:
        self._virtual_servers: Final = virtual_servers
        self._serving_since: dict[str, float] = {}
        """Since when each has a server for new clients; infinite while it has none."""
        self.gone: list[tuple[ServiceKey, Destination]] = []
        """The servers whose clients must be reset."""
        self.probes: dict[DestKey, Probes] = {}
        """For the servers whose checks are unanswered, but go to another port."""

    def follow(self, virtual: VirtualServerState, now: float, *, has_server: bool) -> None:
        """Note a change of *virtual*, before the kernel gets it."""
        name, keys = virtual.spec.name, set(virtual.spec.keys)
        since = min(self._serving_since.get(name, -inf), now)
        self._serving_since[name] = since if has_server else inf
        # A server that is about to get clients again must not have them reset.
        self.gone = [(service, it) for service, it in self.gone if service not in keys]
        self.gone += self._gone_of(virtual, now, self.probes)

    def update(self, now: float) -> None:
        """Follow the time and the probes."""
        virtuals = filter(None, map(self._virtual_servers.get, self._serving_since))
        down = [it for it in virtuals if not all(state.up for state in it.pool.servers.values())]
        self._serving_since = {it.spec.name: self._serving_since[it.spec.name] for it in down}
        known, self.probes = self.probes, {}
        self.gone = [gone for virtual in down for gone in self._gone_of(virtual, now, known)]

    def _gone_of(
        self, virtual: VirtualServerState, now: float, known: dict[DestKey, Probes]
    ) -> Iterator[tuple[ServiceKey, Destination]]:
        for spec in virtual.spec.real_servers:
            if not spec.inhibit_on_failure or spec.keeps_clients or spec.reset_after is not None:
                continue
            if not has_failed(virtual, spec):
                continue
            state = virtual.pool.servers[server_key(spec)]
            lasted = now - max(state.since, self._serving_since[virtual.spec.name])
            for service in virtual.spec.keys:
                key = spec.key_in(service)
                has_gone = service.protocol is Protocol.UDP
                if not has_gone and all(is_unanswered(it.last) for it in state.checkers if it.last):
                    has_gone = any(_goes_to(check, key) for check in spec.checks)
                    if not has_gone and key.port:
                        self.probes[key] = known.get(key) or Probes()
                        has_gone = self.probes[key].has_gone
                if has_gone and lasted >= reset_delay(service):
                    yield service, Destination(key, spec.forward, 0)


def _goes_to(check: CheckSpec, server: DestKey) -> bool:
    return check.address == server.address and server.port in {0, check.port}


def has_failed(virtual: VirtualServerState, server: RealServerSpec) -> bool:
    """Return whether a check has failed; a server that waits for its first result has not."""
    state = virtual.pool.servers[server_key(server)]
    if state.up:
        return False
    return any(checker.last and not checker.last.ok for checker in state.checkers)


def is_unanswered(result: ProbeResult) -> bool:
    """Return whether the machine has sent nothing at all."""
    return result.errno in {errno.ETIMEDOUT, errno.EHOSTUNREACH}
