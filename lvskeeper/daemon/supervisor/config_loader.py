"""Loads the configuration file in a child process of the supervisor.

After a reload the process stays for a while, which makes the next reload much faster: it imports
nothing, and reads only the changed virtual servers again.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path
from socket import socket
from typing import Final, final

import msgspec

from lvskeeper.daemon.compile.load import loader_main
from lvskeeper.daemon.ipc.channel import Channel, FileDiagnostic, Loaded, LoadFile
from lvskeeper.daemon.ipc.requests import NOTHING
from lvskeeper.daemon.runtime.fork import ForkedChild, describe_status, fork_child, wait_for_exit
from lvskeeper.daemon.specs.common import Namespaces
from lvskeeper.daemon.specs.load_options import DEFAULT_OPTIONS, LoadOptions
from lvskeeper.errors import ExitStatus
from lvskeeper.units import format_duration

LOAD_TIMEOUT: Final = 120.0
"""Seconds that loading a file may take."""

IDLE_TIMEOUT: Final = 300.0
"""Seconds. How long the process waits for the next reload; it needs about 40 MB."""


@final
class _LoaderProcess:
    """A process that loads the file each time it is asked."""

    def __init__(self, child: ForkedChild, channel: Channel) -> None:
        self._child = child
        self._channel = channel

    @classmethod
    async def start(cls, main: Callable[[socket], int]) -> _LoaderProcess:
        """Start it; raise ``OSError`` if the machine allows no further process."""
        child = fork_child("loader", main, die_with_parent=True)
        return cls(child, await Channel.connect(child.sock))

    async def load(self, request: LoadFile) -> Loaded | None:
        """Return the result, or ``None`` if the process dies."""
        with contextlib.suppress(ConnectionError):
            await self._channel.send(request)
            return await self._channel.receive(msgspec.json.Decoder(Loaded))
        return None

    async def end(self) -> int:
        """End the process, and return its ``waitpid`` status."""
        self._channel.close()
        self._child.release()
        os.kill(self._child.pid, signal.SIGKILL)
        return await wait_for_exit(self._child.pid)


@final
class ConfigLoader:
    """Loads the configuration file, at the start and for each reload."""

    def __init__(self, file: Path, options: LoadOptions = DEFAULT_OPTIONS) -> None:
        self._file = file
        self._main = partial(loader_main, str(file), options)
        self._waiting: _LoaderProcess | None = None
        """The process of the last reload, if it is still there."""
        self._timer: asyncio.Task[None] | None = None
        """The task that ends the waiting process after IDLE_TIMEOUT."""

    async def load(
        self, running: Namespaces | None = None, *, servers: int = 0, allow_empty: bool = False
    ) -> Loaded:
        """Load the file and return the result.

        For a reload, *running* are the namespaces of this daemon, and the file must also fit the
        machine. *servers* is the number of virtual servers in force; if there are any, the file
        must have at least one, unless *allow_empty*. If the process dies, hangs or cannot be
        started, the result is an error, as for an invalid file.
        """
        try:
            async with asyncio.timeout(LOAD_TIMEOUT):
                return await self._load(LoadFile(allow_empty, servers), running)
        except TimeoutError:
            return self._failed(f"it took longer than {format_duration(LOAD_TIMEOUT)}")

    async def _load(self, request: LoadFile, running: Namespaces | None) -> Loaded:
        if (process := self._take_waiting()) is not None:
            loaded = await self._load_in(process, request, stay=True)
            if isinstance(loaded, Loaded):
                return loaded
            # The waiting process may have died long ago, for example from lack of memory, so retry
            # with a new one.
        try:
            process = await _LoaderProcess.start(self._main(running))
        except OSError as error:
            return self._failed(error.strerror or str(error))
        loaded = await self._load_in(process, request, stay=running is not None)
        return loaded if isinstance(loaded, Loaded) else self._failed(describe_status(loaded))

    async def close(self) -> None:
        """End the process."""
        if (process := self._take_waiting()) is not None:
            await process.end()

    async def _load_in(
        self, process: _LoaderProcess, request: LoadFile, *, stay: bool
    ) -> Loaded | int:
        """Return the result of *process*, or its exit status if it has none."""
        loaded, status = None, 0
        try:
            loaded = await process.load(request)
        finally:
            if loaded is None or not stay:
                status = await process.end()
        if loaded is None:
            return status
        if stay:
            self._waiting = process
            self._timer = asyncio.create_task(self._end_later(process))
        return loaded

    def _take_waiting(self) -> _LoaderProcess | None:
        process, self._waiting = self._waiting, None
        if process is not None and self._timer is not None:
            self._timer.cancel()
        return process

    async def _end_later(self, process: _LoaderProcess) -> None:
        await asyncio.sleep(IDLE_TIMEOUT)
        self._waiting = None
        await process.end()

    def _failed(self, why: str) -> Loaded:
        problem = f"{self._file}: loading it failed: {why}"
        return Loaded(
            NOTHING,
            (FileDiagnostic(problem, is_error=True),),
            f"{problem}\n",
            status=ExitStatus.INTERNAL,
        )
