"""Decides when to probe a real server because its clients fail, and when to try it again.

A refused client or an unanswered SYN only starts a probe: the server may limit that one client,
packets get lost, and with DR and TUN a slow or forged client looks the same. A server that fails
the probe is *unresponsive*, and :mod:`.weights` decides whether that makes it a suspect. Whether it
is up or down is left to its checks, whose retries keep their pauses.

It stays unresponsive until it answers a probe, a check or a client. If its :class:`Budget` has no
probe left, clients stand in: it gets a *trial*, in which it takes them again, and a client that
fails makes it unresponsive. Clients can also begin a failure then, but not after a false alarm.

A server that has never answered the director cannot be unresponsive, because a firewall may admit
only its clients. With ``redispatch``, a check or a probe in advance measures the path.
"""

import heapq
from collections.abc import Callable, Collection, Iterable, Iterator
from errno import ECONNREFUSED
from itertools import count
from math import inf
from typing import Final, Protocol, final

from msgspec import Struct

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.budget import MAX_PAUSE, WINDOW, Budget, Scope, is_frequent
from lvskeeper.core.redispatch.probe_state import MIN_ANSWER_TIMEOUT, Probe, ProbeState, Target
from lvskeeper.core.redispatch.rules import PENDING_TIMEOUT
from lvskeeper.core.redispatch.weights import ProbeFailure
from lvskeeper.units import Address

ACK_TIMEOUT: Final = 0.25
"""Seconds. The least wait with DR and TUN, where it includes the round trip of the client."""
LAST_PROBE_DELAY: Final = 0.35
"""Seconds. The least wait before the last probe of a budget; it still ends before the next SYN."""
NO_PROBE_DELAY: Final = 0.6
"""Seconds. The least wait after which clients stand in for a probe."""
NO_PROBE_SILENCE: Final = 2.5
"""Seconds. The same if the server is silent, and has failed no probe: it may be merely full."""
TRIAL_TIMEOUT: Final = 2.5
"""Seconds of a trial after which a client that fails begins a new failure, with short pauses."""
FIRST_PROBE_INTERVALS: Final = (1.0, 5.0, 20.0, 60.0)
"""Seconds between the probes of a server that has never answered; the last one repeats."""
MIN_LASTING_DELAY: Final = 1.0
"""Seconds that a refusal must last before persistent clients lose their server."""
NEIGHBOUR_INTERVAL: Final = 0.1
"""Seconds between two searches for the neighbours of servers that have failed."""
MAX_PROBES: Final = 64
"""Probes at a time. Those in advance get half of them."""

_REFUSES: Final = "it refuses clients"
_TICK: Final = 0.02
"""Seconds by which two times of the kernel may be wrong."""


class Servers(Protocol):
    """The real servers that the targets stand for."""

    def is_up(self, target: Target) -> bool:
        """Return whether one of them is up."""

    def checkers(self, target: Target) -> Iterable[Checker]:
        """Return their checks that open a connection to their address."""

    def scope(self, port: DestKey) -> Scope:
        """Return the scope of the budget that *port* draws on."""

    def neighbours(self, targets: Collection[Target]) -> Iterable[Target]:
        """Return the other targets in the virtual servers of *targets*."""


@final
class Failure(Struct, gc=False):
    """A target from its first failed probe until it answers again."""

    suspicion: ProbeFailure
    checkers: tuple[Checker, ...]
    """The checks that connect to its port."""
    tried: float
    """When it last failed, or was last tried."""
    next_try: float
    checked_early: bool = False


@final
class Suspects:
    """The probes of all servers. Its work grows only with those that fail."""

    def __init__(self, servers: Servers) -> None:
        self.states: dict[Target, ProbeState] = {}
        self.failing: dict[Target, Failure] = {}
        """The unresponsive targets, and those that have since gone down or got a trial."""
        self.unresponsive: dict[Target, ProbeFailure] = {}
        self.changes = 0
        """How often :attr:`unresponsive` has changed. These four are for reading only."""
        self._servers = servers
        self._budgets: dict[DestKey, Budget] = {}
        self._running: dict[Target, float] = {}
        """When each running probe began."""
        self._first: dict[Target, None] = {}
        self._again: dict[Target, None] = {}
        """The targets that wait for a probe: because of a client, and because they are failing."""
        self._unknown: list[tuple[float, int, Target]] = []
        """A heap of the targets that have never answered, by the time of their next probe."""
        self._numbers = count()
        self._in_advance: Collection[Target] = ()
        self._just_failed: set[Target] = set()
        """Targets that have just failed, so that their neighbours are needed."""
        self._searched = -inf
        self._checks: dict[CheckSpec, None] = {}
        self._reconnects: set[Address] = set()

    @property
    def has_work(self) -> bool:
        """Whether a probe or a review will be due."""
        return bool(self.failing or self._unknown or self._first)

    def follow(
        self, in_advance: Collection[Target], exists: Callable[[Target], bool], now: float
    ) -> list[Target]:
        """Continue after a reload, and return the targets whose probes must be cancelled.

        What is known of the targets that still exist stays.
        """
        before, self._in_advance = self._in_advance, in_advance
        self.states = {target: state for target, state in self.states.items() if exists(target)}
        for target in in_advance:
            state = self.states.setdefault(target, ProbeState())
            if target not in before and state.round_trip is None:
                self._probe_in_advance(target, now)
        for target, failure in list(self.failing.items()):
            if target in self.states:
                failure.checkers = self._checkers_of_port(target)
            else:
                self._end_failure(target)
        self._first = {target: None for target in self._first if target in self.states}
        self._just_failed.intersection_update(self.states)
        addresses = {target.server.address for target in self.states}
        self._budgets = {
            key: kept
            for key, kept in self._budgets.items()
            if key.address in addresses or kept.is_in_use(now)
        }
        self.changes += 1
        gone = [target for target in self._running if target not in self.states]
        for target in gone:
            del self._running[target]
        return gone

    def on_up(self, target: Target, now: float) -> None:
        """Note that checks have brought a server of *target* up."""
        if target in self._in_advance and (state := self.states[target]).round_trip is None:
            state.failures = 0
            self._probe_in_advance(target, now)

    def on_failed_check(self, target: Target) -> None:
        """Note that a check of a server of *target* has failed."""
        self._just_failed.add(target)

    def on_refusal(self, target: Target, now: float, *, elsewhere: bool = False) -> bool:
        """Note that *target* has refused a client; return whether that asks for a probe.

        *elsewhere* means at another port, which may always have been closed.
        """
        state = self.states.setdefault(target, ProbeState())
        if self._budget(target).admits_reconnect(now):
            self._reconnects.add(target.server.address)
        suspicion = ProbeFailure(now, _REFUSES, refuses=True)
        if elsewhere:
            return target not in self.failing and self._on_client(target, suspicion, is_sure=False)
        state.refused = now
        if target in self.unresponsive:  # persistent clients still reach it
            self._suspect(target, self.failing[target], now)
        return self._on_client(target, suspicion, is_sure=state.has_failed_lately(now))

    def _on_client(self, target: Target, suspicion: ProbeFailure, *, is_sure: bool) -> bool:
        """Note that a client has failed; *is_sure* says whether that can stand in for a probe."""
        now = suspicion.since
        if target in self.unresponsive or target in self._running or target in self._first:
            return False
        if not self._servers.is_up(target):
            return False
        if (failure := self.failing.get(target)) is not None:
            if now - self.states[target].began > TRIAL_TIMEOUT:
                failure.suspicion = failure.suspicion._replace(since=now)
            self._suspect(target, failure, now)  # its trial has failed
            return False
        if not self._has_answered(target):
            return False
        budget = self._budget(target)
        if budget.left_for_clients(now) > 0:
            self._first[target] = None
            return True
        if is_sure and not budget.had_false_alarm(now):
            self._suspect(target, self._begin_failure(target, suspicion), now)
        return False

    def _has_answered(self, target: Target) -> bool:
        return self.states[target].round_trip is not None or any(
            checker.answers for checker in self._checkers_of_port(target)
        )

    def is_unexplained(self, target: Target, sent: float) -> bool:
        """Return whether *target* has given no sign since a SYN left for it at the time *sent*."""
        state = self._measured(target)
        return sent > max(state.began, state.served - (state.round_trip or 0.0) - _TICK)

    def _measured(self, target: Target) -> ProbeState:
        """Return the state of *target*; without a probe in advance, its checks show the path."""
        state = self.states.get(target) or self.states.setdefault(target, ProbeState())
        if state.round_trip is None and target not in self._in_advance:
            checkers = [checker for checker in self._checkers_of_port(target) if checker.answers]
            if checkers:
                state.round_trip = min(_round_trips(checkers), default=0.0)
        return state

    def on_served(self, target: Target, at: float) -> None:
        """Note that *target* has answered a client at the time *at*."""
        self.states[target].served = at
        if (failure := self.failing.get(target)) and at > failure.tried + _TICK:
            self._recover(target, at)

    def on_waiting(
        self, target: Target, client: bytes, sent: float, now: float, *, direct: bool
    ) -> None:
        """Note that a SYN which left at *sent* has no answer; *direct* means DR or TUN."""
        if not self.is_unexplained(target, sent):
            return
        if not self._is_overdue(target, sent, now, direct=direct):
            return
        state = self.states[target]
        first, since = state.waiting
        if now - since > PENDING_TIMEOUT or not self.is_unexplained(target, since):
            first, since = state.waiting = client, sent
        refuses = state.refused > since - _TICK
        # One client is not enough: the server may limit it, and have no others in that moment.
        is_sure = client != first and (refuses or now - since >= NO_PROBE_SILENCE)
        suspicion = ProbeFailure(now, _REFUSES if refuses else "it answers no client", refuses)
        self._on_client(target, suspicion, is_sure=is_sure or state.has_failed_lately(now))

    def _is_overdue(self, target: Target, sent: float, now: float, *, direct: bool) -> bool:
        waited = now - sent
        if waited < max(self.states[target].answer_timeout, ACK_TIMEOUT if direct else 0.0):
            return False
        if waited >= NO_PROBE_DELAY or target in self.failing:
            return True
        left = self._budget(target).left_for_clients(now)
        return left > 1 or (left == 1 and waited >= LAST_PROBE_DELAY)

    def is_decided(self, target: Target, sent: float, now: float) -> bool:
        """Return whether no probe will follow from a SYN that left at *sent*."""
        state = self._measured(target)
        if state.round_trip is None or sent < state.began:
            return now - sent >= MIN_ANSWER_TIMEOUT
        probing = target in self._running or target in self._first
        return not probing and self._is_overdue(target, sent, now, direct=False)

    def on_no_server_left(self, target: Target, now: float) -> None:
        """Begin the checks of *target* now, because a sorry or backup server waits for them.

        With rare checks, the server might not return as quickly.
        """
        failure = self.failing.get(target)
        if failure and not failure.checked_early and not self._budget(target).scope.is_strict:
            failure.checked_early = True
            frequent = (found for found in failure.checkers if is_frequent(found.spec.delay_loop))
            self._check(target, [checker for checker in frequent if checker.up], now)

    def review(self, now: float) -> None:
        """End the failures that checks have disproved, and try the other failing targets again."""
        if self._just_failed and now - self._searched >= NEIGHBOUR_INTERVAL:
            self._searched = now
            self._call_neighbours(now)
        for target, failure in list(self.failing.items()):
            if _has_passed(failure):
                self.states[target].served = now  # so that a running probe does not count
                self._recover(target, now)
            elif failure.next_try <= now and target not in self._running:
                self._try_again(target, failure, now)

    def _call_neighbours(self, now: float) -> None:
        """Try the servers that are out, because others have just failed."""
        failed, self._just_failed = self._just_failed, set()
        for target in failed & self.unresponsive.keys():
            if not self._servers.is_up(target):
                self._withdraw(target)
        for target in self._servers.neighbours(failed):
            if (failure := self.failing.get(target)) is not None:
                soonest = failure.tried + self._budget(target).pause(0.0)
                failure.next_try = min(failure.next_try, soonest)
            elif not self._servers.is_up(target):
                self._check(target, self._refused_checkers(target), now)

    def take_checks(self) -> list[CheckSpec]:
        """Return the checks to run at once, beside their schedule."""
        checks, self._checks = self._checks, {}
        return list(checks)

    def take_reconnects(self) -> set[Address]:
        """Return the servers whose next checks must not use a kept connection."""
        addresses, self._reconnects = self._reconnects, set()
        return addresses

    def take_probes(self, now: float) -> list[Probe]:
        """Return the probes to start."""
        probes = []
        for target in self._due(now):
            state = self.states[target]
            if not self._servers.is_up(target):
                continue
            if (budget := self._budget(target)).spend(1, now):
                self._running[target] = now
                decides, single = target not in self.unresponsive, budget.scope.counts_syns
                probes.append(state.probe(target, decides=decides, single=single))
            elif target in self.unresponsive:
                self._begin_trial(target, now)
            else:
                self._repeat_in_advance(target, state, now)
        return probes

    def _learns_from_check(self, target: Target, state: ProbeState, now: float) -> bool:
        """Let a check stand in for the probe in advance, to save a strict budget for failures."""
        scope = self._budget(target).scope
        # Without any probe, it does not matter whether the port would admit one.
        checkers = (
            self._checkers_of_port(target) if scope.size else [*self._servers.checkers(target)]
        )
        if not (scope.is_strict and checkers):
            return False
        passed = _round_trips(checkers)
        state.round_trip, state.next_probe = min(passed, default=state.round_trip), inf
        if state.round_trip is None:
            self._repeat_in_advance(target, state, now)
        elif state.is_far:  # the first check has waited for ARP, too
            self._probe_in_advance(target, now + WINDOW)
        return True

    def _due(self, now: float) -> Iterator[Target]:
        # Clients wait for the first probe of a server, and not for the later ones.
        for queue in (self._first, self._again):
            while queue and len(self._running) < MAX_PROBES:
                del queue[target := next(iter(queue))]
                if target not in self._running:
                    yield target
        while self._unknown and self._unknown[0][0] <= now and len(self._running) < MAX_PROBES // 2:
            due, _, target = heapq.heappop(self._unknown)
            if target not in self._in_advance or target in self._running:
                continue
            state = self.states[target]
            if state.next_probe == due and not self._learns_from_check(target, state, now):
                yield target

    def on_result(self, target: Target, result: ProbeResult, now: float) -> None:
        """Process the result of the probe of *target*."""
        began, state = self._running.pop(target), self.states[target]
        if result.phase is Phase.INTERNAL:  # it says nothing about the server
            self._repeat_in_advance(target, state, now)
            return
        state.began = began
        if result.ok:
            self._on_answer(target, state, result.elapsed, now)
        elif state.served <= began:
            self._on_failure(target, state, result, now)
        else:
            # It is full, or limits the director. Either way, more probes would do harm.
            self._budget(target).on_false_alarm(now)
            self._repeat_in_advance(target, state, now)

    def _on_answer(self, target: Target, state: ProbeState, round_trip: float, now: float) -> None:
        before, is_advance = state.round_trip, state.next_probe <= state.began
        if target in self.failing:
            self._recover(target, now)
            self._check(target, self._refused_checkers(target), now)
        elif not (is_advance and target in self._in_advance):
            self._budget(target).on_false_alarm(now)
        state.next_probe = inf
        if before is None or is_advance:
            state.round_trip = round_trip
            if before is None and state.is_far and target in self._in_advance:
                self._probe_in_advance(target, now)  # the first has waited for ARP, too
        else:
            # A timeout that is too short makes a suspect, so it rises at once, and falls slowly.
            state.round_trip = max(round_trip, before + (round_trip - before) / 4)
        state.failure, state.failures, state.timeouts = "", 0, 0

    def _on_failure(
        self, target: Target, state: ProbeState, result: ProbeResult, now: float
    ) -> None:
        silent = result.phase is Phase.TIMEOUT
        state.failure = "no answer to a probe" if silent else result.detail
        state.failures += 1
        state.timeouts = state.timeouts + 1 if silent else 0
        refuses = result.errno == ECONNREFUSED
        if (failure := self.failing.get(target)) is None:
            if not self._has_answered(target):
                self._repeat_in_advance(target, state, now)
                return
            failure = self._begin_failure(target, ProbeFailure(now, state.failure))
        state.failed = now
        failure.suspicion = failure.suspicion._replace(reason=state.failure, refuses=refuses)
        if self._servers.is_up(target):
            self._suspect(target, failure, now)

    def _begin_failure(self, target: Target, suspicion: ProbeFailure) -> Failure:
        self._just_failed.add(target)
        self._reconnects.add(target.server.address)  # or a check would pass, and end the failure
        checkers = self._checkers_of_port(target)
        self.failing[target] = Failure(suspicion, checkers, suspicion.since, suspicion.since)
        return self.failing[target]

    def _suspect(self, target: Target, failure: Failure, now: float) -> None:
        """Make *target* unresponsive, because it has failed a probe or a client just now."""
        lasted = now - failure.suspicion.since
        if target not in self.unresponsive:
            failure.tried, failure.next_try = now, now + self._budget(target).pause(lasted)
        specs = (checker.spec for checker in failure.checkers)
        retries = min((spec.retry * spec.delay_before_retry for spec in specs), default=inf)
        is_lasting = failure.suspicion.refuses and lasted >= max(retries, MIN_LASTING_DELAY)
        failure.suspicion = failure.suspicion._replace(is_lasting=is_lasting)
        if self.unresponsive.get(target) != failure.suspicion:
            self.unresponsive[target] = failure.suspicion
            self.changes += 1

    def _try_again(self, target: Target, failure: Failure, now: float) -> None:
        pause = self._budget(target).pause(now - failure.suspicion.since)
        failure.tried, failure.next_try = now, now + pause
        if self._servers.is_up(target):
            if failure.checkers or pause < MAX_PAUSE:
                self._again[target] = None
            elif target in self.unresponsive:
                # No check shows that the port still admits the director, so only clients can.
                self._begin_trial(target, now)
            else:
                self._end_failure(target)
            return
        self._withdraw(target)
        down = self._refused_checkers(target)
        if failure.checked_early:  # it must return early, too, even if it first sends errors
            down = [checker for checker in failure.checkers if _gets_answers_while_down(checker)]
        if sooner := [checker for checker in down if pause < checker.spec.delay_loop]:
            self._check(target, sooner, now)
        else:
            self._end_failure(target)  # it is left to its schedule

    def _begin_trial(self, target: Target, now: float) -> None:
        self.states[target].began = now
        self._withdraw(target)

    def _withdraw(self, target: Target) -> None:
        if self.unresponsive.pop(target, None) is not None:
            self.changes += 1

    def _recover(self, target: Target, now: float) -> None:
        if not self.failing[target].suspicion.refuses:
            # It may have been merely full. Then each suspicion takes capacity that is needed.
            self._budget(target).on_false_alarm(now)
        self._end_failure(target)

    def _end_failure(self, target: Target) -> None:
        del self.failing[target]
        self._again.pop(target, None)
        self._withdraw(target)

    def _check(self, target: Target, checkers: Iterable[Checker], now: float) -> None:
        """Run *checkers* at once, as far as the budgets of their ports allow."""
        for spec in dict.fromkeys(
            checker.spec.request for checker in checkers if checker.may_start_early
        ):
            budget = self._budget(target._replace(server=DestKey(spec.address, spec.port)))
            if spec not in self._checks and budget.spend(len(spec.urls) or 1, now):
                self._checks[spec] = None

    def _checkers_of_port(self, target: Target) -> tuple[Checker, ...]:
        return tuple(
            checker
            for checker in self._servers.checkers(target)
            if (checker.spec.port, checker.spec.way) == (target.server.port, target.way)
        )

    def _refused_checkers(self, target: Target) -> list[Checker]:
        """Return the checks that are down because of a refusal; other servers may be full."""
        return [
            checker
            for checker in self._servers.checkers(target)
            if not checker.up and checker.last is not None and checker.last.errno == ECONNREFUSED
        ]

    def _budget(self, target: Target) -> Budget:
        return self.budget_of(target.server)

    def budget_of(self, port: DestKey) -> Budget:
        """Return the budget that *port* draws on."""
        scope = self._servers.scope(port)
        key = DestKey(port.address, scope.port)
        budget = self._budgets[key] = self._budgets.get(key) or Budget(scope)
        budget.scope = scope
        return budget

    def _repeat_in_advance(self, target: Target, state: ProbeState, now: float) -> None:
        if state.round_trip is None and target in self._in_advance:
            step = min(max(state.failures, 1), len(FIRST_PROBE_INTERVALS)) - 1
            self._probe_in_advance(target, now + FIRST_PROBE_INTERVALS[step])

    def _probe_in_advance(self, target: Target, due: float) -> None:
        self.states[target].next_probe = due
        heapq.heappush(self._unknown, (due, next(self._numbers), target))


def _round_trips(checkers: Iterable[Checker]) -> list[float]:
    results = (checker.last for checker in checkers)
    return [last.round_trip or last.elapsed for last in results if last and last.ok]


def _gets_answers_while_down(checker: Checker) -> bool:
    return not checker.up and checker.last is not None and checker.last.phase is not Phase.TIMEOUT


def _has_passed(failure: Failure) -> bool:
    """Return whether a check of the port has begun after the first failed probe, and passed."""
    for checker in failure.checkers:
        last = checker.last
        if last and last.ok and checker.last_at - last.elapsed >= failure.suspicion.since:
            return True
    return False
