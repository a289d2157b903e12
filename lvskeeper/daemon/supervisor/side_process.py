"""Starts, restarts, reloads and stops a side process: control, checks, snmp or overload.

Unlike a role, a side process cannot refuse a configuration, and no start or reload waits for it to
come up.
"""

import asyncio
import socket
import time
from abc import ABC, abstractmethod
from typing import ClassVar, Final

from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.fork import ForkedChild, describe_status, end_child, fork_child
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration

STABLE_AFTER: Final = 60.0
"""Seconds. After a process that has lived so long, the restart delays begin again."""


class SideProcess(ABC):
    """Keeps one child process running, from the first :meth:`apply` until :meth:`close`."""

    NAME: ClassVar[str]
    END_TIMEOUT: ClassVar[float]
    """Seconds. How long the process may take to exit after its channel was closed."""
    MIN_RESTART_DELAY: ClassVar[float] = 0.5
    MAX_RESTART_DELAY: ClassVar[float] = 30.0
    DIES_WITH_PARENT: ClassVar[bool] = True

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._running: asyncio.Task[None] | None = None

    async def apply(self, loaded: Loaded, tasks: asyncio.TaskGroup) -> None:
        """Serve the configuration *loaded*, which the roles have applied."""
        self._tasks = tasks
        await self._configure(loaded)
        if self._running is None:
            self._running = tasks.create_task(self._keep_running())

    async def close(self) -> None:
        """End the process."""
        running, self._running = self._running, None
        if running is not None:
            running.cancel()
            await asyncio.wait({running})

    async def _keep_running(self) -> None:
        backoff = Backoff(self.MIN_RESTART_DELAY, self.MAX_RESTART_DELAY, STABLE_AFTER)
        while True:
            await self._wait_until_needed()
            born = time.monotonic()
            failure = await self._run_once()
            lived = time.monotonic() - born
            if failure:
                pause = backoff.next(lived)
                self._on_failure(failure, pause)
                await asyncio.sleep(pause)
            else:
                self._on_finished(lived)

    async def _run_once(self) -> str:
        """Run one process to its end; return why it has failed, or nothing if it has finished."""
        try:
            child = self._fork()
        except OSError as error:
            return error.strerror or str(error)
        try:
            await self._serve(child)
        finally:
            child.release()
            status = await end_child(child, self.END_TIMEOUT)
        return self._failure_of(status)

    # -- what each kind of process defines

    @abstractmethod
    def _main(self, sock: socket.socket) -> int:
        """Run in the child, with its end of the channel; return the exit status."""

    @abstractmethod
    async def _serve(self, child: ForkedChild) -> None:
        """Talk to *child* until it has ended or is stuck; always close its channel."""

    # -- what it may change

    async def _configure(self, loaded: Loaded) -> None:  # noqa: B027 - optional
        """Keep what later processes need of *loaded*, and inform the running process."""

    async def _wait_until_needed(self) -> None:  # noqa: B027 - optional
        """Return when the next process must start."""

    def _fork(self) -> ForkedChild:
        return fork_child(self.NAME, self._main, die_with_parent=self.DIES_WITH_PARENT)

    def _failure_of(self, status: int) -> str:
        """Return why the process has failed; by default, each end is a failure."""
        return describe_status(status)

    def _on_failure(self, failure: str, pause: float) -> None:
        self._emit(events.RoleDied(self.NAME, failure, format_duration(pause)))

    def _on_finished(self, lived: float) -> None:  # noqa: B027 - optional
        """Note that a process has ended without a failure, after *lived* seconds."""
