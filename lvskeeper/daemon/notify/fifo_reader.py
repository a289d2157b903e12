"""Runs the script that reads a named pipe, and restarts it when it ends."""

import asyncio
import contextlib
import signal
from collections.abc import Callable
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.daemon.notify.fifo import POLL_INTERVAL, FifoWriter
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptResult, ScriptRunner
from lvskeeper.daemon.specs.common import Script
from lvskeeper.units import format_duration

FIRST_RESTART_DELAY: Final = 1.0
MAX_RESTART_DELAY: Final = 60.0
BACKOFF_RESET_DELAY: Final = 60.0
"""Seconds. A reader that ran for longer restarts after the shortest pause."""
EXIT_TIMEOUT: Final = 0.5
"""Seconds that a reader gets to exit by itself at the end of its pipe."""
DRAIN_TIMEOUT: Final = 5.0
"""Seconds that a reader gets at a restart to take the lines in its pipe; the next gets the rest."""


@final
class FifoReader:
    """The reader of one pipe, run by the script host.

    It ends with this process, because two readers would each get only half of the lines.
    """

    def __init__(
        self,
        script: Script,
        writer: FifoWriter,
        on_problem: Callable[[str], None],
        runner: ScriptRunner,
        *,
        secure: bool,
        pause: float = FIRST_RESTART_DELAY,
        after: FifoReader | None = None,
    ) -> None:
        """Start *script* with the path of *writer* as its last argument.

        First wait until the previous reader *after* has ended, and the pipe has its owner.
        """
        self.script: Final = script
        self._writer = writer
        self._path = writer.path
        self._on_problem = on_problem
        self._runner = runner
        self.secure: Final = secure
        self._backoff = Backoff(pause, MAX_RESTART_DELAY, BACKOFF_RESET_DELAY)
        self._ending = asyncio.Event()
        self._stop = asyncio.Event()
        """Set some time after *ending*: the reader now gets a signal."""
        self._retry = asyncio.Event()
        self.problem = ""
        """How it has failed, while it waits for its next start."""
        self._task = asyncio.get_running_loop().create_task(self._run(after))

    @property
    def gone(self) -> bool:
        """Whether it has ended for good."""
        return self._task.done()

    def end(self, *, drain: bool = False) -> None:
        """Let it read to the end of its pipe, then terminate it.

        With *drain*, its time for that begins when the pipe is empty.
        """
        if not self._ending.is_set():
            self._ending.set()
            self._retry.set()
            timeout = DRAIN_TIMEOUT if drain else 0.0
            self._stop_when_drained(asyncio.get_running_loop().time() + timeout)

    def _stop_when_drained(self, deadline: float) -> None:
        loop = asyncio.get_running_loop()
        if loop.time() < deadline and not self.gone and self._writer.has_unread():
            loop.call_later(POLL_INTERVAL, self._stop_when_drained, deadline)
        else:
            loop.call_later(EXIT_TIMEOUT, self._stop.set)

    def retry(self) -> None:
        """Start it now if it waits for its next start."""
        self._retry.set()

    async def ended(self) -> None:
        """Wait until it has ended: a few seconds at most after :meth:`end`."""
        await asyncio.wait({self._task})

    async def _run(self, after: FifoReader | None) -> None:
        if after is not None:
            await after.ended()
        await self._writer.prepare_reader()
        script = replace(self.script, argv=(*self.script.argv, self._path))
        while not self._ending.is_set():
            self._retry.clear()
            result = await self._runner.run(
                script, None, stop=self._stop, options=RunOptions(secure=self.secure, alone=True)
            )
            if self._ending.is_set():
                return
            pause = self._backoff.next(result.seconds)
            again = f"it is started again in {format_duration(pause)}"
            how = f"reader {self.script.argv[0]} of FIFO {self._path} {_how(result)}"
            self._on_problem(f"{how}; {again}")
            self.problem = "" if result.code == 0 else how
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._retry.wait()
            self.problem = ""


def _how(result: ScriptResult) -> str:
    if result.code is None:
        return f"{'ended' if result.begun else 'cannot be started'}: {result.error}"
    if result.code >= 0:
        return f"ended: exit status {result.code}"
    names = {number.value: number.name for number in signal.Signals}
    return f"ended: killed by {names.get(-result.code, f'signal {-result.code}')}"
