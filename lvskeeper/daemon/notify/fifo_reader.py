"""Runs the script that reads a named pipe, and restarts it when it ends."""

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable
from typing import Final, final

from msgspec.structs import replace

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


@final
class FifoReader:
    """The reader of one pipe, run by the script host.

    It ends with this process, because two readers would each get only half of the lines.
    """

    def __init__(
        self,
        script: Script,
        path: str,
        on_problem: Callable[[str], None],
        runner: ScriptRunner,
        *,
        secure: bool,
        pause: float = FIRST_RESTART_DELAY,
        owned: Callable[[], Awaitable[None]],
        after: "FifoReader | None" = None,
    ) -> None:
        """Start *script* with *path* as its last argument.

        First wait until the previous reader *after* has ended, and until *owned* returns, which
        means that the pipe has its configured owner.
        """
        self.script: Final = script
        self._path = path
        self._on_problem = on_problem
        self._runner = runner
        self.secure: Final = secure
        self._backoff = Backoff(pause, MAX_RESTART_DELAY, BACKOFF_RESET_DELAY)
        self._ending = asyncio.Event()
        self._stop = asyncio.Event()
        """Set some time after *ending*: the reader now gets a signal."""
        self._retry = asyncio.Event()
        self._task = asyncio.get_running_loop().create_task(self._run(after, owned))

    @property
    def gone(self) -> bool:
        """Whether it has ended for good."""
        return self._task.done()

    def end(self) -> None:
        """Let it read to the end of its pipe, then terminate it."""
        if not self._ending.is_set():
            self._ending.set()
            self._retry.set()
            asyncio.get_running_loop().call_later(EXIT_TIMEOUT, self._stop.set)

    def retry(self) -> None:
        """Start it now if it waits for its next start."""
        self._retry.set()

    async def ended(self) -> None:
        """Wait until it has ended: a few seconds at most after :meth:`end`."""
        await asyncio.wait({self._task})

    async def _run(self, after: "FifoReader | None", owned: Callable[[], Awaitable[None]]) -> None:
        if after is not None:
            await after.ended()
        await owned()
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
            name = self.script.argv[0]
            self._on_problem(f"reader {name} of FIFO {self._path} {_how(result)}; {again}")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._retry.wait()


def _how(result: ScriptResult) -> str:
    if result.code is None:
        return f"{'ended' if result.begun else 'cannot be started'}: {result.error}"
    if result.code >= 0:
        return f"ended: exit status {result.code}"
    names = {number.value: number.name for number in signal.Signals}
    return f"ended: killed by {names.get(-result.code, f'signal {-result.code}')}"
