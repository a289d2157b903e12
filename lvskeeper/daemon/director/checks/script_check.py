"""MISC_CHECK: the exit status of a script. The script host runs it; the IPVS process never forks.

A run ends with its script. So there is never more than one run per check, and a script that ignores
SIGTERM is reported after it was killed.
"""

import asyncio
import errno
import signal
from typing import Final, final

from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult, ScriptRun
from lvskeeper.daemon.scripts.child import KILL_DELAY
from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptResult, ScriptRunner
from lvskeeper.daemon.specs.common import Script
from lvskeeper.probes.errors import one_line, timeout_detail

MAX_RUNNING: Final = 64
"""Scripts that run at a time."""
QUEUE_TIMEOUT: Final = 10.0
"""Seconds that a script waits for others to end."""
OUTPUT_SHOWN: Final = 80
"""Characters of the output's last line that a failure report includes."""


@final
class ScriptProber:
    """Runs scripts in a separate host, so that notify scripts do not wait for checks."""

    def __init__(self, *, kill_delay: float = KILL_DELAY) -> None:
        """*kill_delay* is the time from SIGTERM to SIGKILL, in seconds."""
        self._runs: Final = ScriptRunner(kill_delay=kill_delay)
        self._turns: Final = asyncio.Semaphore(MAX_RUNNING)

    async def close(self) -> None:
        """Stop the host and the running scripts."""
        await self._runs.close()

    async def probe(self, spec: CheckSpec) -> ProbeResult:
        """Run the script of *spec* once, for ``connect_timeout`` at most."""
        assert spec.script is not None
        try:
            async with asyncio.timeout(QUEUE_TIMEOUT):
                await self._turns.acquire()
        except TimeoutError:
            return ProbeResult(
                Phase.INTERNAL, f"{MAX_RUNNING} scripts are already running", QUEUE_TIMEOUT
            )
        given = spec.script
        script = Script(given.argv, given.user, given.group, given.rules)
        try:
            begin = asyncio.get_running_loop().time()
            end = await self._runs.run(
                script, spec.connect_timeout, options=RunOptions(secure=given.secure, examines=True)
            )
        finally:
            self._turns.release()
        phase, detail, weight = _interpret(end, given, spec.connect_timeout)
        elapsed = asyncio.get_running_loop().time() - begin
        killed = end.code == -signal.SIGKILL and not end.timed_out  # perhaps for lack of memory
        last = end.output.rpartition("\n")[2] if phase is Phase.STATUS else ""
        if output := one_line(last, OUTPUT_SHOWN):
            detail += f": {output}"
        number = errno.ENOMEM if killed else 0
        return ProbeResult(phase, detail, elapsed, weight=weight, errno=number, output=output)


def _interpret(end: ScriptResult, script: ScriptRun, limit: float) -> tuple[Phase, str, int | None]:
    """Return the phase, detail and weight for the result of a script."""
    if end.timed_out:
        return Phase.TIMEOUT, timeout_detail("running the script", limit), None
    if end.code is None:
        return Phase.INTERNAL, end.error if end.host else f"{script.argv[0]}: {end.error}", None
    if end.code == 0:
        return Phase.DONE, "", None
    if script.dynamic and end.code > 1:
        return Phase.DONE, "", end.code - 2
    ending = f"exit status {end.code}" if end.code > 0 else f"killed by signal {-end.code}"
    return Phase.STATUS, ending, None
