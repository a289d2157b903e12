"""Starts and stops conntrackd, or connects to the administrator's conntrackd.

conntrackd exits with the IPVS process. If it is still running at startup, the IPVS process finds it
by its control socket in the runtime directory, and adopts it.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable
from math import inf
from pathlib import Path
from typing import Final, final

from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.core.sync.transfer.conntrackd import Figures, Link, Mode, Paths, Request, render
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.saved_file import write_whole
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.conntrack import conntrackd as kernel
from lvskeeper.kernel.conntrack.conntrackd import Conntrackd
from lvskeeper.kernel.conntrack.table_size import entry_limit
from lvskeeper.kernel.system.safe_paths import remove, write_file
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import Address, format_address, format_duration

START_TIMEOUT: Final = 10.0
"""Seconds that conntrackd has to answer after its start."""
END_TIMEOUT: Final = 5.0
"""Seconds that conntrackd has to end."""
STUCK_TIMEOUT: Final = 120.0
"""Seconds without an answer after which lvskeeper's conntrackd is killed and replaced.

Sending a million entries takes up to a minute, and conntrackd does not answer meanwhile.
"""
PAUSES: Final = (1.0, 60.0)
"""Seconds. First and longest pause before another start."""
LOG_LIMIT: Final = 1 << 20
POLL_INTERVAL: Final = 0.02

type Starter = Callable[[Path, Path], int]
"""Starts conntrackd with a configuration and a log file; returns its process id."""


@final
class ConntrackdProcess:
    """One conntrackd. Only one task at a time may use it."""

    def __init__(
        self, emit: Emit, run_dir: Path, spare_dir: Path | None, start: Starter = kernel.start
    ) -> None:
        """*spare_dir* takes conntrackd's files if *run_dir* is full or read-only."""
        self._emit = emit
        self._launch = start
        self._folders = run_dir, spare_dir or run_dir
        self._use(run_dir)
        self.left_out: tuple[Address, ...] = ()
        """The addresses whose connections it does not send after the next :meth:`start`."""
        self.reason = ""
        """Why it has failed, if no start has succeeded since."""
        self._since = inf
        """When it began to run, or failed; infinite before either."""
        self._child = 0
        """Process id of the conntrackd that this process started and has not reaped."""
        self.retry_at_once()

    def _use(self, folder: Path) -> None:
        self._paths = Paths(str(folder / "conntrackd.lock"), str(folder / "conntrackd.ctl"))
        self._config = folder / "conntrackd.conf"
        self._log = folder / "conntrackd.log"
        self._own = Conntrackd(Path(self._paths.socket))
        self.control = self._own

    @property
    def _has_run(self) -> bool:
        return self._since < inf and not self.reason

    def retry_at_once(self) -> None:
        """Forget the pauses after earlier failures."""
        self._backoff, self.next_try = Backoff(*PAUSES, stable_after=0.0), 0.0

    async def switch_to(self, spec: StateSyncSpec | None) -> None:
        """Prepare for :meth:`start` with *spec*; stop lvskeeper's conntrackd if it is unneeded."""
        if spec is None or spec.external:
            await self._end()
        self.control = Conntrackd(Path(spec.socket)) if spec and spec.external else self._own
        self.reason, self._since = "", inf

    async def start(self, spec: StateSyncSpec, mode: Mode) -> Figures:
        """Start or adopt conntrackd, or restart it for another *mode*; return its first figures.

        Raises :class:`OperatorError`.
        """
        how = "external" if spec.external else await self._start_own(spec, mode)
        figures = await self.control.figures()
        if not self._has_run:
            self._since = asyncio.get_running_loop().time()
            self._emit(events.StateSyncStarted(how, link_text(spec)))
        self.reason = ""
        return figures

    def lose(self, error: OperatorError, now: float) -> None:
        """Record that conntrackd has failed, report that once, and set :attr:`next_try`."""
        pause = self._backoff.next(now - self._since if self._has_run else 0.0)
        before, self.reason, self.next_try = self.reason, error.message, now + pause
        if not before:
            self._since = now
            reason = f"{error.message}. {error.hint}" if error.hint else error.message
            self._emit(events.StateSyncLost(reason, f"in {format_duration(pause)}"))

    def kill(self) -> None:
        """Kill conntrackd, because it has the wrong role and cannot be restarted.

        If a master's conntrackd only received, the peer would wrongly believe that it gets all
        connections.
        """
        if self._child:
            os.kill(self._child, signal.SIGKILL)

    def shorten_log(self) -> None:
        """Truncate the log if it exceeds its limit; conntrackd appends to it."""
        with contextlib.suppress(OSError):
            if self._log.stat().st_size > LOG_LIMIT:
                write_file(self._log, b"")

    async def _start_own(self, spec: StateSyncSpec, mode: Mode) -> str:
        await self._kill_stuck()
        if self._own.process():
            if _read(self._config) == self._text(spec, mode):
                return "adopted"
            await self._end(quiet=self._has_run)
        if self._child:
            # The child's request queue is so full that it accepts no connection. It still occupies
            # its port, so no other conntrackd can start.
            reason = f"conntrackd at {self._paths.socket}: it does not answer"
            raise OperatorError(reason, status=ExitStatus.KERNEL)
        try:
            self._write_files(self._folders[0], spec, mode)
        except OSError:  # a full disk must not end state sync: each take-over starts conntrackd
            self._write_files(self._folders[1], spec, mode)
        # A vfork takes some milliseconds, so do it outside the event loop.
        self._child = await asyncio.to_thread(self._launch, self._config, self._log)
        await self._await_answer(self._child)
        kernel.lower_priority(self._child)
        return "started"

    def _write_files(self, folder: Path, spec: StateSyncSpec, mode: Mode) -> None:
        self._use(folder)
        # A killed conntrackd leaves its lock file, which would keep a new one from starting.
        remove(self._paths.lock)
        write_whole(self._config, os.fsencode(self._text(spec, mode)), mode=0o644)

    def _text(self, spec: StateSyncSpec, mode: Mode) -> str:
        return render(
            link_of(spec),
            self._paths,
            entry_limit(),
            mode,
            self.left_out,
            hides=bool(spec.copy_after),
            protocols=kernel.filtered_protocols(),
        )

    async def _kill_stuck(self) -> None:
        """Kill a conntrackd that has not answered for too long; it would not end by itself."""
        process = self._child or self._own.process()
        now = asyncio.get_running_loop().time()
        if not (process and self.reason and now - self._since >= STUCK_TIMEOUT):
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
        await self._await_end()

    async def _await_end(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_TIMEOUT):
                while self._child or self._own.process():  # it may not be a child
                    await asyncio.sleep(POLL_INTERVAL)
                    self.reap()

    def reap(self) -> None:
        """Collect the exit status of a conntrackd that has ended."""
        if self._child and kernel.ended(self._child):
            self._child = 0

    async def _await_answer(self, child: int) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(START_TIMEOUT):
                while self._child:
                    # Require an answer: conntrackd listens for a moment even if its start fails.
                    if self._own.process() == child:
                        with contextlib.suppress(OperatorError):
                            await self._own.figures()
                            return
                    await asyncio.sleep(POLL_INTERVAL)
                    self.reap()
        if self._child:
            os.kill(child, signal.SIGKILL)
        # The first error is the cause of the others.
        errors = [line for line in _read(self._log).splitlines() if not _is_harmless(line)]
        reason = errors[0].rpartition("] ")[2] if errors else "it wrote no error"
        raise OperatorError(f"conntrackd does not start: {reason}", status=ExitStatus.KERNEL)

    async def _end(self, *, quiet: bool = False) -> None:
        """Stop the conntrackd of the runtime directory, if one is running."""
        if not self._own.process():
            return
        with contextlib.suppress(OperatorError):
            await self._own.query(Request.KILL)
        await self._await_end()
        if not quiet:
            self._emit(events.StateSyncStopped())


def link_of(spec: StateSyncSpec) -> Link:
    """Return the connection to the peer."""
    assert spec.address is not None
    return Link(spec.interface, spec.address, spec.peer, spec.group, spec.port, spec.several)


def link_text(spec: StateSyncSpec) -> str:
    """Return the connection to the peer in words."""
    if spec.external:
        return spec.socket
    assert spec.address is not None
    other = spec.peer or spec.group
    assert other is not None
    return f"{spec.interface} {format_address(spec.address)} to {format_address(other)}"


def _read(path: Path) -> str:
    try:
        with path.open(encoding="utf-8", errors="replace") as file:
            return file.read(LOG_LIMIT)
    except OSError:
        return ""


def _is_harmless(line: str) -> bool:
    """Return whether conntrackd goes on after this *line*, as it does without its priority."""
    return "[notice]" in line or "scheduler configuration failed" in line
