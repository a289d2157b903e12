"""Turns the outcome of a notify script into events."""

from collections.abc import Iterator

from lvskeeper.daemon.notify.script_queue import ScriptOutcome
from lvskeeper.observe.events import notify as events
from lvskeeper.observe.events.event import Event
from lvskeeper.units import format_duration


def script_events(outcome: ScriptOutcome) -> Iterator[Event]:
    """Yield the events of *outcome*."""
    command, arguments = outcome.argv[0], " ".join(outcome.argv[1:])
    if outcome.skipped:
        yield events.ScriptsSkipped(outcome.subject, outcome.skipped)
    if outcome.ok:
        took = format_duration(outcome.seconds)
        yield events.ScriptDone(outcome.subject, command, took, arguments)
    else:
        output = outcome.output.strip()
        yield events.ScriptFailed(outcome.subject, command, _how(outcome), output, arguments)


def _how(outcome: ScriptOutcome) -> str:
    if outcome.error:
        return outcome.error
    if outcome.timed_out:
        return f"killed after {format_duration(outcome.seconds)}"
    if outcome.signal is not None:
        return f"killed by signal {outcome.signal}"
    return f"exit status {outcome.status}"
