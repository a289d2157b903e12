"""Runs programs in the script host and waits for each of them, with a time limit.

:mod:`lvskeeper.daemon.scripts.host` starts them, so that a role never forks and never looks up a
user or a file.
"""

import asyncio
import contextlib
import signal
from collections.abc import Callable, Mapping, Sequence
from typing import Final, assert_never, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.daemon.scripts.child import KILL_DELAY, first_of
from lvskeeper.daemon.scripts.host import PLAIN, Ended, RunOptions, Started, Unstarted
from lvskeeper.daemon.scripts.host_client import Answer, Lost, ScriptHostClient
from lvskeeper.daemon.specs.common import Script
from lvskeeper.errors import ExitStatus, OperatorError

TRUSTED: Final = RunOptions(trusted=True)


@final
class ScriptResult(Struct, frozen=True):
    """The result of a script: a *code*, or the reason why there is none."""

    code: int | None = None
    """Exit status, or the negative number of the signal that ended it."""
    timed_out: bool = False
    seconds: float = 0.0
    output: str = ""
    """The end of its standard output and error."""
    error: str = ""
    """Why it could not be started or ended, as text."""
    host: bool = False
    """The error is one of the script host, not of the script."""
    begun: bool = True
    """Whether it has started at all."""


@final
class _Run:
    """The state of one run."""

    def __init__(self, on_start: Callable[[], None]) -> None:
        self._on_start: Final = on_start
        self.begun: Final = asyncio.Event()
        """It has started, or never will."""
        self.ended: Final[asyncio.Future[ScriptResult]] = asyncio.get_running_loop().create_future()
        self.started = False

    def on_answer(self, answer: Answer) -> None:
        match answer:
            case Started():
                self.started = True
                self._on_start()
            case Ended(code=code, output=output):
                self._end(ScriptResult(code, output=output))
            case Unstarted(reason=reason):
                self._end(ScriptResult(error=reason))
            case Lost(reason):
                self._end(ScriptResult(error=f"the script host failed: {reason}", host=True))
            case _:
                assert_never(answer)
        self.begun.set()

    def _end(self, result: ScriptResult) -> None:
        self.ended.set_result(replace(result, begun=self.started))


@final
class ScriptRunner:
    """Starts a script host with the first script, and keeps it until :meth:`close`."""

    def __init__(self, *, kill_delay: float = KILL_DELAY) -> None:
        """*kill_delay* is the time from SIGTERM to SIGKILL, in seconds."""
        self._was_ready: Final = asyncio.Event()
        self._host: Final = ScriptHostClient(self._was_ready.set)
        self._kill_delay: Final = kill_delay
        self._closed = False

    async def close(self) -> None:
        """End the host and the scripts that still run."""
        self._closed = True
        await self._host.close()

    def prepare(self) -> None:
        """Start the host now, so that the first script need not wait for it."""
        self._host.start()

    async def wait_for_host(self, limit: float) -> None:
        """Start the host, and wait up to *limit* seconds until it is ready for the first time."""
        self._host.start()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._was_ready.wait(), limit)

    async def run(
        self,
        script: Script,
        limit: float | None,
        facts: Mapping[str, str] | None = None,
        *,
        text: str = "",
        stop: asyncio.Event | None = None,
        options: RunOptions = PLAIN,
        on_start: Callable[[], None] = lambda: None,
    ) -> ScriptResult:
        """Run *script* for *limit* seconds at most, then end its process group; return the result.

        *facts* become its environment, *text* is its standard input. *stop* ends it earlier.
        Cancelling ends it without waiting. *on_start* is called when its process exists.
        """
        stop = stop or asyncio.Event()

        def start(on_answer: Callable[[Answer], None]) -> int:
            self._host.start()
            return self._host.run(script, options, on_answer, facts=dict(facts or {}), text=text)

        result = await self._run_once(_Run(on_start), start, limit, stop, detached=options.detached)
        if result.host and not result.begun and not stop.is_set():
            # It has not started yet, so the next host can run it.
            result = await self._run_once(
                _Run(on_start), start, limit, stop, detached=options.detached
            )
        return result

    async def run_program(
        self, argv: Sequence[str], data: bytes, time_limit: float
    ) -> tuple[int, bytes, str]:
        """Run a program of the system, such as nft, with *data* as its standard input.

        Return its exit status, an empty text, and the end of its output. Raises ``TimeoutError``
        after *time_limit* seconds, and ``OperatorError`` if it cannot be run.
        """
        script = Script(tuple(argv))
        async with asyncio.timeout(time_limit):  # includes the start of a host
            result = await self.run(script, time_limit, text=data.decode(), options=TRUSTED)
        if result.timed_out:
            raise TimeoutError
        if result.code is None:
            raise OperatorError(f"cannot run {argv[0]}: {result.error}", status=ExitStatus.KERNEL)
        return result.code, b"", result.output

    async def _run_once(
        self,
        run: _Run,
        start: Callable[[Callable[[Answer], None]], int],
        limit: float | None,
        stop: asyncio.Event,
        *,
        detached: bool,
    ) -> ScriptResult:
        """Start *run* and return its result; end it by force at the limit."""
        if self._closed:
            return ScriptResult(error="scripts are no longer run", host=True, begun=False)
        loop = asyncio.get_running_loop()
        began = loop.time()
        number = start(run.on_answer)
        begun = asyncio.ensure_future(run.begun.wait())
        stopped = asyncio.ensure_future(stop.wait())
        try:
            await first_of(begun, stopped, limit=None)
            if not begun.done():
                return ScriptResult(error="it did not start before the stop", begun=False)
            await first_of(run.ended, stopped, limit=limit)
            late = not run.ended.done()
            if late and detached:
                return ScriptResult(error="it still ran at the stop, and got SIGTERM")
            for what in (signal.SIGTERM, signal.SIGKILL):
                if not run.ended.done():
                    self._host.signal(number, what)
                    await asyncio.wait({run.ended}, timeout=self._kill_delay)
        finally:
            begun.cancel()
            stopped.cancel()
            self._host.abandon(number)  # this does nothing if it has ended
        seconds = loop.time() - began
        if run.ended.done():
            return replace(run.ended.result(), timed_out=late, seconds=seconds)
        error = "it is stuck in the kernel and ignores SIGKILL"
        return ScriptResult(timed_out=True, error=error, seconds=seconds)
