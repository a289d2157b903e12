"""Finds real servers whose firewall admits the director's checks, but not its LIPs."""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from math import inf
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.fullnat.refused_lips import LipTest
from lvskeeper.core.ipvs.types import DestKey, Family, Forward, Protocol
from lvskeeper.core.redispatch.weights import ProbeFailure, Refusing, joined
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.redispatch.target_index import connects_to
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.kernel.conntrack.unanswered import unanswered_syns
from lvskeeper.kernel.netlink.rtnetlink import own_addresses
from lvskeeper.observe.events.health import LipsCleared, LipsRefused
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.probes.from_lips import MAX_CONCURRENT_SERVERS, answers_director, failing_lips
from lvskeeper.units import Address, format_address

TEST_INTERVAL: Final = 0.5
SEARCH_INTERVAL: Final = 3.0
MAX_SEARCH_INTERVAL: Final = 50.0
"""Seconds. Two searches must fit into the 120 s for which conntrack keeps an unanswered SYN."""
SEARCH_SHARE: Final = 0.002
"""Largest share of one core for the searches."""


@final
class FullnatServers:
    """The TCP ports of the real servers with FULLNAT."""

    def __init__(self, spec: DirectorSpec) -> None:
        self.pools: Final = {pool.name: pool.addresses for pool in spec.pools}
        self.members: Final[dict[DestKey, list[tuple[VirtualServerSpec, RealServerSpec]]]] = {}
        for virtual in spec.virtual_servers:
            ports = {key.port for key in virtual.keys if key.protocol is Protocol.TCP}
            for server in virtual.servers if virtual.pool in self.pools else ():
                if server.forward is Forward.FULLNAT:
                    for port in {server.port or port for port in ports} - {0}:
                        key = DestKey(server.address, port)
                        self.members.setdefault(key, []).append((virtual, server))

    def lips_here(self, server: DestKey) -> list[Address]:
        """Return the LIPs of *server* that this machine has. Raises :class:`OperatorError`."""
        pools = {virtual.pool for virtual, _ in self.members.get(server, ())}
        lips = {lip.address for pool in pools for lip in self.pools[pool]}
        return sorted(own_addresses(lip for lip in lips if len(lip) == len(server.address)))


def refusals_of(verdicts: Mapping[DestKey, Mapping[Address, str]]) -> Iterator[Problem]:
    """Yield one problem for all servers that refuse the same LIPs in the same way."""
    servers: dict[tuple[str, str], list[str]] = {}
    for server, refused in sorted(verdicts.items()):
        if refused:
            servers.setdefault(_in_words(refused), []).append(str(server))
    for (lips, error), names in servers.items():
        yield Problem.headed(
            ProblemKind.LIPS_REFUSED,
            f"the director reaches {in_words(names)} from its own address, but not from {lips}: "
            f"{error}",
        )


def _in_words(refused: Mapping[Address, str]) -> tuple[str, str]:
    lips = in_words([format_address(lip) for lip in sorted(refused)])
    return lips, ", ".join(sorted(set(refused.values())))


@final
class RefusedLips(Component):
    """Probes a server from the LIPs after clients have failed there."""

    def __init__(
        self,
        director: Director,
        virtual_servers: VirtualServers,
        report: Callable[[Refusing], None],
    ) -> None:
        """*report* learns which servers refuse LIPs, and so may become suspects."""
        super().__init__(director)
        self._report: Final = report
        self._since: Final[dict[DestKey, float]] = {}
        """When each refusing server was found."""
        self._virtual_servers: Final = virtual_servers
        self._servers = FullnatServers(DirectorSpec())
        self._families: set[Family] = set()
        self._tests: Final[dict[DestKey, LipTest]] = {}
        self._has_tests: Final = asyncio.Event()
        self._unanswered: set[tuple[DestKey, DestKey]] = set()
        self._overdue: set[tuple[DestKey, DestKey]] = set()
        """The connections that two searches have found."""

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        self._servers = await asyncio.to_thread(FullnatServers, spec)
        self._families = {Family.of(server.address) for server in self._servers.members}
        if self._since:
            self._report(self._refusing())

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("tests of the LIPs", self._run_tests, TEST_INTERVAL, wait=self._has_tests.wait)
        yield Job(
            "unanswered LIPs", self._search, SEARCH_INTERVAL, SEARCH_SHARE, MAX_SEARCH_INTERVAL
        )

    @override
    def problems(self) -> Iterator[Problem]:
        for server, test in self._tests.items():
            for problem in refusals_of({server: test.refused}):
                yield replace(problem, part=str(server))

    def on_failed_client(self, server: DestKey) -> None:
        """Test the LIPs at *server*, unless that has just been done."""
        if server in self._servers.members and server not in self._tests:
            self._tests[server] = LipTest(time.monotonic())
            self._has_tests.set()

    async def _search(self) -> None:
        found: set[tuple[DestKey, DestKey]] = set()
        for family in self._families:
            if not self._director.client.traits.native_fullnat:  # it would load conntrack
                found |= await asyncio.to_thread(unanswered_syns, family)
        overdue = found & self._unanswered
        for server, _ in overdue - self._overdue:
            self.on_failed_client(server)
        self._unanswered, self._overdue = found, overdue

    async def _run_tests(self) -> None:
        now, due = time.monotonic(), []
        for server, test in [*self._tests.items()]:
            answered = self._answered(server)
            if answered is None or test.is_over(now):
                self._note(server, {})
                del self._tests[server]
            elif test.is_due(answered, now):
                due.append((server, answered == inf))
        if not self._tests:
            self._has_tests.clear()
        for first in range(0, len(due), MAX_CONCURRENT_SERVERS):
            group = due[first : first + MAX_CONCURRENT_SERVERS]
            await asyncio.gather(*(self._probe(key, unchecked=flag) for key, flag in group))

    def _answered(self, port: DestKey) -> float | None:
        """Return when a check of *port* last passed: ``None`` if it is down, infinite without."""
        times = []
        for spec, member in self._servers.members.get(port, ()):
            virtual = self._virtual_servers.get(spec.name)
            server = virtual.pool.servers.get(server_key(member)) if virtual else None
            if server is None or server.up:
                passed = (
                    checker.last_at if checker.last and checker.last.ok else -inf
                    for checker in (server.checkers if server else ())
                    if checker.spec.port == port.port and connects_to(checker.spec, port.address)
                )
                times.append(max(passed, default=inf))
        return min(times, default=None)

    async def _probe(self, server: DestKey, *, unchecked: bool) -> None:
        earlier = self._tests[server].failed
        if earlier and unchecked and not await answers_director(server):
            self._note(server, {})
            return
        lips = await asyncio.to_thread(self._servers.lips_here, server)
        # A large group is probed only in part, so the LIPs of waiting clients come first.
        waiting = {local.address for key, local in self._overdue if key == server}
        lips.sort(key=waiting.__contains__, reverse=True)
        chosen = [lip for lip in lips if lip in earlier or not earlier]
        self._note(server, await failing_lips(server, chosen))

    def _note(self, server: DestKey, failed: Mapping[Address, str]) -> None:
        test = self._tests[server]
        before = test.refused
        test.on_probes(failed, time.monotonic())
        if test.refused and not before:
            self._since[server] = time.monotonic()
            self._emit(LipsRefused(str(server), *_in_words(test.refused)))
        elif before and not test.refused:
            del self._since[server]
            self._emit(LipsCleared(str(server)))
        if test.refused != before:
            self._report(self._refusing())

    def _refusing(self) -> Refusing:
        found: dict[str, dict[DestKey, ProbeFailure]] = {}
        for port, since in self._since.items():
            for virtual, server in self._servers.members.get(port, ()):
                if failure := self._failure(port, virtual.pool, since):
                    has_ports = not server.port and len({key.port for key in virtual.keys}) > 1
                    servers, key = found.setdefault(virtual.name, {}), server_key(server)
                    servers[key] = joined(servers.get(key), failure, port.port if has_ports else 0)
        return found

    def _failure(self, port: DestKey, pool: str, since: float) -> ProbeFailure | None:
        lips = {it.address for it in self._servers.pools[pool] if len(it.address) == len(port[0])}
        refused = {lip: error for lip, error in self._tests[port].refused.items() if lip in lips}
        if not refused:
            return None
        reason = "it fails for clients from {}: {}".format(*_in_words(refused))
        # A persistent server leaves the table, which would cut the connections of working LIPs.
        return ProbeFailure(since, reason, is_lasting=len(refused) == len(lips))
