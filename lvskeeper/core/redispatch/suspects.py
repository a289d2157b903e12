"""Decides which real servers to probe because clients wait for them, and which get weight 0.

An unanswered SYN of a client only starts a probe: packets get lost, and with DR and TUN a slow or
forged client looks the same. A server that fails the probe is *unresponsive*. In a virtual server
it is then a *suspect* and has weight 0, unless that would leave no server.

Each server is probed once in advance. Until it has answered, it cannot be unresponsive, because a
firewall may admit its clients and not the director. That probe also measures the round trip.
"""

import heapq
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from itertools import count
from math import ceil, inf
from typing import Final, Generic, NamedTuple, TypeVar, final

from msgspec import Struct

from lvskeeper.core.health.pool import Serving, Share

K = TypeVar("K", bound=Hashable)

MIN_ANSWER_TIMEOUT: Final = 0.1
"""Seconds that a SYN waits for its answer, or two round trips if that is longer."""
MAX_ANSWER_TIMEOUT: Final = 2.0
MAX_PROBE_DELAY: Final = 0.3
"""Seconds. The probe of a far server begins before its answer to the client is overdue."""
MIN_PROBE_INTERVAL: Final = 0.2
"""Seconds from an answered probe to the next, however many clients seem to wait."""
RETURN_INTERVAL: Final = 0.5
"""Seconds between two probes of an unresponsive server."""
FIRST_PROBE_INTERVALS: Final = (1.0, 5.0, 20.0, 60.0)
"""Seconds between the probes of a server that has never answered; the last one repeats."""
SYNS: Final = 3
"""SYNs of one probe, unless an earlier one is answered."""
SYN_INTERVAL: Final = 0.07
"""Seconds between them."""
MAX_PROBES: Final = 64
"""Probes at a time. Those in advance get half of them."""


@final
class ProbeState(Struct, gc=False):
    """What the probes have shown of one server."""

    round_trip: float | None = None
    """Seconds; ``None`` until it has answered."""
    unresponsive_since: float | None = None
    failure: str = ""
    """Why the last probe failed; empty if it did not."""
    failures: int = 0
    """Probes that have failed in a row."""
    began: float = -inf
    """When the last probe with a result began."""
    next_probe: float = -inf
    """The earliest time of the next probe."""

    @property
    def answer_timeout(self) -> float:
        """Seconds that a SYN may wait, in steps so that probes share their timers."""
        if self.round_trip is None:
            return MAX_ANSWER_TIMEOUT
        steps = max(1, ceil(2 * self.round_trip / MIN_ANSWER_TIMEOUT))
        return min(steps * MIN_ANSWER_TIMEOUT, MAX_ANSWER_TIMEOUT)


class Probe(NamedTuple, Generic[K]):
    """A probe to start."""

    server: K
    timeout: float
    """Seconds to wait for an answer after its last SYN."""


@final
class Suspects(Generic[K]):
    """The probes of all servers with ``redispatch``. Its work grows only with those that fail."""

    def __init__(self) -> None:
        self.servers: dict[K, ProbeState] = {}
        """For reading only."""
        self.unresponsive: set[K] = set()
        """For reading only."""
        self._running: dict[K, float] = {}
        """When each running probe began."""
        self._urgent: dict[K, None] = {}
        """The servers with waiting clients, and the unresponsive ones, in their turn."""
        self._unknown: list[tuple[float, int, K]] = []
        """A heap of the servers that have never answered, by the time of their next probe."""
        self._numbers = count()

    def follow(self, servers: Collection[K], now: float) -> None:
        """Continue with *servers*; what is known of them stays."""
        known, self.servers = self.servers, {}
        for server in servers:
            self.servers[server] = known.get(server) or ProbeState()
            if server not in known:
                self._probe_in_advance(server, now)
        self.unresponsive.intersection_update(self.servers)
        self._urgent = {server: None for server in self._urgent if server in self.servers}

    def on_up(self, server: K, now: float) -> None:
        """Note that checks have brought *server* up."""
        if (state := self.servers.get(server)) is not None and state.round_trip is None:
            state.failures = 0
            self._probe_in_advance(server, now)

    def on_waiting(self, server: K, sent: float, now: float) -> None:
        """Note that a SYN which left for *server* at the time *sent* has no answer yet."""
        state = self.servers[server]
        if sent > state.began and now - sent >= min(state.answer_timeout, MAX_PROBE_DELAY):
            self.on_refusal(server)

    def on_refusal(self, server: K) -> None:
        """Note that *server* has refused a client."""
        if self.servers[server].round_trip is not None and server not in self._running:
            self._urgent[server] = None

    def take_due(self, now: float, is_up: Callable[[K], bool]) -> list[Probe[K]]:
        """Return the probes to start. A server that is down is left to its checks."""
        due = []
        for server in self._due(now):
            state = self.servers[server]
            if is_up(server):
                self._running[server] = now
                due.append(Probe(server, state.answer_timeout))
            else:
                self._clear(server, state)
        return due

    def _due(self, now: float) -> Iterator[K]:
        # Clients wait for the first probe of a server, and not for the later ones.
        for server in sorted(self._urgent, key=self.unresponsive.__contains__):
            if len(self._running) >= MAX_PROBES:
                return
            if self.servers[server].next_probe <= now:
                del self._urgent[server]
                yield server
        while self._unknown and self._unknown[0][0] <= now and len(self._running) < MAX_PROBES // 2:
            due, _, server = heapq.heappop(self._unknown)
            state = self.servers.get(server)
            if state and state.next_probe == due and server not in self._running:
                yield server

    def on_answer(self, server: K, round_trip: float, now: float) -> None:
        """Note that *server* has answered its probe."""
        if (state := self._end_probe(server)) is None:
            return
        before = round_trip if state.round_trip is None else state.round_trip
        state.round_trip = before + (round_trip - before) / 4
        state.next_probe = now + MIN_PROBE_INTERVAL
        self._clear(server, state)

    def on_failure(self, server: K, reason: str, now: float) -> None:
        """Note that *server* has refused its probe, or has not answered it."""
        if (state := self._end_probe(server)) is None:
            return
        state.failure, state.failures = reason, state.failures + 1
        if state.round_trip is not None and state.unresponsive_since is None:
            state.unresponsive_since = now
            self.unresponsive.add(server)
        self._repeat(server, state, now)

    def on_error(self, server: K, now: float) -> None:
        """Note that the director could not send the probe, which says nothing about *server*."""
        del self._running[server]
        if (state := self.servers.get(server)) is not None:
            self._repeat(server, state, now)

    def _end_probe(self, server: K) -> ProbeState | None:
        """Return the state of *server*; ``None`` if a reload has removed it meanwhile."""
        began, state = self._running.pop(server), self.servers.get(server)
        if state is not None:
            state.began = began
        return state

    def _repeat(self, server: K, state: ProbeState, now: float) -> None:
        if state.round_trip is None:
            step = min(max(state.failures, 1), len(FIRST_PROBE_INTERVALS)) - 1
            self._probe_in_advance(server, now + FIRST_PROBE_INTERVALS[step])
        else:
            state.next_probe = now + RETURN_INTERVAL
            self._urgent[server] = None

    def _probe_in_advance(self, server: K, due: float) -> None:
        self.servers[server].next_probe = due
        heapq.heappush(self._unknown, (due, next(self._numbers), server))

    def _clear(self, server: K, state: ProbeState) -> None:
        state.unresponsive_since, state.failure, state.failures = None, "", 0
        self.unresponsive.discard(server)


def suspects_in(shares: Iterable[Share[K]], unresponsive: Collection[K]) -> frozenset[K]:
    """Return the *unresponsive* servers that get weight 0; none if no other server would serve."""
    serving = {share.key for share in shares if share.live and share.weight}
    suspects = frozenset(serving.intersection(unresponsive))
    return suspects if suspects != serving else frozenset()


def without_suspects(serving: Serving[K], unresponsive: Collection[K]) -> Serving[K]:
    """Return *serving* with weight 0 for its suspects, which keep their connections."""
    if not unresponsive:
        return serving
    suspects = suspects_in(serving.servers, unresponsive)
    shares = (
        Share(share.key, True, 0) if share.key in suspects else share for share in serving.servers
    )
    return Serving(tuple(shares), serving.sorry)
