"""Stores events in the state directory, with a short-lived child process for each burst.

This way a slow disk delays nothing, and no process uses memory while there are no events.
"""

import asyncio
import contextlib
import os
import signal
import socket
from pathlib import Path
from typing import Final, final

from lvskeeper.daemon.runtime.fork import fork_child, wait_for_exit
from lvskeeper.observe.logs.event_store import store_events

BATCH_INTERVAL: Final = 0.25
"""Seconds between two batches."""
STAY: Final = 4
"""Batch intervals without events before the process exits; a fork costs more than many batches."""
READ_SIZE: Final = 1 << 20
MAX_WAITING: Final = 4 << 20
"""Most bytes that wait for a slow disk. Further events appear only in the log."""
RETRY_INTERVAL: Final = 5.0
"""Seconds until the last event is written again, so that the problem ends without a new event."""
STOP_TIMEOUT: Final = 2.0
"""Seconds allowed for writing the last events at a stop."""


@final
class EventWriter:
    """Writes into *folder*."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.problem = ""
        """Why the last events could not be stored."""
        self._waiting = bytearray()
        self._writing: asyncio.Task[None] | None = None
        self._closing = asyncio.Event()
        self._last = b""
        self._retry: asyncio.Handle | None = None

    def write(self, line: bytes) -> None:
        """Store *line* soon."""
        if len(self._waiting) < MAX_WAITING and not self._closing.is_set():
            self._waiting += line
            self._last = line
            if self._retry is not None:
                self._retry.cancel()
            if self._writing is None or self._writing.done():
                self._writing = asyncio.create_task(self._write_all())

    async def close(self) -> None:
        """Store the queued events, and accept no more."""
        self._closing.set()
        if self._writing is not None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._writing, STOP_TIMEOUT)

    async def _write_all(self) -> None:
        while self._waiting:
            try:
                await self._write_burst()
            except OSError:  # the fork failed
                if self._closing.is_set():
                    return
            if self._waiting:
                await self._pause()
        if self.problem:
            self._retry = asyncio.get_running_loop().call_later(
                RETRY_INTERVAL, self.write, self._last
            )

    async def _write_burst(self) -> None:
        child = fork_child("events", self._store)
        try:
            with contextlib.suppress(ConnectionError), child.sock:  # the child may be killed
                await self._feed(child.sock)
            code = os.waitstatus_to_exitcode(await wait_for_exit(child.pid))
            self.problem = f"{self._folder}: {os.strerror(code)}" if code > 0 else ""
        except asyncio.CancelledError:
            os.kill(child.pid, signal.SIGKILL)
            raise
        finally:
            child.release()

    async def _feed(self, channel: socket.socket) -> None:
        channel.setblocking(False)
        empty = 0
        while self._waiting or (empty < STAY and not self._closing.is_set()):
            batch = bytes(self._waiting)
            empty = 0 if batch else empty + 1
            await asyncio.get_running_loop().sock_sendall(channel, batch)
            del self._waiting[: len(batch)]
            await self._pause()

    async def _pause(self) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._closing.wait(), BATCH_INTERVAL)

    def _store(self, channel: socket.socket) -> int:
        """Store all that arrives; the exit status is the error number of the last write."""
        # Close inherited descriptors, so that a process stuck on the disk does not hold the runtime
        # directory's lock and block the next daemon.
        os.dup2(channel.fileno(), 0)
        os.closerange(3, os.sysconf("SC_OPEN_MAX"))
        rest, failure = b"", 0
        while data := os.read(0, READ_SIZE):
            lines, end, rest = (rest + data).rpartition(b"\n")
            if end:
                failure = store_events(self._folder, lines + end)
        return failure
