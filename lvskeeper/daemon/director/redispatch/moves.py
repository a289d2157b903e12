"""``redispatch``: probes servers that leave clients waiting, and moves these clients.

Each round compares the unanswered SYNs in the kernel with the servers that take no new connections.
So it also moves the clients of a server that its checks have taken down.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from operator import itemgetter
from typing import Final, final

from lvskeeper.core.health.pool_effects import PoolEffect, ServerDown, ServerUp
from lvskeeper.core.health.spec import CheckSpec, ForwardingPath, Phase, ProbeResult
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.paths import Handshake, Method
from lvskeeper.core.redispatch.suspects import MIN_ANSWER_TIMEOUT, Suspects, suspects_in
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.director.redispatch.prober import Prober
from lvskeeper.daemon.director.redispatch.uses import Route, Target, Use, Uses
from lvskeeper.daemon.director.redispatch.waiting_clients import Services, Waiting, WaitingClients
from lvskeeper.daemon.director.services.virtual_servers import Suspicion, VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.observe.events import redispatch as events
from lvskeeper.observe.logs.render import Emit

UNPROBED_AFTER: Final = 3
"""Failed probes after which a server that is up, and has never answered, is reported."""


@final
class Moves:
    """The suspects of all virtual servers, and their waiting clients."""

    def __init__(
        self,
        emit: Emit,
        virtual_servers: VirtualServers,
        health: HealthLoop,
        flush: Callable[[], Awaitable[None]],
    ) -> None:
        self._emit = emit
        self._virtual_servers = virtual_servers
        self._health = health
        self._flush = flush
        self._uses = Uses(DirectorSpec())
        self._probes: Final = Suspects[Target]()
        self._prober: Prober | None = None
        self._marks: Mapping[ForwardingPath, int] = {}
        self._clients: Final = WaitingClients()
        self._lock: Final = asyncio.Lock()
        self._news: Final = asyncio.Event()
        """Set when a server may have begun or ceased to be a suspect."""
        self._unresponsive: frozenset[Target] = frozenset()
        """As the virtual servers know it."""
        self._suspects: dict[str, frozenset[DestKey]] = {}
        """By the name of each virtual server with an unresponsive server."""
        self.enabled: Final = asyncio.Event()
        """Set while any virtual server has the keyword."""

    async def follow(self, uses: Uses) -> None:
        """Continue with the servers of a new configuration."""
        async with self._lock:
            self._uses = uses
            self._probes.follow(uses.by_target, time.monotonic())
            if uses.by_target and self._prober is None:
                self._prober = Prober(self._on_result)
                self._prober.use_marks(self._marks)
            (self.enabled.set if uses.by_target else self.enabled.clear)()
            if self._suspects:
                self._news.set()

    def use_marks(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Use *marks* for probes that reach real servers at the virtual address."""
        self._marks = marks
        if self._prober is not None:
            self._prober.use_marks(marks)

    async def close(self) -> None:
        """Stop probing."""
        await self.follow(Uses(DirectorSpec()))
        self._clients.close()
        if (prober := self._prober) is not None:
            self._prober = None
            await prober.close()

    def on_refusal(self, server: DestKey) -> None:
        """Probe *server*, because it has refused a client."""
        for target in self._uses.by_address.get(server.address, ()):
            if target.server == server:
                self._probes.on_refusal(target)
        self._start_probes()

    def on_health(self, effects: Iterable[PoolEffect[DestKey]]) -> None:
        """Learn what the checks have decided."""
        for effect in effects if self.enabled.is_set() else ():
            if self._suspects or isinstance(effect, ServerDown):
                self._news.set()
            if isinstance(effect, ServerUp):
                for target in self._uses.by_address.get(effect.key.address, ()):
                    self._probes.on_up(target, time.monotonic())

    async def wait_for_news(self) -> None:
        """Wait until :meth:`update` should not wait for its next turn."""
        await self._news.wait()

    async def update(self) -> None:
        """Give suspects weight 0, start due probes, and move clients.

        Raises :class:`OperatorError`.
        """
        async with self._lock:
            news, watched = self._news.is_set(), self._uses.watched
            self._news.clear()
            if news or self._suspects:
                self._mark_suspects(all_of_them=news)
            if watched.cookies:
                self._clients.signal_alive()
            waiting, complete = self._clients.sample(watched.paths)
            now = time.monotonic()
            for handshake, sent in waiting.items():
                if uses := self._uses.of(handshake):
                    self._probes.on_waiting(uses[0].target, sent, now)
            self._start_probes()
            if news or waiting:
                await self._release(waiting, complete=complete, news=news)

    def _start_probes(self) -> None:
        if self._prober is not None:
            for probe in self._probes.take_due(time.monotonic(), self._is_up):
                self._prober.start(probe)
            if self._probes.unresponsive != self._unresponsive:
                self._news.set()

    def _is_up(self, target: Target) -> bool:
        return not all(map(self._is_down, self._uses.by_target[target]))

    def _is_down(self, use: Use) -> bool:
        virtual = self._virtual_servers.get(use.virtual)
        server = virtual.pool.servers.get(use.key) if virtual else None
        return server is not None and not server.up

    def _on_result(self, target: Target, spec: CheckSpec, result: ProbeResult) -> None:
        now = time.monotonic()
        if not result.ok:
            result = self._health.shortages.classify(spec, result, now)
        if result.phase is Phase.INTERNAL:
            self._probes.on_error(target, now)
        elif result.ok:
            self._note_unprobed(target, "")
            self._probes.on_answer(target, result.elapsed, now)
        else:
            reason = "no answer to a probe" if result.phase is Phase.TIMEOUT else result.detail
            self._probes.on_failure(target, reason, now)
            self._note_unprobed(target, reason)
        self._start_probes()

    def _note_unprobed(self, target: Target, reason: str) -> None:
        """Record why *target* has never answered, or with an empty *reason* that it has."""
        state = self._probes.servers.get(target)
        if state is None or state.round_trip is not None or state.failures < UNPROBED_AFTER:
            return
        for use in self._uses.by_target[target]:
            if (virtual := self._virtual_servers.get(use.virtual)) is None:
                continue
            unprobed = virtual.redispatch.unprobed
            if reason and use.key not in unprobed:
                self._emit(events.RealServerUnprobed(use.virtual, str(use.key), reason))
            unprobed[use.key] = reason

    def _mark_suspects(self, *, all_of_them: bool) -> None:
        """Pass the unresponsive servers to their virtual servers, and report the suspects.

        Without *all_of_them*, the servers are the same, but orders may have changed who serves.
        """
        if all_of_them:
            self._mark_unresponsive()
        for name, before in list(self._suspects.items()):
            virtual = self._virtual_servers.get(name)
            if virtual is None:
                del self._suspects[name]
                continue
            unresponsive = virtual.redispatch.unresponsive
            after = self._suspects[name] = suspects_in(virtual.pool.serving().servers, unresponsive)
            for key in sorted(after - before):
                self._emit(events.RealServerSuspect(name, str(key), unresponsive[key].reason))
            for key in sorted(before - after):
                server = virtual.pool.servers.get(key)
                if server is not None and server.up and server.weight:
                    answers = key not in unresponsive
                    why = "it answers again" if answers else "no other real server answers"
                    self._emit(events.RealServerCleared(name, str(key), why))
            if not unresponsive:
                del self._suspects[name]

    def _mark_unresponsive(self) -> None:
        found: dict[str, dict[DestKey, Suspicion]] = {name: {} for name in self._suspects}
        for target in self._probes.unresponsive:
            state = self._probes.servers[target]
            suspicion = Suspicion(state.unresponsive_since or 0.0, state.failure)
            for use in self._uses.by_target[target]:
                found.setdefault(use.virtual, {})[use.key] = suspicion
        for name, servers in found.items():
            self._suspects.setdefault(name, frozenset())
            self._virtual_servers.set_unresponsive(name, servers)
        before, self._unresponsive = self._unresponsive, frozenset(self._probes.unresponsive)
        if new := self._unresponsive - before:
            self._health.check_now({target.server.address for target in new})

    async def _release(self, waiting: Waiting, *, complete: bool, news: bool) -> None:
        """Move the *waiting* clients of suspects and failed servers; wake clients with cookies."""
        moving = self._to_move(waiting)
        if not complete and (news or moving):
            await self._flush()  # first, because the reading may take long
            waiting = await self._clients.read_all(self._uses.watched.paths)
            moving = self._to_move(waiting)
        if news or moving:
            # The kernel must have the weights, or it could choose the same server again.
            await self._flush()
        if moving:
            await self._clients.move(self._services(moving))
            self._count(moving.values())
        if self._uses.watched.cookies:
            await self._clients.wake(self._services(self._to_wake(waiting)))

    def _services(self, handshakes: Iterable[Handshake]) -> Services:
        return {
            handshake: [use.service for use in self._uses.of(handshake) if use.service]
            for handshake in handshakes
        }

    def _to_move(self, waiting: Waiting) -> dict[Handshake, Use]:
        out: dict[Route, Use | None] = {}
        moving = {}
        # The newest come first. In a flood, the older ones are forged, and take long to move.
        for handshake, sent in sorted(waiting.items(), key=itemgetter(1), reverse=True):
            if (route := (handshake.vip, handshake.server)) not in out:
                out[route] = self._out_of_service(self._uses.of(handshake))
            if (use := out[route]) is not None and not self._clients.was_moved(handshake, sent):
                moving[handshake] = use
        return moving

    def _out_of_service(self, uses: list[Use]) -> Use | None:
        """Return one of *uses* if the clients that wait for their server should leave it."""
        for use in uses:
            if use.key in self._suspects.get(use.virtual, ()):
                return use
        return uses[0] if uses and all(map(self._is_down, uses)) else None

    def _to_wake(self, waiting: Waiting) -> Iterable[Handshake]:
        """Yield the clients of SYN cookies, once a probe has decided where a new SYN goes."""
        overdue = time.monotonic() - MIN_ANSWER_TIMEOUT
        for handshake, sent in waiting.items():
            if handshake.path.method is Method.COOKIE and (uses := self._uses.of(handshake)):
                state = self._probes.servers[uses[0].target]
                probed = sent < (overdue if state.round_trip is None else state.began)
                if probed or self._clients.was_moved(handshake, sent):
                    yield handshake

    def _count(self, uses: Iterable[Use]) -> None:
        for (name, key), clients in Counter((use.virtual, use.key) for use in uses).items():
            virtual = self._virtual_servers.get(name)
            if virtual is not None and virtual.has_server():
                virtual.redispatch.moved[key] += clients
                self._emit(events.ClientsMoved(name, str(key), clients))
