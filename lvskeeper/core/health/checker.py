"""The state machine of one check: turns the results of its probes into *up* or *down*.

These rules and names are keepalived's:

- Without *alpha* a server serves from the start, and a failure of its very first probe takes it
  down without a retry. With *alpha* it serves after its first successful probe.
- While a check is up, up to ``retry`` more probes follow a failed one before it is down, each
  ``delay_before_retry`` after the failure.
- While it is down, it is probed every ``delay_loop``, and one success brings it back.

A probe without any result, from a server that need not answer, keeps the state and the count of
failures. If neither the server nor its host has ever answered, silence is normal for it: it is up
again after :data:`QUIET_PROBES` probes without an error.

These rules are lvskeeper's own:

- A *prior*, which is the state in the kernel's table when the IPVS process starts, holds until a
  result decides. A prior *up* gets its retries.
- ``delay_loop`` counts from start to start, so a slow answer does not extend it.
- A flapping check can be held down until it has succeeded for a while.
- A check without any result for three intervals is *unknown* again. That is reported, but changes
  nothing for its server.
- An agent starts from what it said last, and is up without that. Alpha and the prior do not apply.
- An HTTP check with several URLs requests all of them in one probe. keepalived requests one per
  cycle, and so needs as many cycles as URLs to detect a failure.
"""

from enum import Enum
from math import inf
from typing import Final, final

import msgspec

from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult

BROKEN_RETRY_DELAY: Final = 1.0
"""Seconds. Shortest pause after a probe that the director could not make.

The director lacks some resource, and faster repetition would make that worse.
"""


QUIET_PROBES: Final = 3
"""Consecutive probes without an error after which a server that never answers is up again."""

SILENT_INTERVALS: Final = 3
"""Intervals without any result after which a check is unknown."""


class IllegalTransitionError(RuntimeError):
    """The state does not allow this input: a bug of the caller. Nothing has changed."""


@final
class State(Enum):
    """The state that the probes have shown so far."""

    UNKNOWN = "unknown"
    """No result has decided yet; alpha or the prior decides whether the server may serve."""
    UP = "up"
    DOWN = "down"


@final
class CheckUp(msgspec.Struct, frozen=True):
    """The check allows its server to serve from now on."""

    result: ProbeResult


@final
class CheckDown(msgspec.Struct, frozen=True):
    """The check takes its server down; *result* is the failure that decided."""

    result: ProbeResult
    attempts: int


@final
class CheckFailed(msgspec.Struct, frozen=True):
    """A failure that changes nothing yet: number *attempt* of the *attempts* that are needed.

    The first failure of a check that starts as down is reported too (1 of 1), because it explains
    why the server does not serve. Later failures of such a check are not reported, as in
    keepalived.
    """

    result: ProbeResult
    attempt: int
    attempts: int


@final
class CheckBroken(msgspec.Struct, frozen=True):
    """The director could not probe; the state stays, and the probe is repeated.

    The same reason is reported only once in a row.
    """

    result: ProbeResult


@final
class CheckHeld(msgspec.Struct, frozen=True):
    """The check would be up, but it flaps: it must succeed for *seconds* more."""

    result: ProbeResult
    seconds: float


@final
class CheckSilent(msgspec.Struct, frozen=True):
    """The check had no result for *seconds*: its state is unknown, its server stays as it is."""

    seconds: float


type CheckEffect = CheckUp | CheckDown | CheckFailed | CheckBroken | CheckHeld


@final
class Checker(msgspec.Struct, eq=False, gc=False):
    """State of one check. Times are seconds on the caller's monotonic clock.

    Its attributes are for reading only, except for ``cause`` and ``remedy``. It is a
    struct, because a start makes thousands of them.
    """

    spec: CheckSpec
    """The check's configuration."""
    due: float
    """When the next probe starts; infinite while one is running."""
    prior: bool | None = None
    """The state to assume until a result decides; with ``None``, alpha decides."""
    phase: float = 1.0
    """The part of ``delay_loop``, above 0 and at most 1, after which the second cycle starts.

    It spreads checks that start together, and keeps the schedule after an early probe.
    """
    offset: float = 0.0
    """Its offset among checks that start together, from 0 to 1."""
    state: State = State.UNKNOWN
    """The state that the probes have shown."""
    failed: int = 0
    """Consecutive failures while it is still up."""
    in_flight: bool = False
    """Whether a probe is running."""
    started: float = inf
    """When the latest probe started; infinite before the first."""
    updated: float = 0.0
    """When the latest conclusive result arrived, or since when one is expected."""
    silent: bool = False
    """Whether its silence was reported, and nothing has come since."""
    answers: bool = False
    """Whether the server or its host has ever answered."""
    quiet: int = 0
    """Consecutive probes with neither an answer nor an error."""
    broken: int = 0
    """Consecutive probes that failed because of the director."""
    falls: tuple[float, ...] = ()
    """When it last went down; only as many times are kept as damping needs."""
    good_since: float = inf
    """When its current run of successes began while it is held down; otherwise infinite."""
    last: ProbeResult | None = None
    """The latest result."""
    last_at: float = -inf
    """When the latest result arrived; minus infinity before the first."""
    since: float = -inf
    """When the state was entered; minus infinity while it is unknown."""
    cause: str = ""
    remedy: str = ""
    """Why the server fails, and what to do, if the caller has found out; reset by a success."""
    weight: int | None = None
    """The weight that the latest success gave the server, ``None`` if it gave none."""
    shift: int | None = None
    """What the latest success adds to the server's weight, ``None`` if it adds nothing."""

    def __post_init__(self) -> None:
        self.updated = self.due

    @property
    def up(self) -> bool:
        """Whether this check allows its server to serve."""
        if self.state is not State.UNKNOWN:
            return self.state is State.UP
        return not self.spec.alpha if self.prior is None else self.prior

    @property
    def fresh(self) -> bool:
        """Whether no probe has started yet."""
        return self.started == inf and not self.in_flight

    def defer(self, due: float, *, whole: bool) -> None:
        """Postpone the first probe to *due*, because many other checks start at the same time.

        *whole* means that they are spread over the whole ``delay_loop``. Then the second cycle
        needs no further spreading.
        """
        if not self.fresh:
            raise IllegalTransitionError(f"{self.spec}: its first probe has started already")
        self.due = self.updated = max(self.due, due)
        if whole:
            self.phase = 1.0

    def on_resume(self, now: float, due: float) -> None:
        """End a pause of this check at *now*; the next probe starts by *due*."""
        self.updated = now
        if not self.in_flight:
            self.due = due if self.due <= now else min(self.due, due)

    @property
    def may_start_early(self) -> bool:
        """Whether a probe beside the schedule would use up no retry, and no fall of its damping."""
        return not (self.failed or self.in_flight or self.fresh or self.spec.damping)

    def start_early(self, now: float) -> None:
        """Make an extra probe due *now*; the next scheduled one keeps its time."""
        if self.due > now:
            self.phase = min(1.0, (self.due - now) / self.spec.delay_loop)
            self.due = now

    def on_silence(self, now: float) -> list[CheckSilent]:
        """Change to unknown, and return that once, after three intervals without any result."""
        silent = now - self.updated
        if self.silent or silent <= self._silence_timeout():
            return []
        self.prior, self.silent = self.up, True
        self.good_since = inf
        self._enter(State.UNKNOWN, now)
        return [CheckSilent(silent)]

    def on_start(self, now: float) -> None:
        """Record that a probe starts *now*."""
        if self.in_flight:
            raise IllegalTransitionError(f"{self.spec}: a probe is running already")
        self.started = now
        self.in_flight, self.due = True, inf

    def confirm(self, result: ProbeResult, now: float) -> bool:
        """Process a result that changes nothing; return False for any other, and do nothing.

        This is a fast path around :meth:`on_result` for nearly every result: one more success of a
        check that is up, and that gives its server no weight.
        """
        spec = self.spec
        if (
            result.phase is not Phase.DONE
            or self.state is not State.UP
            or spec.script is not None
            or spec.file is not None
            or spec.agent is not None
        ):
            return False
        self.in_flight = False
        self.last = result
        self.last_at = self.updated = now
        self.answers = True
        self.failed = self.quiet = self.broken = 0
        self.due = max(now, self.started + spec.delay_loop * self.phase)
        self.phase = 1.0
        return True

    def on_result(self, result: ProbeResult, now: float) -> list[CheckEffect]:
        """Process the result of the running probe, and return the effects."""
        if not self.in_flight:
            raise IllegalTransitionError(f"{self.spec}: a result, but no probe is running")
        if now < self.started:
            raise IllegalTransitionError(f"{self.spec}: a result from before its probe's start")
        self.in_flight = False
        before, self.last = self.last, result
        self.last_at = now
        phase = result.phase
        self.broken = self.broken + 1 if phase is Phase.INTERNAL else 0
        if phase is Phase.INTERNAL:
            self.due = now + max(self.spec.delay_before_retry, BROKEN_RETRY_DELAY)
            same = before is not None and (before.phase, before.detail) == (
                result.phase,
                result.detail,
            )
            return [] if same else [CheckBroken(result)]
        if phase is Phase.SILENT:
            return self._learn_nothing(result, now)
        self.updated, self.silent, self.quiet = now, False, 0
        if phase is Phase.DONE:
            self.answers = True
            return self._succeed(result, now)
        return self._fail(result, now) if self.up else self._stay_down(result, now)

    def follow(self, spec: CheckSpec, now: float) -> None:
        """Continue *now* with the times of *spec*, which has the same target.

        A longer ``delay_loop`` applies after the next probe. A shorter one applies at once: the
        time until that probe shrinks in proportion, so that spread checks stay spread.
        """
        if spec == self.spec:
            self.spec = spec  # so that the old configuration can be freed
            return
        if spec.target != self.spec.target:
            raise IllegalTransitionError(f"{spec} does not continue {self.spec}")
        if self.prior is None and spec.alpha is not self.spec.alpha:
            self.prior = self.up  # a server stays as it is until a result decides
        part, timeout = spec.delay_loop / self.spec.delay_loop, self._silence_timeout()
        self.spec = spec
        if self.failed and not self.in_flight:
            self.due = min(self.due, self.last_at + spec.delay_before_retry)
        elif part < 1 and not (self.in_flight or self.fresh):
            self.due = min(self.due, now + (self.due - now) * part)
        # Shorter times must not make the check count as silent at once, so keep its old deadline.
        self.updated += max(0.0, timeout - self._silence_timeout())

    def _silence_timeout(self) -> float:
        """Return the seconds without any result after which the state is unknown."""
        spec = self.spec
        retry = spec.delay_before_retry if self.failed else 0.0
        return SILENT_INTERVALS * max(spec.delay_loop, spec.longest, retry)

    def _learn_nothing(self, result: ProbeResult, now: float) -> list[CheckEffect]:
        """Keep the state and the failures, because neither an answer nor an error came."""
        self.quiet += 1
        if self.spec.agent is not None:
            # The result carries the agent's last answer, which another check may have received.
            self.weight = result.weight
            if self.failed or not self.up:
                return self._succeed(result, now)
        if not self.answers:
            self.updated, self.silent, self.prior = now, False, self.up
            if self.state is State.DOWN and self.quiet >= QUIET_PROBES:
                return self._succeed(result, now)
        if self.failed:
            self.due = now + self.spec.delay_before_retry
        else:
            self._next_cycle(now)
        return []

    def _succeed(self, result: ProbeResult, now: float) -> list[CheckEffect]:
        was_up = self.state is State.UP or self.up
        self.weight, self.shift = result.weight, result.shift
        if not was_up and (wait := self._hold(now)) > 0:
            first = self.good_since == now
            self._enter(State.DOWN, now)
            self._next_cycle(now)
            return [CheckHeld(result, wait)] if first else []
        self._enter(State.UP, now)
        self.failed, self.cause, self.remedy = 0, "", ""
        self._next_cycle(now)
        return [] if was_up else [CheckUp(result)]

    def _hold(self, now: float) -> float:
        """Return the seconds for which it must still succeed because it flaps."""
        if self.spec.damping is None:
            return 0.0
        count, seconds = self.spec.damping
        falls = self.falls
        if len(falls) < count or falls[-1] - falls[-count] > seconds:
            return 0.0
        self.good_since = min(self.good_since, now)
        return self.good_since + seconds - now

    def _fail(self, result: ProbeResult, now: float) -> list[CheckEffect]:
        untested = self.state is State.UNKNOWN and self.prior is None
        attempts = 1 if untested else 1 + self.spec.retry
        self.failed += 1
        if self.failed < attempts:
            self.due = now + self.spec.delay_before_retry
            return [CheckFailed(result, self.failed, attempts)]
        made = self.failed
        if self.spec.damping is not None:
            self.falls = (*self.falls, now)[-self.spec.damping[0] :]
            self.good_since = inf
        self._enter(State.DOWN, now)
        self.failed = 0
        self._next_cycle(now)
        return [CheckDown(result, made)]

    def _stay_down(self, result: ProbeResult, now: float) -> list[CheckEffect]:
        first = self.state is State.UNKNOWN
        self._enter(State.DOWN, now)
        self.good_since = inf
        self._next_cycle(now)
        return [CheckFailed(result, 1, 1)] if first else []

    def _enter(self, state: State, now: float) -> None:
        if self.state is not state:
            self.state = state
            self.since = now

    def _next_cycle(self, now: float) -> None:
        self.due = max(now, self.started + self.spec.delay_loop * self.phase)
        self.phase = 1.0
