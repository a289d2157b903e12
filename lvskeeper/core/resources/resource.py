"""One resource: what is known of its state, and which command is due."""

from enum import Enum
from math import inf
from typing import Final, final

from msgspec import Struct

FIRST_PAUSE, LONGEST_PAUSE = 1.0, 15.0
"""Seconds between two attempts; the pause doubles with each failure."""
CHECK_DELAY: Final = 0.5
"""Seconds from a start to the first check, so that a program that exits at once does not pass."""
RESTART_DELAY: Final = 300.0
"""Seconds after its warm-up until a resource that never works is restarted; it may only be slow."""
PROBATION: Final = 6
"""Intervals after a start in which its end counts as a failed start, as in a crash loop."""
MIN_CRASHES: Final = 3
"""How many crashes of a program are a problem, if no :data:`QUIET_TIME` lies between them."""
QUIET_TIME: Final = 1800.0
"""Seconds without a crash after which the earlier crashes no longer count."""


def doubled(seconds: float, times: int) -> float:
    """Return *seconds*, doubled so many *times* but five at most."""
    return seconds * 2.0 ** min(times, 5)


def pause_after(failures: int) -> float:
    """Return the seconds until the next attempt."""
    return min(doubled(FIRST_PAUSE, failures - 1), LONGEST_PAUSE)


@final
class Action(Enum):
    """A command of a resource."""

    START = "start"
    CHECK = "check"
    STOP = "stop"


@final
class Phase(Enum):
    """What this director knows of a resource."""

    UNKNOWN = "unknown"
    """An earlier process may have started it."""
    STARTING = "starting"
    STARTED = "started"
    """It works: its start has succeeded, and then its check, if it has one."""
    STOPPING = "stopping"
    STOPPED = "stopped"


@final
class ResourceSpec(Struct, frozen=True):
    """A ``vrrp_resource`` without its commands. Times are in seconds."""

    name: str
    has_check: bool
    has_stop: bool
    interval: float
    timeout: float
    attempts: int
    warmup: float = 0.0
    """How long checks may fail after a start. With 0, nothing waits for the first check."""

    @property
    def time_to_give_way(self) -> float:
        """How long a master keeps the role after the resource has ended for good."""
        starts = sum(map(pause_after, range(1, self.attempts)))
        checks = self.interval + (self.warmup or self.attempts * self.interval)
        return max(starts, checks + self.has_stop * FIRST_PAUSE) if self.has_check else starts


@final
class Resource:
    """The state of one resource."""

    def __init__(self, spec: ResourceSpec, now: float) -> None:
        self.spec, self.phase, self.since = spec, Phase.UNKNOWN, now
        self.due, self._next, self._first_start = -inf, Action.CHECK, inf
        self.failures = 0
        """In a row. A warm-up that ends in vain uses up all attempts."""
        self.is_retired = False
        """Whether a reload has removed it, so that it only needs to stop."""
        self.is_stable = False
        """Whether it still works a whole interval after its start."""
        self._is_doubted = self._is_left = self._is_suspect = self._is_new = False
        self._ended_at = self._doubted_at = self._started_at = -inf
        self._doubts = 0
        """How many commands in a row were due because of :meth:`verify`."""
        self._crashes, self._quiet_at = 0, -inf

    @property
    def may_run(self) -> bool:
        """Whether its stop has still to succeed."""
        return self.spec.has_stop and self.phase is not Phase.STOPPED

    @property
    def has_begun(self) -> bool:
        """Whether its last start has succeeded, so that it works or waits for a check."""
        return self.phase in {Phase.STARTING, Phase.STARTED} and self._next is Action.CHECK

    @property
    def is_warming(self) -> bool:
        """Whether it has not passed its check yet, and still has time for that."""
        return 0 <= self._ended_at - self._first_start < self.spec.warmup

    @property
    def action_as_master(self) -> Action:
        """What a master does with it when it is due."""
        exists = self.spec.has_check if self._next is Action.CHECK else self.spec.has_stop
        return self._next if exists else Action.START

    def repeated_crashes(self, now: float) -> int:
        """Return how often its program has lately stopped working, or 0 if that is no problem."""
        return self._crashes if self._crashes >= MIN_CRASHES and now < self._quiet_at else 0

    def want(self, now: float, *, started: bool) -> None:
        """Note which state it must reach."""
        if started and self.phase in {Phase.STOPPING, Phase.STOPPED}:
            self._begin(Phase.STARTING, now)
        elif not started and self.phase not in {Phase.STOPPING, Phase.STOPPED}:
            self._begin(Phase.STOPPING, now)
        if self.phase is Phase.STOPPING and not self.spec.has_stop:
            self._enter(Phase.STOPPED, now)

    def _begin(self, phase: Phase, now: float) -> None:
        self._enter(phase, now)
        self.failures, self._first_start, self._is_new = 0, inf, False
        self._quiet_at = -inf

    def verify(self, now: float) -> None:
        """Make its check due, or its start if it has no check."""
        if now - self._doubted_at > LONGEST_PAUSE:
            self._doubts = 0
        self._is_doubted, self._doubted_at = True, now
        if self.has_begun or self._is_left:
            # The pause grows, so that two lasting masters do not use up the quota of an API.
            self.due = min(self.due, self._ended_at + pause_after(max(1, self._doubts - 2)))

    def repeat_stop(self) -> None:
        """Make its stop due again, because that command has changed."""
        if self.phase is Phase.STOPPED:
            self.phase = Phase.UNKNOWN

    def on_begin(self) -> None:
        """Note that a command begins, which makes up for each earlier :meth:`verify`."""
        self._doubts += self._is_doubted
        self._is_doubted = self._is_left = False

    def on_result(self, action: Action, now: float, *, ok: bool) -> None:
        """Note how a command has ended."""
        self._ended_at = now
        if action is Action.STOP and self.phase is Phase.STARTING:
            if now - self.since >= self.spec.timeout:  # its start would hang too
                self.failures = max(self.failures, self.spec.attempts)
            self._enter(Phase.STARTING, now)
        elif not ok and action is Action.CHECK:
            self._on_failed_check(now)
        elif not ok:
            self._enter(Phase.STOPPING if action is Action.STOP else Phase.STARTING, now)
            self.failures += 1
            self.due = now + pause_after(self.failures)
        elif action is Action.STOP:
            self._begin(Phase.STOPPED, now)
        elif action is Action.START and self.spec.has_check:
            self._started_at, self._first_start = now, min(self._first_start, now)
            self._wait_for_check(now)
        else:
            self._on_success(now)
        if self._is_doubted:
            self.verify(now)

    def _wait_for_check(self, now: float) -> None:
        self._enter(Phase.STARTING, now, Action.CHECK)
        self.due, age = self._started_at + self.spec.interval, now - self._first_start
        if self.is_warming:
            self.due = min(self.due, now + max(CHECK_DELAY, age / 20))

    def _on_success(self, now: float) -> None:
        self._enter(Phase.STARTED, now, Action.CHECK)
        spec, was_new = self.spec, self._is_new
        self._is_new = spec.warmup > 0 and now < self._started_at + PROBATION * spec.interval
        self.due, self._first_start = self._started_at + spec.interval, inf
        if now >= self.due or not spec.warmup:
            self.is_stable, self.due = True, now + spec.interval if spec.has_check else inf
        if not (was_new and self._is_new):  # in a crash loop, each run begins well
            self.failures = 0

    def _on_failed_check(self, now: float) -> None:
        spec, age = self.spec, now - self._first_start
        is_late = now >= self._started_at + spec.interval
        if self.phase is Phase.STARTED:
            if spec.has_stop and not self._is_suspect:  # one lost probe must not stop a service
                self._is_suspect, self.due = True, now + FIRST_PAUSE
                return
            self.failures += self._is_new
            if spec.has_stop:  # a cloud's address does not crash: another master takes it
                self._crashes = self._crashes + 1 if now < self._quiet_at else 1
                self._quiet_at = now + QUIET_TIME
            self._enter(Phase.STARTING, now, Action.STOP)
        elif age < spec.warmup and not is_late:
            self._wait_for_check(now)
        else:
            self._enter(Phase.STARTING, now)
            if age >= spec.warmup > 0:
                self.failures = max(self.failures + 1, spec.attempts)
            elif age >= spec.warmup:
                self.failures += is_late
            if age >= spec.warmup + RESTART_DELAY:
                self._next, self._first_start = Action.STOP, inf

    def leave_to_rival(self, now: float) -> None:
        """Delay the start after a failed check, if an unheard master may take it away each time."""
        if (excess := self.failures - self.spec.attempts) > 0 and not self.spec.has_stop:
            self.due, self._is_left = now + doubled(self.spec.interval, excess), True

    def _enter(self, phase: Phase, now: float, then: Action = Action.START) -> None:
        self._next, self.due, self.is_stable, self._is_suspect = then, -inf, False, False
        if phase is not self.phase:
            self.phase, self.since = phase, now
