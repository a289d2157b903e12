"""Runs the probes and early checks that :class:`Suspects` asks for, and reports the suspects."""

import asyncio
import time
from collections.abc import Iterable, Mapping
from heapq import nsmallest
from math import inf
from typing import Final, final

from lvskeeper.core.health.pool_effects import PoolEffect, ProbeFailed, ServerDown, ServerUp
from lvskeeper.core.health.spec import CheckSpec, ForwardingPath, ProbeResult
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.probe_state import Target
from lvskeeper.core.redispatch.rules import SYN_INTERVAL
from lvskeeper.core.redispatch.suspects import Suspects
from lvskeeper.core.redispatch.weights import Doubt, ProbeFailure, Refusing, all_refuse, joined
from lvskeeper.daemon.director.base.component import Director
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.director.redispatch.probed_servers import ProbedServers
from lvskeeper.daemon.director.redispatch.prober import Prober
from lvskeeper.daemon.director.redispatch.target_index import PoolMember, TargetIndex
from lvskeeper.daemon.director.services.virtual_servers import (
    MAX_MEASURED,
    VirtualServers,
    VirtualServerState,
)
from lvskeeper.observe.events import redispatch as events
from lvskeeper.observe.events.health import ClientRefused
from lvskeeper.units import format_address

READING_TIMEOUT: Final = SYN_INTERVAL + 1.5
"""Seconds for which the sets are read after a report of SYNs; a waiting client repeats its SYN."""
UNPROBED_AFTER: Final = 3
"""Failed probes after which a server that is up, and has never answered, is reported."""


@final
class Probing:
    """The suspects of all virtual servers."""

    def __init__(
        self, director: Director, virtual_servers: VirtualServers, health: HealthLoop
    ) -> None:
        self._director = director
        self._emit = director.emit
        self._virtual_servers = virtual_servers
        self._health = health
        self._servers: Final = ProbedServers(virtual_servers)
        self.suspects: Final = Suspects(self._servers)
        self._prober: Prober | None = None
        self._marks: Mapping[ForwardingPath, int] = {}
        self._changes = 0
        """The changes of the unresponsive servers that the virtual servers know of."""
        self._doubts: dict[Doubt, Refusing] = {}
        self._reads_until = -inf
        self._by_name: dict[str, dict[DestKey, ProbeFailure]] = {}
        """The unresponsive servers of each virtual server that has one."""
        self._failing: set[str] = set()
        """The virtual servers in which one of them fails its probes."""
        self._reported: dict[str, dict[int, frozenset[DestKey]]] = {}
        """The suspects among them, as :meth:`VirtualServerState.suspects` returns them."""
        self._measured_at: dict[str, float] = {}
        """When the connections of each of them were last read, if it limits them."""
        self.news: Final = asyncio.Event()
        """Set when :meth:`update` should not wait for its next turn."""
        self.is_needed: Final = asyncio.Event()
        """Set while :meth:`update` must run regularly."""

    def follow(self, index: TargetIndex) -> None:
        """Continue with the servers of a new configuration."""
        self._servers.index = index
        for target in self.suspects.follow(index.in_advance, index.exists, time.monotonic()):
            assert self._prober is not None
            self._prober.cancel(target)
        if index.watched.paths or self._by_name or self._reported:
            self.news.set()

    def use_marks(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Use *marks* for probes that reach real servers at the virtual address."""
        self._marks = marks
        if self._prober is not None:
            self._prober.use_marks(marks)

    async def close(self) -> None:
        """Cancel the running probes."""
        if (prober := self._prober) is not None:
            self._prober = None
            await prober.close()

    def on_refusal(self, server: DestKey) -> None:
        """Probe *server* if the budget allows, because it has refused a client."""
        now, index = time.monotonic(), self._servers.index
        for target, elsewhere in index.refusing(server).items():
            if self.suspects.on_refusal(target, now, elsewhere=elsewhere):
                self._health.tally.after_refusals += 1
                self._emit(ClientRefused(format_address(server.address)))
                for member in index.of_target(target):
                    if (virtual := self._virtual_servers.get(member.virtual)) is not None:
                        virtual.redispatch.refused[member.key] = now
        self._start_probes()

    def on_syn(self) -> None:
        """Run :meth:`update` regularly for a while, because clients connect."""
        self._reads_until = time.monotonic() + READING_TIMEOUT
        self.is_needed.set()

    def on_doubts(self, doubt: Doubt, servers: Refusing) -> None:
        """Treat *servers* as unresponsive because of *doubt*, whatever their probes find."""
        if servers == self._doubts.get(doubt, {}):
            return
        self._doubts[doubt] = servers
        self._find_unresponsive()
        self.news.set()

    def on_health(self, name: str, effects: Iterable[PoolEffect[DestKey]]) -> None:
        """Learn what the checks of the virtual server *name* have found."""
        virtual = self._virtual_servers.get(name)
        index = self._servers.index
        if virtual is None or not (index.probes_in_advance(name) or name in self._by_name):
            return
        self.news.set()
        for effect in effects:
            if isinstance(effect, ServerUp | ServerDown | ProbeFailed):
                for target in self._targets(virtual, effect.key):
                    if isinstance(effect, ServerUp):
                        self.suspects.on_up(target, time.monotonic())
                    else:
                        self.suspects.on_failed_check(target)

    def update(self) -> bool:
        """Start due probes and checks, and mark the suspects; return whether they may differ."""
        news, now = self.news.is_set(), time.monotonic()
        self.suspects.review(now)
        self._start_probes()
        self.news.clear()
        if self.suspects.changes != self._changes:
            self._find_unresponsive()
            news = True
        if self._mark_suspects(now, all_of_them=news):
            news = True
        self._start_checks()
        index = self._servers.index
        is_watching = index.is_demanded or index.watched.cookies or now < self._reads_until
        if is_watching or self.suspects.has_work or self._measured_at:
            self.is_needed.set()
        else:
            self.is_needed.clear()
        return news

    def is_suspect(self, member: PoolMember) -> bool:
        """Return whether the server of *member* is a suspect at its port."""
        suspects = self._reported.get(member.virtual, {})
        return member.key in suspects.get(member.port, suspects.get(0, ()))

    def out_of_service(self, members: list[PoolMember]) -> PoolMember | None:
        """Return one of *members* if the clients that wait for their server should leave it."""
        if suspect := next(filter(self.is_suspect, members), None):
            return suspect
        return members[0] if members and all(map(self._servers.is_down, members)) else None

    def _targets(self, virtual: VirtualServerState, key: DestKey) -> Iterable[Target]:
        return self._servers.index.targets_of(virtual.spec.name, key)

    def _start_probes(self) -> None:
        if addresses := self.suspects.take_reconnects():
            self._health.reconnect(addresses)
        for probe in self.suspects.take_probes(time.monotonic()):
            if self._prober is None:
                self._prober = Prober(self._on_result)
                self._prober.use_marks(self._marks)
            self._prober.start(probe)
        if self.suspects.changes != self._changes:
            self.news.set()

    def _start_checks(self) -> None:
        if checks := self.suspects.take_checks():
            self._health.start_early(checks)

    def _on_result(self, target: Target, spec: CheckSpec, result: ProbeResult) -> None:
        now = time.monotonic()
        if result.ok:
            self._note_unprobed(target, "")
        else:
            result = self._health.shortages.classify(spec, result, now)
        self.suspects.on_result(target, result, now)
        if failure := self.suspects.states[target].failure:
            self._note_unprobed(target, failure)
        if self.suspects.has_work:
            self.is_needed.set()
        self._start_probes()
        self._start_checks()

    def _note_unprobed(self, target: Target, reason: str) -> None:
        """Record why *target* has never answered, or with an empty *reason* that it has."""
        state = self.suspects.states[target]
        if state.round_trip is not None or state.failures < UNPROBED_AFTER:
            return
        if reason and target in self.suspects.failing:
            return  # it has answered a check
        for member in self._servers.index.of_target(target):
            virtual = self._virtual_servers.get(member.virtual)
            if virtual is None or not virtual.spec.redispatch:
                continue
            unprobed = virtual.redispatch.unprobed
            if reason and member.key not in unprobed:
                self._emit(events.RealServerUnprobed(member.virtual, str(member.key), reason))
            unprobed[member.key] = reason

    def _find_unresponsive(self) -> None:
        index = self._servers.index
        self._changes, self._by_name = self.suspects.changes, {}
        for target, suspicion in self.suspects.unresponsive.items():
            for member in index.of_target(target):
                if suspicion.refuses or index.moves_clients(member):
                    servers = self._by_name.setdefault(member.virtual, {})
                    servers[member.key] = joined(servers.get(member.key), suspicion, member.port)
        self._failing = set(self._by_name)
        for _, by_name in sorted(self._doubts.items()):  # the gravest doubt counts
            for name, doubted in by_name.items():
                self._by_name[name] = {**doubted, **self._by_name.get(name, {})}

    def _mark_suspects(self, now: float, *, all_of_them: bool) -> bool:
        """Pass the unresponsive servers to their virtual servers; return whether suspects change.

        Without *all_of_them*, the servers are the same, but orders and connections may have changed
        who can take their clients.
        """
        changed, measured = False, self._measure(now)
        for name in sorted(self._by_name.keys() | self._reported.keys()):
            if (virtual := self._virtual_servers.get(name)) is None:
                self._reported.pop(name, None)
                continue
            servers, full = self._by_name.get(name, {}), frozenset[DestKey]()
            # Other doubts may last for months, and for all servers.
            moves = virtual.spec.moves_clients and name in self._failing
            if not (all_of_them or moves or name in measured):
                continue
            if name in measured:
                full = virtual.full_servers(self._director.client)
            elif name in self._measured_at:
                known_yet = self._measured_at[name] > -inf
                full = virtual.redispatch.full if known_yet else virtual.full_servers(None)
            known = virtual.redispatch
            if (servers, full) != (known.unresponsive, known.full):
                self._virtual_servers.set_unresponsive(name, servers, full)
                changed = True
            self._report(virtual, now)
            if servers and virtual.pool.has_standby and all_refuse(virtual.pool.serving(), servers):
                for target in (target for key in servers for target in self._targets(virtual, key)):
                    self.suspects.on_no_server_left(target, now)
        return changed

    def _measure(self, now: float) -> list[str]:
        """Return the virtual servers whose connections are read in this round; they take turns."""
        self._measured_at = {
            name: self._measured_at.get(name, -inf)
            for name in self._by_name
            if (virtual := self._virtual_servers.get(name)) and virtual.limits_connections
        }
        chosen = nsmallest(MAX_MEASURED, self._measured_at, key=self._measured_at.__getitem__)
        self._measured_at.update(dict.fromkeys(chosen, now))
        return chosen

    def _report(self, virtual: VirtualServerState, now: float) -> None:
        name, unresponsive = virtual.spec.name, virtual.redispatch.unresponsive
        before = frozenset[DestKey]().union(*self._reported.pop(name, {}).values())
        if by_port := virtual.suspects(now):
            self._reported[name] = by_port
        after = frozenset[DestKey]().union(*by_port.values())
        for key in sorted(after - before):
            self._emit(events.RealServerSuspect(name, str(key), unresponsive[key].reason))
        for key in sorted(before - after):
            server = virtual.pool.servers.get(key)
            if server is not None and server.up and server.weight:
                self._emit(
                    events.RealServerCleared(name, str(key), self._why_cleared(virtual, key))
                )

    def _why_cleared(self, virtual: VirtualServerState, key: DestKey) -> str:
        if key in virtual.redispatch.unresponsive:
            return "no other real server can take its clients"
        if any(target in self.suspects.failing for target in self._targets(virtual, key)):
            return "the next client tries it, instead of a probe"
        return "it answers again"
