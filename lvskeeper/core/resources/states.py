"""The states and events of a resource. The table in ``resource.py`` connects them."""

from enum import Enum
from typing import Final, final


@final
class Action(Enum):
    """A command of a resource."""

    START = "start"
    CHECK = "check"
    STOP = "stop"


@final
class State(Enum):
    """What this director knows of a resource."""

    UNKNOWN = "unknown"
    """An earlier process may have started it, so a master checks it first."""
    STARTING = "starting"
    """Its start is next."""
    RETRYING = "retrying"
    """Its start has failed, and runs again after a pause."""
    AWAITING_CHECK = "awaiting check"
    """Its start has succeeded, but no check has passed since."""
    STARTED = "started"
    """A check has passed during the warm-up, less than an interval after the start."""
    STABLE = "stable"
    """It works. With a warm-up, a check has shown that a whole interval after the start.

    It may still be on probation, and then keeps its failures: see :class:`.counters.Failures`.
    """
    RECHECKING_STARTED = "rechecking started"
    """It was STARTED and has failed one check. It counts as STARTED until the second check."""
    RECHECKING_STABLE = "rechecking stable"
    """It was STABLE and has failed one check. It counts as STABLE until the second check."""
    RESTARTING = "restarting"
    """It does not work, so its stop, if it has one, runs before the next start."""
    STOPPING = "stopping"
    """Its stop is next, and runs until it succeeds."""
    STOPPED = "stopped"
    STOP_OUTDATED = "stop outdated"
    """It was STOPPED, but by another command than today's, so it may still run."""


@final
class Event(Enum):
    """What can happen to a resource."""

    WANTED = "this director is master"
    UNWANTED = "this director must not run it"
    """Another director is master, this one cannot be, or a reload has removed the resource."""
    COMMAND_BEGAN = "a command begins"
    START_SUCCEEDED = "the start succeeds"
    START_FAILED = "the start fails"
    CHECK_PASSED = "the check passes"
    CHECK_FAILED = "the check fails"
    STOP_SUCCEEDED = "the stop succeeds"
    STOP_FAILED = "the stop fails"
    DOUBTED = "another director may have started it, or a reload changes it"
    RIVAL_SUSPECTED = "a check has failed, and no peer answers"
    """An unheard master may take the address away after each start."""
    STOP_CHANGED = "a reload changes the stop"
    DAEMON_STOPS = "the daemon stops"


SUCCESSES: Final = {
    Action.START: Event.START_SUCCEEDED,
    Action.CHECK: Event.CHECK_PASSED,
    Action.STOP: Event.STOP_SUCCEEDED,
}
FAILURES: Final = {
    Action.START: Event.START_FAILED,
    Action.CHECK: Event.CHECK_FAILED,
    Action.STOP: Event.STOP_FAILED,
}
RESULTS: Final = frozenset({*SUCCESSES.values(), *FAILURES.values()})


@final
class Phase(Enum):
    """The summary of a state, which ``status`` shows."""

    UNKNOWN = "unknown"
    STARTING = "starting"
    STARTED = "started"
    """It works: its start has succeeded, and then its check, if it has one."""
    STOPPING = "stopping"
    STOPPED = "stopped"


PHASES: Final = {
    State.UNKNOWN: Phase.UNKNOWN,
    State.STARTING: Phase.STARTING,
    State.RETRYING: Phase.STARTING,
    State.AWAITING_CHECK: Phase.STARTING,
    State.STARTED: Phase.STARTED,
    State.STABLE: Phase.STARTED,
    State.RECHECKING_STARTED: Phase.STARTED,
    State.RECHECKING_STABLE: Phase.STARTED,
    State.RESTARTING: Phase.STARTING,
    State.STOPPING: Phase.STOPPING,
    State.STOPPED: Phase.STOPPED,
    State.STOP_OUTDATED: Phase.UNKNOWN,
}
