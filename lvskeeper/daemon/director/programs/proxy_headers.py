"""``proxy_protocol``: keeps its eBPF programs at the devices that lead to the real servers.

It also finds servers that disagree with the configuration about the header.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple, final, override

from msgspec.structs import replace

from lvskeeper.core.fullnat.handshakes import OF_HEADERS
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import PoolEffect, ServerDown, ServerUp
from lvskeeper.core.health.spec import CheckSpec
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.daemon.director.base.component import Director, Job
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.programs.proven_programs import Cause, ProvenPrograms
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import need_of
from lvskeeper.kernel.bpf.objects import PROXY_PROTOCOL
from lvskeeper.kernel.bpf.proxy_protocol import ProxyPrograms
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.observe.events import programs as events
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.probes.proxy_mismatch import Mismatch, misses_header, refuses_header

MAX_CONCURRENT_PROBES: Final = 32
"""Servers that are examined at a time."""
RECHECK_INTERVAL: Final = 30.0
"""Seconds after which a server that disagrees is examined again, as it may have been repaired."""

ON_DIRECTOR: Final = Cause(
    "the server is this machine, so its packets pass no device",
    "Remove proxy_protocol there: such a server sees the client's address anyway.",
)


@final
class _Question(NamedTuple):
    run: Callable[[], Awaitable[Mismatch | None]]
    check: CheckSpec | None = None
    """The check whose result has raised it; ``None`` if clients bring the server a header."""


def header_servers(spec: DirectorSpec) -> dict[DestKey, bool]:
    """Return the servers that expect the header, and the ports exempt from an all-ports entry."""
    if need_of(PROXY_PROTOCOL, spec) is None:
        return {}
    found = {
        server.key_in(key): server.proxy_protocol
        for virtual in spec.virtual_servers
        for key in virtual.keys
        if key.protocol is Protocol.TCP
        for server in virtual.servers
    }
    return {
        key: expects
        for key, expects in found.items()
        if expects or found.get(DestKey(key.address, 0))
    }


@final
class ProxyHeaders(ProvenPrograms[ProxyPrograms]):
    """The programs, with the servers of the configuration."""

    PROGRAMS = ProxyPrograms
    UNAVAILABLE = events.ProxyProtocolUnavailable
    PROOF = OF_HEADERS
    LOSS = "get no header, and are refused"

    def __init__(
        self,
        director: Director,
        blocked: dict[str, dict[DestKey, str]],
        draining: Callable[[], set[DestKey]] = set,
    ) -> None:
        """Keep in *blocked* the servers of each service that get no header, with the cause.

        *draining* returns removed servers whose open connections still need the programs.
        """
        super().__init__(director)
        self._draining = draining
        self._blocked = blocked
        self._servers: dict[DestKey, bool] = {}
        self._configured: dict[DestKey, bool] = {}
        """The servers of the latest file; during a reload, the old ones get headers too."""
        self._questions: dict[DestKey, _Question] = {}
        self._probe_wanted = asyncio.Event()
        self._recheck_at = 0.0
        self._mismatches: dict[DestKey, tuple[Mismatch, _Question]] = {}

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        """Send headers to the servers of *spec* too."""
        self._configured = header_servers(spec)
        await self._send_to(self._servers | self._configured, spec)

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        """Send headers only to the servers of *spec*, and to those that are being drained."""
        await super().after_table(spec)
        draining = {*(keys := self._draining()), *(DestKey(key.address, 0) for key in keys)}
        kept = {key: self._servers[key] for key in draining & self._servers.keys()}
        if (wanted := kept | header_servers(spec)) != self._servers:
            await self._send_to(wanted, spec)
        self._evaluate()
        if self._mismatches or self._questions:
            self._forget_removed(spec)

    def _forget_removed(self, spec: DirectorSpec) -> None:
        """Drop the questions and the mismatches that *spec* gives no reason for."""
        checks = {
            check
            for virtual in spec.virtual_servers
            for server in virtual.real_servers
            for check in server.checks
        }

        def applies(key: DestKey, question: _Question) -> bool:
            if question.check is None:
                return self._configured.get(key, False)
            return question.check in checks

        self._questions = {
            key: question for key, question in self._questions.items() if applies(key, question)
        }
        self._mismatches = {
            key: found for key, found in self._mismatches.items() if applies(key, found[1])
        }

    @override
    def problems(self) -> Iterator[Problem]:
        yield from super().problems()
        for key, (found, _) in self._mismatches.items():
            text = f"real server {key}: {found.text}"
            yield Problem.headed(ProblemKind.PROXY_MISMATCH, text, found.hint, str(key))

    @override
    def jobs(self) -> Iterator[Job]:
        yield from super().jobs()
        yield Job("servers that expect no header", self._examine_servers, wait=self._until_due)

    async def _until_due(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RECHECK_INTERVAL if self._mismatches else None):
                await self._probe_wanted.wait()
        if time.monotonic() >= self._recheck_at:
            self._recheck_at = time.monotonic() + RECHECK_INTERVAL
            for key, (_, question) in self._mismatches.items():
                self._questions.setdefault(key, question)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return replace(await super().describe(view), proxy_headers=self.counters())

    async def _send_to(self, servers: dict[DestKey, bool], spec: DirectorSpec) -> None:
        if not any(servers.values()):
            await self.remove()
            self._servers = servers  # after the removal, so that a retry repeats a failed one
            return
        before, self._servers = self._servers, servers
        addresses = frozenset(key.address for key, expects in servers.items() if expects)
        await self._attach(lambda programs: programs.fill(servers), addresses)
        # A sorry server on this machine gets no header, even if its virtual server has
        # proxy_protocol.
        spared = {
            sorry.key_in(key): False
            for virtual in spec.virtual_servers
            if (sorry := virtual.sorry_server) and LOOPBACK in self._ways.get(sorry.address, ())
            for key in virtual.keys
        }
        await self._count(servers | spared)
        for key, expects in servers.items():
            if expects and key.port and not before.get(key):
                self._probe(key, _Question(partial(refuses_header, key)))

    @override
    def _foreseen(self) -> dict[DestKey, Cause]:
        if LOOPBACK not in self._needed and self._problem is None:
            return {}
        return {
            key: ON_DIRECTOR if LOOPBACK in ways else self._cause(key)
            for key, expects in self._counted.items()
            if expects and (ways := self._ways.get(key.address))
            if LOOPBACK in ways or (self._problem is not None and not ways <= self._complete)
        }

    @override
    def _evaluate(self) -> None:
        super()._evaluate()
        self._blocked.clear()
        whole = {DestKey(key.address, 0): cause for key, cause in self._failing.items()}
        if self._failing:
            for virtual in self._director.spec.virtual_servers:
                for server in filter(attrgetter("proxy_protocol"), virtual.real_servers):
                    for key in map(server.key_in, virtual.keys):
                        if cause := self._failing.get(key) or whole.get(key):
                            text = f"connections to {key} {self.LOSS}: {cause.text}"
                            self._blocked.setdefault(virtual.name, {})[server_key(server)] = text

    @override
    def on_health(
        self, name: str, pool: Pool[DestKey], effects: Sequence[PoolEffect[DestKey]]
    ) -> None:
        if not self._servers:
            return
        for effect in effects:
            if isinstance(effect, ServerDown | ServerUp) and effect.check is not None:
                key = DestKey(effect.check.address, effect.check.port)
                # Trust the check's own setting, because the list of servers may be stale during a
                # reload.
                if effect.check.proxy_header:
                    check = None if self._configured.get(key) else effect.check
                    self._probe(key, _Question(partial(refuses_header, key), check))
                elif isinstance(effect, ServerDown):
                    is_server = effect.key in {key, key._replace(port=0)}
                    own = is_server and not self._configured.get(key)
                    run = partial(misses_header, effect.check, of_clients=own)
                    self._probe(key, _Question(run, effect.check))

    def _probe(self, server: DestKey, question: _Question) -> None:
        self._questions[server] = question
        self._probe_wanted.set()

    async def _examine_servers(self) -> None:
        """Probe the queued servers, and report each mismatch once until it changes or ends."""
        self._probe_wanted.clear()
        while group := list(self._questions)[:MAX_CONCURRENT_PROBES]:
            questions = [self._questions.pop(key) for key in group]
            spec = self._director.spec
            try:
                found = await asyncio.gather(*(question.run() for question in questions))
            except OSError:
                continue  # the server is probed again when its state next changes
            for key, question, new in zip(group, questions, found, strict=True):
                old = self._mismatches.pop(key, None)
                if new is not None:
                    self._mismatches[key] = new, question
                    if old is None or new != old[0]:
                        self._emit(events.ProxyProtocolMismatch(str(key), *new))
            if self._director.spec is not spec:  # a reload came meanwhile
                self._forget_removed(self._director.spec)
