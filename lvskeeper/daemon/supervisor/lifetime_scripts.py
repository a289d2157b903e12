"""Runs the scripts before the start and after the stop: `startup_script`, `shutdown_script`."""

from lvskeeper.daemon.notify.script_events import script_events
from lvskeeper.daemon.notify.script_queue import outcome_of
from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.common import Script
from lvskeeper.observe.logs.render import Emit


async def run_to_end(
    subject: str, script: Script, limit: float, emit: Emit, *, secure: bool
) -> None:
    """Run *script* for at most *limit* seconds. A failure is reported and changes nothing else."""
    runner = ScriptRunner()
    try:
        result = await runner.run(script, limit, options=RunOptions(secure=secure))
    finally:
        await runner.close()
    for event in script_events(outcome_of(subject, script, result)):
        emit(event)
