"""Starts and stops conntrackd, or connects to the administrator's conntrackd.

conntrackd exits with the IPVS process. If it is still running at startup, the IPVS process finds it
by its control socket in the runtime directory, and adopts it.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable
from enum import Enum, auto
from pathlib import Path
from typing import Final, TypeAlias, final

from lvskeeper.core.fullnat.conntrackd import ExchangeRole, Figures, Link, Paths, render
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.saved_file import write_whole
from lvskeeper.daemon.specs.director import StateSyncSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.conntrack import conntrackd as kernel
from lvskeeper.kernel.conntrack.conntrackd import Conntrackd, Request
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

Starter: TypeAlias = Callable[[Path, Path], int]
"""Starts conntrackd with a configuration and a log file; returns its process id."""


@final
class State(Enum):
    """What is known of conntrackd."""

    STOPPED = auto()
    """No conntrackd is configured."""
    STARTING = auto()
    """It has neither answered nor failed under this configuration."""
    RUNNING = auto()
    LOST = auto()
    """It has failed, and no start has succeeded since."""


@final
class ConntrackdProcess:
    """One conntrackd. Only one task at a time may use it."""

    def __init__(self, emit: Emit, run_dir: Path, start: Starter, spare_dir: Path | None) -> None:
        """*spare_dir* takes conntrackd's files if *run_dir* is full or read-only."""
        self._emit = emit
        self._launch = start
        self._run_dir, self._spare_dir = run_dir, spare_dir or run_dir
        self._use(run_dir)
        self.state = State.STOPPED
        self.part: ExchangeRole | None = None
        """The role for which conntrackd was started."""
        self.left_out: tuple[Address, ...] = ()
        """The addresses whose connections it does not send after the next :meth:`start`."""
        self.reason = ""
        """Why it is lost."""
        self._since = 0.0
        """When it began to run, or was lost."""
        self._child = 0
        """Process id of the conntrackd that this process started and has not reaped."""
        self.retry_at_once()

    def _use(self, folder: Path) -> None:
        self._paths = Paths(str(folder / "conntrackd.lock"), str(folder / "conntrackd.ctl"))
        self._config = folder / "conntrackd.conf"
        self._log = folder / "conntrackd.log"
        self._own = Conntrackd(Path(self._paths.socket))
        self.control = self._own

    def retry_at_once(self) -> None:
        """Forget the pauses after earlier failures."""
        self._backoff, self.next_try = Backoff(*PAUSES, stable_after=0.0), 0.0

    async def switch_to(self, spec: StateSyncSpec | None) -> None:
        """Prepare for :meth:`start` with *spec*; stop lvskeeper's conntrackd if it is unneeded."""
        if spec is None or spec.external:
            await self._end()
        self.control = Conntrackd(Path(spec.socket)) if spec and spec.external else self._own
        self.state = State.STOPPED if spec is None else State.STARTING

    async def start(self, spec: StateSyncSpec, part: ExchangeRole) -> Figures:
        """Start or adopt conntrackd, or restart it for another *part*; return its first figures.

        Raises :class:`OperatorError`.
        """
        how = "external" if spec.external else await self._start_own(spec, part)
        figures = await self.control.figures()
        if self.state is not State.RUNNING:
            self._since = asyncio.get_running_loop().time()
            self._emit(events.StateSyncStarted(how, link_text(spec)))
        self.state, self.reason, self.part = State.RUNNING, "", part
        return figures

    def lose(self, error: OperatorError, now: float) -> None:
        """Record that conntrackd has failed, report that once, and set :attr:`next_try`."""
        pause = self._backoff.next(now - self._since if self.state is State.RUNNING else 0.0)
        self.reason, self.next_try = error.message, now + pause
        if self.state is not State.LOST:
            self.state, self._since = State.LOST, now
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

    async def _start_own(self, spec: StateSyncSpec, part: ExchangeRole) -> str:
        await self._kill_stuck()
        if self._own.process():
            if _read(self._config) == self._text(spec, part):
                return "adopted"
            await self._end(quiet=self.state is State.RUNNING)
        if self._child:
            # The child's request queue is so full that it accepts no connection. It still occupies
            # its port, so no other conntrackd can start.
            reason = f"conntrackd at {self._paths.socket}: it does not answer"
            raise OperatorError(reason, status=ExitStatus.KERNEL)
        try:
            self._write_files(self._run_dir, spec, part)
        except OSError:  # a full disk must not end state sync: each take-over starts conntrackd
            self._write_files(self._spare_dir, spec, part)
        # A vfork takes some milliseconds, so do it outside the event loop.
        self._child = await asyncio.to_thread(self._launch, self._config, self._log)
        await self._await_answer(self._child)
        kernel.lower_priority(self._child)
        return "started"

    def _write_files(self, folder: Path, spec: StateSyncSpec, part: ExchangeRole) -> None:
        self._use(folder)
        # A killed conntrackd leaves its lock file, which would keep a new one from starting.
        remove(self._paths.lock)
        write_whole(self._config, os.fsencode(self._text(spec, part)), mode=0o644)

    def _text(self, spec: StateSyncSpec, part: ExchangeRole) -> str:
        hides = bool(spec.copy_after)
        return render(link_of(spec), self._paths, entry_limit(), part, self.left_out, hides=hides)

    async def _kill_stuck(self) -> None:
        """Kill a conntrackd that has not answered for too long; it would not end by itself."""
        process = self._child or self._own.process()
        now = asyncio.get_running_loop().time()
        if not (process and self.state is State.LOST and now - self._since >= STUCK_TIMEOUT):
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_TIMEOUT):
                while self._child or self._own.process():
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
        errors = [line for line in _read(self._log).splitlines() if "[notice]" not in line]
        reason = errors[0].rpartition("] ")[2] if errors else "it wrote no error"
        raise OperatorError(f"conntrackd does not start: {reason}", status=ExitStatus.KERNEL)

    async def _end(self, *, quiet: bool = False) -> None:
        """Stop the conntrackd of the runtime directory, if one is running."""
        if not self._own.process():
            return
        with contextlib.suppress(OperatorError):
            await self._own.query(Request.KILL)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_TIMEOUT):
                while self._child or self._own.process():  # it may not be a child
                    await asyncio.sleep(POLL_INTERVAL)
                    self.reap()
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
