"""Health of one virtual server: its real servers, their checks, and the quorum.

A real server is up while all its checks are up; a server without checks is always up. A check may
give its server another weight than the configured one. If several do, their differences from the
configured weight are added; the sum is never below 0 or above 2^31 - 1. An agent's 0 always holds.

A server that is up with weight 0 stays live, whatever has set that weight, and keeps its clients.

The quorum follows keepalived (``update_quorum_state``). It is gained when the weight of the live
servers reaches ``quorum + hysteresis``, and lost when that weight is 0 or below ``quorum -
hysteresis``. Without quorum the sorry server, if there is one, serves alone; otherwise the live
servers keep serving.

Backup servers replace the primary servers while these have no quorum, or too many of them are down.
They do not count for the quorum. A server that has served keeps its connections while the other
kind of server serves: it stays live with weight 0. The sorry server serves if no backup server is
up either.

A server that joins others which are up *waits* until its checks have results. It is up meanwhile.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from types import MappingProxyType
from typing import Final, final

import msgspec

from lvskeeper.core.health.agent import SILENCE, AgentState
from lvskeeper.core.health.checker import CheckDown, Checker, CheckUp, IllegalTransitionError
from lvskeeper.core.health.pool_effects import (
    BackupsRest,
    BackupsServe,
    CheckUnknown,
    PoolEffect,
    QuorumGained,
    QuorumLost,
    QuorumMissing,
    QuorumPresent,
    ServerUp,
    WaitEnded,
    WeightChanged,
    server_effect,
)
from lvskeeper.core.health.pool_server import (
    PoolServer,
    Server,
    all_up,
    continued_checkers,
    is_tested,
    unique_checks,
)
from lvskeeper.core.health.schedule import first_delay, spread
from lvskeeper.core.health.spec import ProbeResult, QuorumSpec

MAX_WEIGHT: Final = 2**31 - 1


@final
class Share[K: Hashable](msgspec.Struct, frozen=True):
    """One real server's part of the service; *weight* is 0 unless it is *live*."""

    key: K
    live: bool
    weight: int


@final
class Serving[K: Hashable](msgspec.Struct, frozen=True):
    """Which servers serve: all real servers in configured order, and the sorry server.

    A server that is not live leaves the table, or stays with weight 0 if it has
    ``inhibit_on_failure``. While *sorry* is true, only servers with weight 0 are live: they keep
    their connections.
    """

    servers: tuple[Share[K], ...]
    sorry: bool


def effective_quorum(spec: QuorumSpec, total: int) -> QuorumSpec:
    """Return *spec* limited to what servers of *total* weight can reach, as keepalived does.

    The quorum is at most *total*, and the hysteresis is below the quorum. One fault of keepalived
    is corrected: if all weights are 0, its hysteresis wraps around to 2^32 - 1. Here the quorum
    stays at 1, so that it is simply not gained.
    """
    quorum = max(1, min(spec.quorum, total))
    return QuorumSpec(quorum, min(spec.hysteresis, quorum - 1))


@final
class Pool[K: Hashable]:
    """State of one virtual server. Call :meth:`start` or :meth:`carry` once before any result."""

    def __init__(
        self,
        servers: Iterable[Server[K]],
        quorum: QuorumSpec,
        now: float,
        *,
        threshold: int = 100,
        alpha: bool = False,
        sorry: bool = False,
        priors: Mapping[K, bool] = frozendict(),
        weights: Mapping[K, int] = frozendict(),
        ordered: Mapping[K, int] = frozendict(),
        had_quorum: bool | None = None,
        agents: Mapping[str, AgentState] = frozendict(),
    ) -> None:
        """Create a pool at the time *now*.

        The backup servers serve once *threshold* percent of the primary servers are down. *sorry*
        says whether there is a sorry server. *priors* contains the present state of servers in the
        kernel's table, *weights* the weights that checks had given them. *ordered* contains weights
        set by an operator, which have priority. *had_quorum* is the earlier state of the quorum;
        with ``None``, alpha and weight decide. *agents* has what the agents said last.

        If a server has two checks with the same target, the first one counts. Raises ``ValueError``
        if two servers have the same key.
        """
        self._servers: dict[K, PoolServer] = {}
        self._adopted = dict(weights)
        self._ordered = dict(ordered)
        self._at_once: set[K] = set()
        places: Iterator[tuple[float, float]] | None = None
        for server in servers:
            key = server.key
            if key in self._servers:
                raise ValueError(f"two servers of the pool are called {key}")
            if not server.waits:
                self._at_once.add(key)
            places = places or spread(str(key))
            prior = priors.get(key)
            up, checkers, has_agent = True, [], False
            for spec in unique_checks(server.checks):
                place, phase = next(places)
                own, weight = prior, None
                if spec.agent is not None:
                    said, has_agent = agents.get(spec.agent_name, SILENCE), True
                    own, weight = said.up, said.weight(server.weight)
                serving = (not spec.alpha) if own is None else own
                up = up and serving
                due = now + first_delay(spec, place, serving=serving)
                checkers.append(Checker(spec, due, own, phase, place, weight=weight))
            weight = self._ordered.get(key, self._adopted.get(key, server.weight))
            made = self._servers[key] = PoolServer(
                server.weight, tuple(checkers), up, weight, now, server.backup, bool(prior)
            )
            if has_agent:
                made.weight = self._weigh(key, made)
        self._waiting = self._newcomers(priors.keys())
        self._alpha = alpha
        self._sorry = sorry
        self._threshold = threshold
        self._has_backups = any(server.backup for server in self._servers.values())
        self._backups_serve = False
        primary = [server for server in self._servers.values() if not server.backup]
        total = sum([server.configured for server in primary])
        self._quorum = effective_quorum(quorum, total)
        self._quorum_since = now
        self._started = False
        self._past_quorum = had_quorum is not None
        if had_quorum is not None:
            self._has_quorum = had_quorum
        else:
            self._has_quorum = not alpha and self.live_weight >= self.gain_at

    @property
    def servers(self) -> Mapping[K, PoolServer]:
        """All real servers in configured order. The mapping is read-only."""
        return MappingProxyType(self._servers)

    @property
    def checkers(self) -> Iterator[tuple[K, Checker]]:
        """All checks, each with the key of its server."""
        return (
            (key, checker) for key, server in self._servers.items() for checker in server.checkers
        )

    def has(self, key: K, checker: Checker) -> bool:
        """Return whether the server *key* has this check; a reload may have removed it."""
        server = self._servers.get(key)
        return server is not None and any(other is checker for other in server.checkers)

    @property
    def waiting(self) -> AbstractSet[K]:
        """The new servers whose checks have no result yet."""
        return self._waiting

    @property
    def has_quorum(self) -> bool:
        """Whether the quorum is gained."""
        return self._has_quorum

    @property
    def backups_serve(self) -> bool:
        """Whether the backup servers replace the others."""
        return self._backups_serve

    @property
    def has_standby(self) -> bool:
        """Whether a sorry or backup server would take over if all that serve went down."""
        if self._has_ready_backup() and not self._backups_serve:
            return True
        return self._sorry and self.is_served

    @property
    def is_served(self) -> bool:
        """Whether clients may come: there is a quorum, or the backup servers serve."""
        return self._has_quorum or self._backups_serve

    @property
    def quorum_since(self) -> float:
        """Since when the quorum has been gained, or lost."""
        return self._quorum_since

    @property
    def gain_at(self) -> int:
        """Live weight at which the quorum is gained."""
        return self._quorum.quorum + self._quorum.hysteresis

    @property
    def lose_below(self) -> int:
        """Live weight below which the quorum is lost."""
        return self._quorum.quorum - self._quorum.hysteresis

    @property
    def quorum(self) -> QuorumSpec:
        """The quorum and hysteresis in force."""
        return self._quorum

    @property
    def live_weight(self) -> int:
        """Weight of the servers that are up, also while others serve; without backup servers."""
        return sum(
            [server.weight for server in self._servers.values() if server.up and not server.backup]
        )

    def serving(self) -> Serving[K]:
        """Return which servers serve now."""
        backups = self._backups_serve
        sorry = self._sorry and not self._has_quorum and not backups
        shares = []
        for key, server in self._servers.items():
            live = server.up and (not sorry or not server.weight)
            weight = server.weight if live else 0
            if live and server.backup is not backups:
                live, weight = server.served, 0
            shares.append(Share(key, live, weight))
        return Serving(tuple(shares), sorry)

    def start(self) -> list[PoolEffect[K]]:
        """Start, and return the effects to report at once.

        An adopted state is not reported. With alpha the first gain of the quorum is a normal event;
        without it, an initial quorum is reported as such. A start without quorum is reported,
        unless alpha explains it and no sorry server serves.
        """
        self._begin()
        effects: list[PoolEffect[K]] = [*self._update_quorum(self._quorum_since)]
        if not effects and self._has_quorum and not self._past_quorum:
            effects.append(QuorumPresent(self.live_weight, self.gain_at))
        if not effects and not self._has_quorum and (self._sorry or not self._alpha):
            effects.append(QuorumMissing(self.live_weight, self.gain_at, known=self._past_quorum))
        return effects + self._update_backups()

    def carry(self, old: Pool[K]) -> list[PoolEffect[K]]:
        """Start with the state of *old* after a reload; *old* must not be used any more.

        Checks with the same server and target continue with the new times, with their running
        probes. Other checks of an existing server start from its present state. New servers start
        according to alpha.
        """
        self._begin()
        now = self._quorum_since
        self._adopted = {
            key: weight
            for key, weight in old._adopted.items()
            if key in self._servers
            and any(checker.spec.weighs for checker in self._servers[key].checkers)
        }
        effects: list[PoolEffect[K]] = []
        for key, server in self._servers.items():
            before = old.servers.get(key)
            if before is not None:
                server.checkers = continued_checkers(server.checkers, before, now)
                server.up = all_up(server.checkers)
                server.served = before.served
                server.weight, server.weighted_since = before.weight, before.weighted_since
                if server.up is before.up:
                    server.since = before.since
                elif server.up:
                    effects.append(ServerUp(key))
            self._set_weight(key, server, now)
        self._waiting = self._newcomers(old.servers.keys() - old.waiting)
        self._has_quorum = old.has_quorum
        self._quorum_since = old.quorum_since
        self._backups_serve = old.backups_serve
        return effects + self._update(now)

    def order(self, weights: Mapping[K, int], now: float) -> list[PoolEffect[K]]:
        """Apply the *weights* that an operator has ordered; other servers keep their own."""
        self._ordered = dict(weights)
        for key, server in self._servers.items():
            self._set_weight(key, server, now)
        return self._update(now)

    def on_silence(self, key: K, checker: Checker, now: float) -> list[PoolEffect[K]]:
        """Return the effects if a check of *key* has had no result for too long."""
        return [
            CheckUnknown(key, checker.spec, silence.seconds) for silence in checker.on_silence(now)
        ]

    def on_result(
        self, key: K, checker: Checker, result: ProbeResult, now: float
    ) -> list[PoolEffect[K]]:
        """Process the result of a check of *key* and return the effects, server before quorum.

        Raises ``KeyError`` if *key* is not in the pool.
        """
        if not self._started:
            raise IllegalTransitionError("a result before start or carry")
        server = self._servers[key]
        weight, shift = checker.weight, checker.shift
        turned = checker.on_result(result, now)
        # A check's own answer, even without a weight, replaces the adopted weight.
        known = result.ok or result.agent is not None
        answered = key in self._adopted and known and checker.spec.weighs
        if answered:
            del self._adopted[key]
        effects: list[PoolEffect[K]] = []
        if key in self._waiting and is_tested(server.checkers):
            self._waiting.remove(key)
            effects.append(WaitEnded(key))
        if not (turned or answered) and weight == checker.weight and shift == checker.shift:
            return effects  # the usual case, thousands of times a second
        flipped = False
        before = server.weight
        self._set_weight(key, server, now)
        if changed := server.weight != before:
            effects.append(WeightChanged(key, checker.spec, before, server.weight))
        for effect in turned:
            if isinstance(effect, CheckUp | CheckDown):
                if all_up(server.checkers) is server.up:
                    continue  # another check keeps the server down
                server.up, server.since, flipped = not server.up, now, True
            effects.append(server_effect(key, checker.spec, effect))
        return effects + self._update(now) if flipped or changed else effects

    def _newcomers(self, known: AbstractSet[K]) -> set[K]:
        """Return the servers that wait beside the *known* ones.

        If all are new, none waits: the first to pass its check would get all clients.
        """
        servers = self._servers
        if not any(servers[key].up and servers[key].weight for key in known if key in servers):
            return set()
        new = servers.keys() - known - self._at_once
        return {key for key in new if servers[key].up and not is_tested(servers[key].checkers)}

    def _begin(self) -> None:
        if self._started:
            raise IllegalTransitionError("the pool has begun already")
        self._started = True

    def _set_weight(self, key: K, server: PoolServer, now: float) -> None:
        before, server.weight = server.weight, self._weigh(key, server)
        if server.weight and not before:
            server.weighted_since = now

    def _weigh(self, key: K, server: PoolServer) -> int:
        """Return the weight of a server: the ordered weight, or the result of its checks."""
        if (ordered := self._ordered.get(key)) is not None:
            return ordered
        base = weight = server.configured
        answered = False
        for checker in server.checkers:
            if checker.weight == 0 and checker.spec.agent is not None:
                return 0
            if checker.weight is not None:
                answered = True
                weight += checker.weight - base
            if checker.shift is not None:
                answered = True
                weight += checker.shift
        return max(0, min(weight, MAX_WEIGHT)) if answered else self._adopted.get(key, base)

    def _update(self, now: float) -> list[PoolEffect[K]]:
        """Return the effects of changed servers on the quorum and the backup servers."""
        before = self._backups_serve
        effects = self._update_quorum(now)
        more = self._update_backups()
        if effects and (before or self._backups_serve):
            effects = [msgspec.structs.replace(effect, sorry=False) for effect in effects]
        return [*effects, *more]

    def _update_quorum(self, now: float) -> list[QuorumGained | QuorumLost]:
        weight = self.live_weight
        if not self._has_quorum and weight >= self.gain_at:
            self._has_quorum, self._quorum_since = True, now
            return [QuorumGained(weight, self.gain_at)]
        # The effective quorum makes the lower limit at least 1, so a weight of 0 is below it.
        if self._has_quorum and weight < self.lose_below:
            self._has_quorum, self._quorum_since = False, now
            return [QuorumLost(weight, self.lose_below)]
        return []

    def _has_ready_backup(self) -> bool:
        return any(
            server.backup and server.up and server.weight for server in self._servers.values()
        )

    def _update_backups(self) -> list[BackupsServe | BackupsRest]:
        before = self._backups_serve
        if not (self._has_backups or before):
            return []
        others = [server for server in self._servers.values() if not server.backup]
        down = sum([not server.up for server in others])
        needed = not self._has_quorum or down * 100 >= self._threshold * len(others)
        ready = self._has_ready_backup()
        self._backups_serve = needed and ready
        for server in self._servers.values():
            server.served = server.up and (server.served or server.backup is self._backups_serve)
        if self._backups_serve is before:
            return []
        return [BackupsServe(down, len(others)) if self._backups_serve else BackupsRest(ready)]
