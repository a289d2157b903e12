"""Runs the checks of all virtual servers: starts due probes, and reports the effects of results.

A target is probed once, and each of its checks gets the result. The work per turn of the event loop
is limited: a tick starts only some probes, and a reload works in slices.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import asynccontextmanager
from functools import partial
from itertools import chain, islice
from math import inf
from time import monotonic
from typing import Final, final

from lvskeeper.core.health.agent import AgentState
from lvskeeper.core.health.checker import SILENT_INTERVALS, Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import PoolEffect
from lvskeeper.core.health.schedule import TICKS, Wheel, first_delay, start_span
from lvskeeper.core.health.spec import CheckKind, CheckSpec, ForwardingPath, ProbeResult, TcpOffer
from lvskeeper.core.health.tally import ProbeTally
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.checks.agent_check import probe_agent
from lvskeeper.daemon.director.checks.bfd_check import BfdProber
from lvskeeper.daemon.director.checks.file_budget import WANTED_FILES, room_for_checks
from lvskeeper.daemon.director.checks.incomplete_pages import IncompletePages
from lvskeeper.daemon.director.checks.probe_history import GOOD, ProbeHistory
from lvskeeper.daemon.director.checks.probe_lateness import ProbeLateness
from lvskeeper.daemon.director.checks.probe_targets import (
    STEPS,
    Member,
    Probe,
    ProbeTargets,
    Target,
)
from lvskeeper.daemon.director.checks.script_check import ScriptProber
from lvskeeper.daemon.director.checks.server_certificates import ServerCertificates
from lvskeeper.daemon.director.checks.shortages import Shortages
from lvskeeper.daemon.ipc.bfd import SessionChanged
from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.daemon.runtime.time_slice import TimeSlice, in_step
from lvskeeper.daemon.runtime.unusable_tls_files import UnusableTlsFiles
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.probes.runner import ProbeRunner
from lvskeeper.units import Address
lazy from lvskeeper.daemon.director.checks.file_check import FileProber

MAX_STARTS: Final = 64
"""Most probes that may wait for the event loop to start them; further probes stay due."""
PIECE: Final = 16
"""Probes that start between two readings of the clock."""
TURN_TIMEOUT: Final = 0.004
"""Seconds after which one iteration of the event loop starts no more probes."""
SILENCE_SCAN_INTERVAL: Final = 0.5
"""Seconds between two searches for checks without results."""
MAX_CHECKS_PER_SCAN: Final = 1000
"""Most checks that one search examines; the next search continues with the rest."""

type OnOffer = Callable[[str, DestKey, TcpOffer], None]
type OnEffects = Callable[[str, list[PoolEffect[DestKey]]], None]


@final
class HealthLoop:
    """Schedules and runs the probes of the IPVS process; the pools evaluate the results."""

    def __init__(
        self,
        on_effects: OnEffects,
        on_offer: OnOffer,
        emit: Emit,
        agents: dict[str, AgentState] | None = None,
    ) -> None:
        """*agents* stores the last answer of each agent."""
        self._on_effects = on_effects
        self._on_offer = on_offer
        self._targets: Final = ProbeTargets()
        self._complete = True
        """Whether the targets have all checks of the pools; False during a reload."""
        self._wheel: Wheel[Target] = Wheel()
        self._scripts = ScriptProber()
        self._emit = emit
        self._files: FileProber | None = None
        self._sessions = BfdProber()
        self.certificates: Final = ServerCertificates(emit)
        self._incomplete = IncompletePages(emit)
        self._tls_files: Final = UnusableTlsFiles(emit)
        self.shortages: Final = Shortages(lambda: self._runner.first_packets)
        self._runner: ProbeRunner[Probe] = ProbeRunner(
            self._on_result,
            limit=room_for_checks(allow_open_files(WANTED_FILES)),
            others={
                CheckKind.MISC: partial(self.shortages.run_script, self._scripts.probe),
                CheckKind.FILE: self._probe_file,
                CheckKind.BFD: self._sessions.probe,
                CheckKind.AGENT: partial(probe_agent, {} if agents is None else agents),
            },
            on_unusable=self._tls_files.update,
        )
        self._paused: frozenset[str] = frozenset()
        """Virtual servers whose checks are paused."""
        self._again: set[Target] = set()
        """Targets that were wanted at once while their probe was running."""
        self._held: list[tuple[Probe, ProbeResult]] | None = None
        """Results that wait for the end of :meth:`hold`; ``None`` if they need not wait."""
        self.history: Final = ProbeHistory()
        self.tally = ProbeTally()
        """Counters of all probes, by kind."""
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf
        self._last_tick = 0.0
        self._postponed = False
        self.lateness: Final = ProbeLateness(emit)
        self._unscanned: Iterator[Member] = iter(())
        self._scan_timer = self._loop.call_later(SILENCE_SCAN_INTERVAL, self._scan_for_silence)

    def problems(self) -> Iterator[Problem]:
        """Yield what the checks have found besides their results."""
        yield from self._tls_files.problems()
        yield from self.certificates.problems()

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        """Queue probe results during the block, while new pools take over from the old ones."""
        self._held = []
        try:
            yield
        finally:
            held, self._held = self._held, None
            time_slice = TimeSlice()
            for probe, result in held:
                self._on_result(probe, result)
                await time_slice.yield_if_used()

    @asynccontextmanager
    async def postpone(self) -> AsyncIterator[None]:
        """Start no probe during the block; afterwards spread the first probes over time."""
        self._postponed = True
        try:
            yield
        finally:
            self._postponed = False
            targets = list(self._targets.by_spec.values())
            await _spread([member.checker for target in targets for member in target.members])
            time_slice = TimeSlice()
            for number, target in enumerate(targets):
                self._schedule(target)
                if number % STEPS == 0:
                    await time_slice.yield_if_used()
            self._arm()

    async def replace(
        self, pools: Mapping[str, Pool[DestKey]], at_once: Callable[[], None] = lambda: None
    ) -> None:
        """Continue with *pools*; probes of checks that no longer exist are cancelled.

        Results reach *pools* at once. Then *at_once* is called, which may :meth:`pause` checks. The
        remaining work is done in slices.
        """
        before, self._targets.pools = self._targets.pools, pools
        self._runner.forget_files()
        self._targets.age += 1
        at_once()
        # A reload usually changes few pools, so skip the others. After a cancelled reload the
        # targets may be incomplete, so skip none.
        same = {name for name, pool in pools.items() if self._complete and before.get(name) is pool}
        self._complete = False
        changed = await self._targets.remove_checks(same)
        fresh, files = await self._targets.add_checks(before, same, changed)
        self._follow_files(files)
        if not self._postponed:
            await _spread(fresh)
        time_slice = TimeSlice()
        for number, target in enumerate(changed):
            if not target.members:
                del self._targets.by_spec[target.spec]
                self._wheel.remove(target)
                self._again.discard(target)
            elif not self._postponed:
                self._schedule(target)
            if number % STEPS == 0:
                await time_slice.yield_if_used()
        self._complete = True
        self._abandon_probes()
        self.certificates.follow(pools)
        self._incomplete.follow(pools)
        self._arm()

    def _abandon_probes(self) -> None:
        """Cancel the probes that no check waits for."""
        for probe in self._runner.started():
            if not any(
                (member.age == self._targets.age or self._targets.renew(member))
                and member.checker.in_flight
                for member in probe.members
            ):
                probe.target.probe = None
                self._runner.cancel(probe)

    def read_tcp_options(self, *, wanted: bool) -> None:
        """Choose whether probes report the TCP options of real servers; by default they do."""
        self._runner.read_tcp_options(wanted=wanted)

    def use_marks(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Use *marks* for checks that reach real servers at the virtual address."""
        self._runner.use_marks(marks)

    def pause(self, names: frozenset[str]) -> None:
        """Pause the checks of the virtual servers *names*, and resume the others.

        The state of their servers stays. Running probes continue.
        """
        ended, begun = self._paused - names, names - self._paused
        self._paused = names
        now = monotonic()
        for name in begun & self._targets.pools.keys():
            for _, checker in self._targets.pools[name].checkers:
                if (target := self._targets.by_spec.get(checker.spec.request)) is not None:
                    self._schedule(target)
        resumed = [self._targets.pools[name] for name in ended & self._targets.pools.keys()]
        count = sum(1 for pool in resumed for _ in pool.checkers)
        for pool in resumed:
            for key, checker in pool.checkers:
                # Probe soon, because the results are old, but not all at the same time.
                spec, offset = checker.spec, checker.offset
                first = first_delay(spec, offset, serving=pool.servers[key].up)
                spread = offset * start_span(count, spec.delay_loop)
                checker.on_resume(now, now + max(first, spread))
                if (target := self._targets.by_spec.get(spec.request)) is not None:
                    self._schedule(target)
        self._arm()

    async def close(self) -> None:
        """Stop probing."""
        if self._timer is not None:
            self._timer.cancel()
        self._scan_timer.cancel()
        if self._files is not None:
            self._files.close()  # first, because file changes start probes
        await self._runner.close()
        await self._scripts.close()

    def _schedule(self, target: Target) -> float:
        """Schedule *target* for the time when the first of its checks is due; return that time."""
        due = inf
        for member in target.members:
            if (
                (member.age == self._targets.age or self._targets.renew(member))
                and member.checker.due < due
                and member.name not in self._paused
            ):
                due = member.checker.due
        if due != inf:
            self._wheel.add(target, due)
        else:
            self._wheel.remove(target)
        return due

    def _arm(self) -> None:
        due = self._wheel.next_due()
        if due > self._last_tick:
            due = max(due, self._last_tick + 1 / TICKS)
        # If probes are overdue, do not wait for the next tick: that would waste time, and other
        # tasks get to run in between anyway.
        if due >= self._timer_at or self._postponed:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = due
        self._timer = self._loop.call_at(due, self._on_timer)

    def _on_timer(self) -> None:
        now = monotonic()
        max_starts = MAX_STARTS - self._runner.backlog
        # A loop timer may fire a clock tick early: its probes count as due in any case.
        due = max(now, self._timer_at)
        while max_starts > 0 and (targets := self._wheel.pop_due(due, min(max_starts, PIECE))):
            for target in targets:
                self._start(target, now)
            max_starts -= len(targets)
            if monotonic() - now > TURN_TIMEOUT:
                break
        self._timer, self._timer_at = None, inf
        self._last_tick = now
        self._arm()

    def _start(self, target: Target, now: float) -> None:
        started = []
        for member in target.members:
            if member.age != self._targets.age and not self._targets.renew(member):
                continue
            checker = member.checker
            if not checker.in_flight and member.name not in self._paused:
                checker.on_start(now)
                started.append(member)
        if target.probe is not None:
            target.probe.members += started  # checks that become due meanwhile get its result, too
        elif started:
            # Use the target's age, because a reload in progress may still move its checks to
            # another target.
            probe = target.probe = Probe(target, started, target.age)
            self._runner.start(probe, target.spec)

    def _on_result(self, probe: Probe, result: ProbeResult) -> None:
        if self._held is not None:
            self._held.append((probe, result))
            return
        now = monotonic()
        target = probe.target
        target.probe = None
        if result.phase not in GOOD:
            result = self.shortages.classify(target.spec, result, now)
        self.tally.note(target.spec.kind, result)
        self.history.note(target.spec, result, now)
        reported = self._distribute(probe, result, now)
        if probe.age == self._targets.age or self._targets.by_spec.get(target.spec) is target:
            due = self._schedule(target)
            if target in self._again:
                self._again.discard(target)
                if _may_repeat(target):
                    self._wheel.add(target, now)
                    due = now
            if due < self._timer_at:
                self._arm()
        for name, effects in reported:
            self._on_effects(name, effects)

    def _distribute(
        self, probe: Probe, result: ProbeResult, now: float
    ) -> list[tuple[str, list[PoolEffect[DestKey]]]]:
        """Give *result* to all checks of *probe*; return the effects by virtual server."""
        reported = []
        for member in probe.members:
            if member.age != self._targets.age and not self._targets.renew(member):
                continue
            checker = member.checker
            if not checker.in_flight:
                continue
            if not checker.confirm(result, now) and (
                effects := member.pool.on_result(member.key, member.checker, result, now)
            ):
                reported.append((member.name, effects))
            if result.offer is not None or result.expires is not None or result.remark:
                self._pass_on_extras(member, result)
            if probe.age != self._targets.age:
                moved = self._targets.by_spec.get(member.checker.spec.request)
                if moved is not None and moved is not probe.target:
                    self._schedule(moved)  # a reload has changed the check's timing
                    self._arm()
        return reported

    def _pass_on_extras(self, member: Member, result: ProbeResult) -> None:
        """Pass on the results of a probe that do not concern the server's health."""
        key = member.key
        # A check may connect to another host than the real server.
        if result.offer is not None and member.checker.spec.address == key.address:
            self._on_offer(member.name, key, result.offer)
        if result.expires is not None:
            self.certificates.note(
                member.name, key, member.checker, result.expires, result.distrust
            )
        if result.remark:
            self._incomplete.note(member.name, key, member.checker, result.remark)

    def _follow_files(self, specs: list[CheckSpec]) -> None:
        """Watch the files of *specs*, and no others."""
        if specs and self._files is None:
            self._files = FileProber(self._on_file, self._emit)
        if self._files is not None:
            self._files.follow(specs)

    async def _probe_file(self, spec: CheckSpec) -> ProbeResult:
        assert self._files is not None
        return await self._files.probe(spec)

    def _on_file(self, path: str) -> None:
        """Make the targets of a file due, because its number has changed."""
        self._make_due(lambda spec: spec.file is not None and spec.file.path == path)

    def on_session(self, change: SessionChanged) -> None:
        """Make the targets of a BFD session due, because its status has changed."""
        if self._sessions.note(change):
            self._make_due(lambda spec: spec.session == change.name)

    def reconnect(self, addresses: Iterable[Address]) -> None:
        """Let the next probes of *addresses* open new connections, even with a kept one."""
        self._runner.reconnect(addresses)

    def start_early(self, requests: Iterable[CheckSpec]) -> None:
        """Probe *requests* once beside their schedule, if all their checks allow that."""
        now = monotonic()
        for request in requests:
            target = self._targets.by_spec.get(request)
            if target is None or target not in self._wheel:
                continue
            if all(member.checker.may_start_early for member in target.members):
                for member in target.members:
                    member.checker.start_early(now)
                self._wheel.add(target, now)
        self._arm()

    def check_now(self, addresses: AbstractSet[Address]) -> None:
        """Make the checks that probe one of *addresses* due, on new connections."""
        self._runner.reconnect(addresses)
        self._make_due(lambda spec: spec.address in addresses)

    def _make_due(self, concerns: Callable[[CheckSpec], bool]) -> None:
        now = monotonic()
        for target in self._targets.by_spec.values():
            if not concerns(target.spec):
                continue
            if target not in self._wheel:
                self._again.add(target)  # it is running, and may have read the old state
            elif _may_repeat(target):
                self._wheel.add(target, now)
        self._arm()

    def _scan_for_silence(self) -> None:
        """Report checks that have had no result for long; a limited number per call."""
        now = monotonic()
        self.lateness.note(0.0 if self._postponed else now - self._wheel.next_due(), now)
        batch = list(islice(self._unscanned, MAX_CHECKS_PER_SCAN))
        if not batch:
            targets = list(self._targets.by_spec.values())
            self._unscanned = chain.from_iterable(target.members for target in targets)
        for member in batch:
            if member.age != self._targets.age and not self._targets.renew(member):
                continue
            if now - member.checker.updated <= SILENT_INTERVALS * member.checker.spec.delay_loop:
                continue  # nearly every check has had a result lately
            if self._postponed or member.name in self._paused:
                continue
            if effects := member.pool.on_silence(member.key, member.checker, now):
                self._on_effects(member.name, effects)
        self._scan_timer = self._loop.call_later(
            in_step(SILENCE_SCAN_INTERVAL, now), self._scan_for_silence
        )


def _may_repeat(target: Target) -> bool:
    """Return whether a probe now would use up no retry; a change of a file always counts."""
    return target.spec.file is not None or not any(
        member.checker.failed for member in target.members
    )


async def _spread(fresh: Sequence[Checker]) -> None:
    """Spread the first probes of checks that start together."""
    now = monotonic()
    time_slice = TimeSlice()
    for number, checker in enumerate(fresh):
        if checker.fresh:  # otherwise it was due in the meantime
            loop = checker.spec.delay_loop
            span = start_span(len(fresh), loop)
            checker.defer(now + checker.offset * span, whole=span == loop)
        if number % STEPS == 0:
            await time_slice.yield_if_used()
