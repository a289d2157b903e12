"""Stores events in the state directory, each batch in a short process of its own.

So a slow disk delays nothing, and no process holds memory while nothing happens.
"""

import asyncio
import contextlib
import os
import signal
import socket
from pathlib import Path
from typing import Final, final

from lvskeeper.daemon.runtime.fork import fork_child, wait_for_exit
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.logs.event_store import store_events

PAUSE: Final = 0.25
"""Seconds between two batches."""
MAX_WAITING: Final = 4 << 20
"""Bytes that wait for a slow disk. Further events are only in the log."""
PATIENCE: Final = 2.0
"""Seconds for the last events at a stop."""


@final
class EventWriter:
    """Writes into *folder*."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._waiting = bytearray()
        self._writing: asyncio.Task[None] | None = None
        self._closing = asyncio.Event()

    def write(self, line: bytes) -> None:
        """Store *line* soon."""
        if len(self._waiting) < MAX_WAITING and not self._closing.is_set():
            self._waiting += line
            if self._writing is None or self._writing.done():
                self._writing = asyncio.create_task(self._write_all())

    async def close(self) -> None:
        """Store what waits, and nothing after it."""
        self._closing.set()
        if self._writing is not None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._writing, PATIENCE)

    async def _write_all(self) -> None:
        while self._waiting:
            try:
                await self._write_batch()
            except OSError:  # no further process is allowed now
                if self._closing.is_set():
                    return
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._closing.wait(), PAUSE)

    async def _write_batch(self) -> None:
        child = fork_child("events", self._store)
        self._waiting.clear()
        child.release()
        child.sock.close()
        try:
            await wait_for_exit(child.pid)
        except asyncio.CancelledError:
            os.kill(child.pid, signal.SIGKILL)
            raise

    def _store(self, _channel: socket.socket) -> int:
        # A disk that hangs must not keep the lock of the runtime directory from the next daemon.
        os.closerange(3, os.sysconf("SC_OPEN_MAX"))
        store_events(self._folder, bytes(self._waiting))
        return ExitStatus.OK
