"""Turns the outcome of a notify script into events."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.daemon.notify.script_queue import ScriptOutcome
from lvskeeper.daemon.specs.common import Script
from lvskeeper.observe.events import notify as events
from lvskeeper.observe.events.event import Event
from lvskeeper.units import format_duration

SHOWN_OUTPUT: Final = 400
"""Characters that views keep from the end of a script's output."""


def script_events(outcome: ScriptOutcome) -> Iterator[Event]:
    """Yield the events of *outcome*."""
    command, arguments = outcome.argv[0], " ".join(outcome.argv[1:])
    if outcome.skipped:
        yield events.ScriptsSkipped(outcome.subject, outcome.skipped)
    if outcome.ok:
        took = format_duration(outcome.seconds)
        output = outcome.output.strip()[-SHOWN_OUTPUT:]
        yield events.ScriptDone(outcome.subject, command, took, arguments, output)
    else:
        output = outcome.output.strip()
        yield events.ScriptFailed(
            outcome.subject, command, how_it_failed(outcome), output, arguments
        )


def waiting_event(subject: str, script: Script, running: Script) -> Event:
    """Return the event for a *script* that waits for the script *running*."""
    return events.ScriptWaiting(subject, script.argv[0], running.argv[0])


def how_it_failed(outcome: ScriptOutcome) -> str:
    """Return that in a few words, without its output."""
    if outcome.error:
        return outcome.error
    if outcome.timed_out:
        return f"killed after {format_duration(outcome.seconds)}"
    if outcome.signal is not None:
        return f"killed by signal {outcome.signal}"
    return f"exit status {outcome.status}"
