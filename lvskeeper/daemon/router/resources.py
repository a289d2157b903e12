"""Runs the commands of each ``vrrp_resource``; :mod:`lvskeeper.core.resources.chain` decides."""

import asyncio
import contextlib
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.election.fitness import Health
from lvskeeper.core.election.inquiry import QUESTION_INTERVAL
from lvskeeper.core.resources.chain import Chain, Mark, Peer, Role, Step
from lvskeeper.core.resources.resource import Resource
from lvskeeper.core.resources.spec import FIRST_PAUSE
from lvskeeper.core.resources.states import Action, Event, Phase
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.states import Fault, FaultKind, State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import peer_message as wire
from lvskeeper.daemon.notify.script_events import how_it_failed
from lvskeeper.daemon.notify.script_queue import ScriptOutcome, outcome_of
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptResult
from lvskeeper.daemon.specs.router import ResourceConfig, RouterSpec, TrackedCheck
from lvskeeper.observe.events import resources as events
from lvskeeper.observe.views.router import InstanceView, ResourceView
from lvskeeper.units import Address, format_duration


@final
class _Unit:
    """The chain of an instance or a sync group, and what the election knows of it."""

    def __init__(self, chain: Chain) -> None:
        self.chain: Final = chain
        self.fault: Fault | None = None
        self.queried_at: float | None = None
        """When the peers were last asked, in this role."""
        self.blocked_until: float | None = None
        """The end of the pause after the script host has failed."""


@final
class Resources(Component):
    """Keeps the resources started on a master, and stopped elsewhere."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._scripts: Final = shared.scripts
        self._checks: Final = shared.checks
        self._spec = RouterSpec()
        self._units: Final[dict[InstanceKey, _Unit]] = {}
        """By the first instance of each unit, which a reload may have removed."""
        self._configs: dict[Resource, ResourceConfig] = {}
        self._failures: Final[dict[Resource, tuple[Action, ScriptOutcome]]] = {}
        self._running: Final[dict[Resource, tuple[Step, asyncio.Event, asyncio.Task[None]]]] = {}
        self._timer: asyncio.Handle | None = None
        self._changed: Final = asyncio.Event()
        self._stops_until: float | None = None
        """The end of the time for the commands at a stop of the router."""
        self._is_closed = False

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        self._spec = spec
        now = self._loop.time()
        old = {found.spec.name: found for found in self._configs}
        homes = {found: key for key, unit in self._units.items() for found in unit.chain.resources}
        wanted: dict[InstanceKey, list[Resource]] = {key: [] for key in self._units}
        changed: set[str] = set()
        for config in spec.resources:
            found = old.pop(config.spec.name, None) or Resource(config.spec, now)
            known = self._configs.get(found, config)
            if known.stop != config.stop:
                found.on(Event.STOP_CHANGED, now)
            if known != config:
                found.on(Event.DOUBTED, now)
                changed.add(config.spec.name)
            found.reconfigure(config.spec)
            self._configs[found] = config
            wanted.setdefault(config.holder, []).append(found)
        removed: dict[InstanceKey, list[Resource]] = {key: [] for key in wanted}
        for found in old.values():
            if found in homes:
                removed[homes[found]].append(found)
            else:  # an earlier reload has removed it, and it has stopped
                del self._configs[found]
                self._failures.pop(found, None)
        for key, resources in wanted.items():
            has_served = before is not None and key in before.held
            unit = self._units.setdefault(key, _Unit(Chain(now, has_served=has_served)))
            unit.chain.reconfigure(resources, removed[key], changed)
            if (machine := self._instances.machines.get(key)) and unit.fault not in machine.faults:
                unit.fault = None  # the reload has replaced the instance
        if self._units:
            self._scripts.prepare()
            self._review_soon()

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if (unit := self._units.get(runtime.key)) is not None:
            if isinstance(effect, fx.LowerReceived | fx.ContentionEnded):
                unit.chain.verify(self._loop.time())
            self._review_soon()

    @override
    def on_peer_message(self, key: InstanceKey, message: wire.PeerMessage, source: Address) -> None:
        if key in self._units and message.kind == wire.ANSWER:
            self._review_soon()

    def _review_soon(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_soon(self._review)

    def _review(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        now = self._loop.time()
        reviews: list[float] = []
        for key, unit in list(self._units.items()):
            self._update(key, unit, now)
            reviews.append(now + QUESTION_INTERVAL)
            if (due := self._go_on(unit, now)) is not None:
                reviews.append(due)
            if not unit.chain.resources:
                del self._units[key]
        self._changed.set()
        if reviews:
            self._timer = self._loop.call_at(min(reviews), self._review)

    def _update(self, key: InstanceKey, unit: _Unit, now: float) -> None:
        """Give the chain what the election knows, and the election what the chain knows."""
        chain = unit.chain
        if (role := self._role(key, now)) is not chain.role:
            unit.queried_at = None
        if (machine := self._instances.machines.get(key)) is not None:
            health = Health.of(self._instances.core.unit(key), ignored=FaultKind.RESOURCE)
            condition = Condition(
                priority=machine.tracking.priority.total,
                able=machine.state is not State.FAULT,
                impaired=health.impaired,
                lowered=health.lowered,
            )
            chain.on_own_condition(condition, preempts=machine.spec.preempts)
        chain.follow(role, self._peers(key, now), now)
        for found in chain.resources:
            if found.phase is Phase.STOPPED and not _gave_way(found, chain):
                self._failures.pop(found, None)
        if machine is not None and not self._is_closed:
            self._inform_election(key, unit)

    def _role(self, key: InstanceKey, now: float) -> Role:
        if self._stops_until is not None or key not in self._instances.machines:
            return Role.OTHER
        match self._instances.state(key):
            case State.MASTER:
                return Role.MASTER
            case State.FAULT:
                return Role.OTHER
            case State.BACKUP if any(
                self._instances.runtimes[member.key].living_master(now)
                for member in self._instances.core.unit(key)
            ):
                return Role.OTHER
            case _:  # during vrrp_startup_delay, only the answers show a master
                answers = self._election.answers(key, now).values()
                has_master = any(last.condition.master for last in answers)
                return Role.OTHER if has_master else Role.OPEN

    def _peers(self, key: InstanceKey, now: float) -> dict[Address, Peer]:
        if key not in self._instances.machines:
            return {}
        return {
            source: Peer(resources, last.received, last.condition)
            for source, last in self._election.answers(key, now).items()
            if (resources := last.answer.resources)
        }

    def _inform_election(self, key: InstanceKey, unit: _Unit) -> None:
        chain, old = unit.chain, unit.fault
        unit.fault = (
            Fault(FaultKind.RESOURCE, chain.culprit) if chain.mark is Mark.IMPAIRED else None
        )
        wait = f"{chain.culprit} has failed to start here" if chain.mark is Mark.WAITS else ""
        with self._driver.turn() as now:
            published = chain.published(now) if chain.resources else None
            self._election.set_resources(key, published, wait)
            if unit.fault and unit.fault != old:
                self._driver.event(key, ev.Faulted(unit.fault), now)
            if old and old != unit.fault:
                self._driver.event(key, ev.Healed(old), now)
            if unit.queried_at is None or now - unit.queried_at >= 0.9 * QUESTION_INTERVAL:
                unit.queried_at = now
                self._driver.execute(self._election.query([key], now), now)

    def _go_on(self, unit: _Unit, now: float) -> float | None:
        """Begin the next command if it is due. If it is due later, return when."""
        chain = unit.chain
        for found in chain.resources:
            if found in self._running:
                running, ended, _ = self._running[found]
                if chain.is_outdated(running):
                    ended.set()
                return None
        if (step := chain.next_step()) is None:
            return None
        due = step.due if unit.blocked_until is None else max(step.due, unit.blocked_until)
        if due > now:
            return due
        ended = asyncio.Event()
        chain.on_begin(step, now)
        task = self._loop.create_task(self._run(unit, step, ended))
        self._running[step.resource] = step, ended, task
        return None

    async def _run(self, unit: _Unit, step: Step, ended: asyncio.Event) -> None:
        found, action, config = step.resource, step.action, self._configs[step.resource]
        name, before = found.spec.name, found.phase
        script = {Action.CHECK: config.check, Action.STOP: config.stop}.get(action) or config.start
        options = RunOptions(secure=self._spec.script_security, examines=action is Action.CHECK)
        facts = {"resource": name, "action": action.value, "router_id": self._spec.router_id}
        if action is Action.CHECK and config.vrrp_check is not None:
            result = await self._probe(config.vrrp_check, found, ended)
        else:
            result = await self._scripts.run(
                script, found.spec.timeout, facts, stop=ended, options=options
            )
        del self._running[found]
        now, outcome = self._loop.time(), outcome_of(name, script, result)
        is_lost = ended.is_set() or (result.host and result.begun)
        is_expected = action is Action.CHECK and found.phase is Phase.UNKNOWN
        ok = outcome.ok and not outcome.timed_out
        unit.blocked_until = now + FIRST_PAUSE if result.host else None
        earlier_crashes = found.repeated_crashes(now)
        unit.chain.on_end(step, now, ok=None if is_lost else ok)
        if ok and not is_lost:
            if found.phase is Phase.STARTED and not found.failures:
                self._failures.pop(found, None)
            self._report_success(step, before, outcome)
        elif not (is_lost or is_expected):
            self._failures[found] = action, outcome
            how, output = how_it_failed(outcome), outcome.output.strip()
            if not (action is Action.CHECK and found.is_warming):
                self._emit(events.ResourceFailed(name, action.value, how, found.failures, output))
        if (crashes := found.repeated_crashes(now)) > earlier_crashes:
            self._emit(events.ResourceKeepsCrashing(name, crashes))
        self._review()

    def _report_success(self, step: Step, before: Phase, outcome: ScriptOutcome) -> None:
        found, took = step.resource, format_duration(outcome.seconds)
        if found.spec.warmup:
            has_started = before is Phase.STARTING and found.phase is Phase.STARTED
        else:
            has_started = step.action is Action.START
        if step.action is Action.STOP:
            self._emit(events.ResourceStopped(found.spec.name, took))
        elif before is Phase.UNKNOWN:
            self._emit(events.ResourceStarted(found.spec.name, step.action.value, took))
        elif has_started:
            self._emit(events.ResourceStarted(found.spec.name, Action.START.value, took))

    async def _probe(
        self, check: TrackedCheck, found: Resource, ended: asyncio.Event
    ) -> ScriptResult:
        """Run a ``vrrp_check`` in place of a command. Without a result, nothing changes."""
        is_first = found.phase is Phase.UNKNOWN
        has_passed = found.phase is Phase.STARTED and found not in self._failures
        probing = asyncio.create_task(
            self._checks.verdict(check, check.spec.fall if has_passed else 1)
        )
        waiting = asyncio.create_task(ended.wait())
        await asyncio.wait({probing, waiting}, return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        if probing.cancel():
            return ScriptResult(error="it was ended")
        verdict = probing.result()
        is_well = not is_first if verdict.well is None else verdict.well
        return ScriptResult(0) if is_well else ScriptResult(error=verdict.reason)

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        if (unit := self._units.get(key)) is None:
            return view
        chain = unit.chain
        return replace(
            view, resources=tuple(self._view(found, chain, now) for found in chain.resources)
        )

    def _view(self, found: Resource, chain: Chain, now: float) -> ResourceView:
        action, outcome = self._failures.get(found, (None, None))
        probe = self._configs[found].vrrp_check if action is Action.CHECK else None
        failure = ""
        if action is not None and outcome is not None:
            keyword = f"{action.value}_command" if probe is None else action.value
            failure = f"{keyword}: {how_it_failed(outcome)}"
        waits_until = chain.waits_until()
        is_waiting = waits_until is not None and waits_until > now
        is_unchecked = found.phase is Phase.STARTING and action is Action.CHECK
        return ResourceView(
            found.spec.name,
            found.phase.value,
            max(0.0, now - found.since),
            found.failures,
            failure,
            outcome.output.strip() if outcome else "",
            waits_for_peer=found.phase is Phase.STARTING and is_waiting,
            is_overdue=is_unchecked and now - found.since > found.spec.interval,
            gave_way=_gave_way(found, chain),
            diagnosis=self._checks.diagnoses.get(probe.name) if probe else None,
            repeated_crashes=found.repeated_crashes(now),
        )

    @override
    async def before_planned_stop(self) -> None:
        await self._stop_all()

    @override
    def close(self) -> None:
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()

    @override
    async def finish(self) -> None:
        # After a crash of the supervisor they keep running, unless a peer takes over.
        now = self._loop.time()
        if self._stops_until is None and any(self._peers(key, now) for key in self._units):
            await self._stop_all()
        self._units.clear()
        for _, ended, _ in self._running.values():
            ended.set()
        await asyncio.gather(*(task for _, _, task in self._running.values()))

    async def _stop_all(self) -> None:
        """Try each stop once more; a failure must not keep the addresses here."""
        if not self._units:
            return
        now = self._loop.time()
        self._stops_until = now + self._spec.stop_time
        for unit in self._units.values():
            unit.chain.on_daemon_stop(now)
        self._review()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(self._stops_until):
                while self._running:
                    self._changed.clear()
                    await self._changed.wait()


def _gave_way(found: Resource, chain: Chain) -> bool:
    return chain.mark is not Mark.NONE and chain.culprit == found.spec.name
