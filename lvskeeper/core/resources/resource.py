"""The state machine of one resource: which command is next, and when.

``on(event, now)`` is the only way to change the state. For each event and state, the table
``TRANSITIONS`` at the end of the class names the handler and the states that may follow. An event
changes nothing in a state that the table does not list for it. The manual's page on resources
shows the table, with the docstrings of the handlers.

A resource with a stop is a service on this machine. One without a stop is, for example, a cloud's
address: it stays here until another director starts it.
"""

from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.resources.counters import Crashes, Doubts, Failures
from lvskeeper.core.resources.spec import FIRST_PAUSE, ResourceSpec, doubled, pause_after
from lvskeeper.core.resources.states import PHASES, RESULTS, Action, Event, Phase, State

AT_ONCE: Final = -inf
"""The time of a command that goes before all commands that wait for a timer."""
CHECK_DELAY: Final = 0.5
"""Seconds from a start to the first check, so that a program that exits at once does not pass."""
CHECK_SLOWDOWN: Final = 20
"""During the warm-up, the pause between two checks grows to its age divided by this."""
RESTART_DELAY: Final = 300.0
"""Seconds after its warm-up until a resource that never works is restarted; it may only be slow."""
PROBATION: Final = 6
"""Intervals after a start in which a passed check proves little: see :class:`Failures`."""

_ALL: Final = set(State)
_OFF: Final = {State.STOPPING, State.STOPPED}
_NOT_WORKING_YET: Final = {state for state in State if PHASES[state] is Phase.STARTING}
_WORKING: Final = {State.STARTED, State.STABLE}
_RECHECKING: Final = {State.RECHECKING_STARTED, State.RECHECKING_STABLE}
_NOT_STARTED: Final = _ALL - {State.AWAITING_CHECK} - _WORKING - _RECHECKING
_PAUSING: Final = {State.RETRYING, State.STOPPING}
"""The states with a pause after a failed command, which a doubt does not shorten."""


@final
class Transition(NamedTuple):
    """One row of the table: in these *states*, the *event* calls the *handler*."""

    event: Event
    states: set[State]
    handler: Callable[[Resource, float], None]
    to: set[State]
    """The other states that may follow. The handler may also leave the state as it is."""


def _row(
    event: Event, states: set[State], handler: Callable[[Resource, float], None], *to: State
) -> Transition:
    return Transition(event, states, handler, set(to))


@final
class Resource:
    """One resource. Its attributes are only for reading."""

    def __init__(self, spec: ResourceSpec, now: float) -> None:
        self.spec = spec
        self.state = State.UNKNOWN
        self.since = now
        """When its :attr:`phase` began."""
        self.due: float | None = AT_ONCE
        """When its next command may run; ``None`` if it needs no further one."""
        self._last_result_at = now
        self._last_start_at: float | None = None
        """When its start last succeeded, if it has a check."""
        self._warm_up_began: float | None = None
        """The first of the starts that no passed check has followed yet."""
        self._failures = Failures()
        self._crashes = Crashes()
        self._doubts: Final = Doubts()

    # -- what it knows

    @property
    def phase(self) -> Phase:
        """The summary of its state."""
        return PHASES[self.state]

    @property
    def failures(self) -> int:
        """How many attempts have failed in a row."""
        return self._failures.count

    @property
    def is_stable(self) -> bool:
        """Whether it works, and peers may rely on that."""
        return self.state in {State.STABLE, State.RECHECKING_STABLE}

    @property
    def may_run(self) -> bool:
        """Whether its stop has still to succeed."""
        return self.spec.has_stop and self.state is not State.STOPPED

    @property
    def has_start_succeeded(self) -> bool:
        """Whether its last start has succeeded, so that it works or waits for a check."""
        return self.state is State.AWAITING_CHECK or self.phase is Phase.STARTED

    @property
    def is_warming(self) -> bool:
        """Whether it has not passed its check yet, and had time left at its last result."""
        if self._warm_up_began is None:
            return False
        return self._last_result_at - self._warm_up_began < self.spec.warmup

    @property
    def action_as_master(self) -> Action:
        """The command that a master runs next. The start stands in for a missing command."""
        if self.state is State.RESTARTING and self.spec.has_stop:
            return Action.STOP
        may_work = self.has_start_succeeded or self.state is State.UNKNOWN
        if may_work and self.spec.has_check:
            return Action.CHECK
        return Action.START

    def repeated_crashes(self, now: float) -> int:
        """Return how often its program has lately stopped working, or 0 if that is no problem."""
        return self._crashes.repeated(now)

    # -- inputs

    def reconfigure(self, spec: ResourceSpec) -> None:
        """Use the settings of a reload from the next event on."""
        self.spec = spec

    def on(self, event: Event, now: float) -> None:
        """Handle an *event*."""
        if (transition := _BY_EVENT_AND_STATE.get((event, self.state))) is None:
            return
        if event not in RESULTS:
            transition.handler(self, now)
            return
        self._last_result_at = now
        transition.handler(self, now)
        if self._doubts.is_open:  # it came while the command ran, so the result may be outdated
            self.on(Event.DOUBTED, now)

    # -- handlers: the role

    def _begin_to_start(self, now: float) -> None:
        """Forget the earlier failures, and start it."""
        self._forget_attempts()
        self._enter(State.STARTING, now)

    def _begin_to_stop(self, now: float) -> None:
        """Stop it. Without a stop command, it counts as stopped at once."""
        self._forget_attempts()
        self._enter(State.STOPPING, now)
        self._skip_missing_stop(now)

    def _skip_missing_stop(self, now: float) -> None:
        """Count it as stopped if it has no stop command."""
        if not self.spec.has_stop:
            self._enter(State.STOPPED, now)

    # -- handlers: the start

    def _on_start_succeeded(self, now: float) -> None:
        """Wait for a check. Without a check, it is stable at once."""
        if not self.spec.has_check:
            self._on_working(now)
            return
        self._last_start_at = now
        if self._warm_up_began is None:
            self._warm_up_began = now
        self._await_check(now)

    def _on_start_failed(self, now: float) -> None:
        """Count a failure, and start it again after a pause."""
        self._retry(State.RETRYING, now)

    # -- handlers: the check

    def _on_working(self, now: float) -> None:
        """Count it as stable; with a warm-up, only from an interval after the start on."""
        spec = self.spec
        self._warm_up_began = None
        has_warm_up = spec.warmup > 0
        is_on_probation = has_warm_up and self._was_started_within(PROBATION, now)
        self._failures.on_working(is_on_probation=is_on_probation)
        if has_warm_up and self._was_started_within(1, now):
            self._enter(State.STARTED, now, due=self._end_of_first_interval())
        elif spec.has_check:
            self._enter(State.STABLE, now, due=now + spec.interval)
        else:
            self._enter(State.STABLE, now, due=None)

    def _on_first_failed_check(self, now: float) -> None:
        """Check again in a second. Without a stop command, start it again at once."""
        if not self.spec.has_stop:
            self._on_broken(now)
        elif self.state is State.STABLE:  # one lost probe must not stop a service
            self._enter(State.RECHECKING_STABLE, now, due=now + FIRST_PAUSE)
        else:
            self._enter(State.RECHECKING_STARTED, now, due=now + FIRST_PAUSE)

    def _on_broken(self, now: float) -> None:
        """Stop and start it. Count a failure if it has worked only briefly."""
        self._failures.on_broken()
        if self.spec.has_stop:  # a cloud's address does not crash: another master takes it
            self._crashes.add(now)
        self._enter(State.RESTARTING, now)

    def _on_not_working_yet(self, now: float) -> None:
        """Go on checking, and start it once an interval. Count failures after the warm-up."""
        if not self.is_warming:
            self._on_check_overdue(now)
        elif self._was_started_within(1, now):
            self._await_check(now)
        else:
            self._enter(State.STARTING, now)

    def _on_check_overdue(self, now: float) -> None:
        """Count the failure and start it again; stop it first if it has failed for long."""
        spec = self.spec
        if spec.warmup > 0:
            self._failures.add()
            self._failures.use_up(spec.attempts)
        elif not self._was_started_within(1, now):  # an early check, after a doubt, is too soon
            self._failures.add()
        if self._warm_up_age(now) >= spec.warmup + RESTART_DELAY:
            self._warm_up_began = None
            self._enter(State.RESTARTING, now)
        else:
            self._enter(State.STARTING, now)

    def _on_not_running(self, now: float) -> None:
        """Start it without counting a failure, because no start came before this check."""
        self._enter(State.STARTING, now)

    # -- handlers: the stop

    def _start_after_stop(self, now: float) -> None:
        """Start it. If the stop took its whole timeout, use up the attempts."""
        has_timed_out = now - self.since >= self.spec.timeout
        if has_timed_out:  # its start would hang too
            self._failures.use_up(self.spec.attempts)
        self._enter(State.STARTING, now)

    def _on_stop_succeeded(self, now: float) -> None:
        """Forget the earlier failures."""
        self._forget_attempts()
        self._enter(State.STOPPED, now)

    def _on_stop_failed(self, now: float) -> None:
        """Stop it again after a pause."""
        self._retry(State.STOPPING, now)

    def _on_stop_changed(self, _now: float) -> None:
        """Assume that it may run, so that a backup runs the new stop."""
        self.state = State.STOP_OUTDATED  # `since` stays, because nothing has run

    def _end_pause(self, _now: float) -> None:
        self.due = AT_ONCE

    # -- handlers: other masters

    def _note_doubt(self, now: float) -> None:
        self._doubts.add(now)

    def _verify_soon(self, now: float) -> None:
        """Run the next command early: the check, or the start if it has no check."""
        self._doubts.add(now)
        soon = self._last_result_at + self._doubts.pause
        if self.due is None or soon < self.due:
            self.due = soon

    def _answer_doubts(self, _now: float) -> None:
        self._doubts.on_command()

    def _leave_to_rival(self, now: float) -> None:
        """Claim an address ever less often, once the attempts are used up."""
        excess = self.failures - self.spec.attempts
        if excess > 0 and not self.spec.has_stop:
            self.due = now + doubled(self.spec.interval, excess)

    # -- what the handlers share

    def _enter(self, state: State, now: float, due: float | None = AT_ONCE) -> None:
        if PHASES[state] is not self.phase:
            self.since = now
        self.state = state
        self.due = due

    def _retry(self, state: State, now: float) -> None:
        self._failures.add()
        self._enter(state, now, due=now + pause_after(self.failures))

    def _await_check(self, now: float) -> None:
        due = self._end_of_first_interval()
        if self.is_warming:
            pause = max(CHECK_DELAY, self._warm_up_age(now) / CHECK_SLOWDOWN)
            due = min(due, now + pause)
        self._enter(State.AWAITING_CHECK, now, due)

    def _forget_attempts(self) -> None:
        self._failures = Failures()
        self._crashes = Crashes()
        self._warm_up_began = None

    def _was_started_within(self, intervals: int, now: float) -> bool:
        if self._last_start_at is None:
            return False
        return now < self._last_start_at + intervals * self.spec.interval

    def _end_of_first_interval(self) -> float:
        assert self._last_start_at is not None
        return self._last_start_at + self.spec.interval

    def _warm_up_age(self, now: float) -> float:
        assert self._warm_up_began is not None
        return now - self._warm_up_began

    # -- the table. A result can arrive in any state: the role can change while the command runs.

    TRANSITIONS: Final = (
        _row(Event.WANTED, _OFF, _begin_to_start, State.STARTING),
        _row(Event.UNWANTED, _ALL - _OFF, _begin_to_stop, State.STOPPING, State.STOPPED),
        _row(Event.UNWANTED, {State.STOPPING}, _skip_missing_stop, State.STOPPED),
        # The start
        _row(Event.START_SUCCEEDED, _ALL, _on_start_succeeded, State.AWAITING_CHECK, *_WORKING),
        _row(Event.START_FAILED, _ALL, _on_start_failed, State.RETRYING),
        # The check
        _row(Event.CHECK_PASSED, _ALL, _on_working, *_WORKING),
        _row(Event.CHECK_FAILED, _NOT_STARTED, _on_not_running, State.STARTING),
        _row(Event.CHECK_FAILED, {State.AWAITING_CHECK}, _on_not_working_yet,
             State.STARTING, State.RESTARTING),
        _row(Event.CHECK_FAILED, _WORKING, _on_first_failed_check, *_RECHECKING, State.RESTARTING),
        _row(Event.CHECK_FAILED, _RECHECKING, _on_broken, State.RESTARTING),
        # The stop
        _row(Event.STOP_SUCCEEDED, _NOT_WORKING_YET, _start_after_stop, State.STARTING),
        _row(Event.STOP_SUCCEEDED, _ALL - _NOT_WORKING_YET, _on_stop_succeeded, State.STOPPED),
        _row(Event.STOP_FAILED, _NOT_WORKING_YET, _start_after_stop, State.STARTING),
        _row(Event.STOP_FAILED, _ALL - _NOT_WORKING_YET, _on_stop_failed, State.STOPPING),
        _row(Event.STOP_CHANGED, {State.STOPPED}, _on_stop_changed, State.STOP_OUTDATED),
        # These change only when the next command is due.
        _row(Event.DOUBTED, _ALL - _PAUSING, _verify_soon),
        _row(Event.DOUBTED, _PAUSING, _note_doubt),
        _row(Event.COMMAND_BEGAN, _ALL, _answer_doubts),
        _row(Event.RIVAL_SUSPECTED, _NOT_WORKING_YET, _leave_to_rival),
        _row(Event.DAEMON_STOPS, {State.STOPPING}, _end_pause),
    )  # fmt: skip


_BY_EVENT_AND_STATE: Final = {
    (transition.event, state): transition
    for transition in Resource.TRANSITIONS
    for state in transition.states
}
