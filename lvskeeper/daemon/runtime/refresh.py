"""Brings a fact up to date for a snapshot, without much delay or load."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from math import inf
from typing import Final, final

REFRESH_TIMEOUT: Final = 0.5
"""Seconds that a snapshot waits. After that it gets the earlier result, and the work goes on."""
SHARE: Final = 0.1
"""Largest share of time for the work."""


@final
class Refresh:
    """Runs *work*, which stores its own result; no pause lasts over *max_pause* seconds."""

    def __init__(self, work: Callable[[], Awaitable[object]], max_pause: float = inf) -> None:
        self._max_pause: Final = max_pause
        self._work: Final = work
        self._task: asyncio.Task[None] | None = None
        self._began = self._ended = -inf

    def start(self, share: float = SHARE) -> None:
        """Start the work, unless it runs, or would then take more than *share* of the time."""
        now = time.monotonic()
        if self._task is not None:
            due = self._began + (self._ended - self._began) / share
            if not self._task.done() or now < min(due, self._ended + self._max_pause):
                return
        self._began = self._ended = now
        self._task = asyncio.create_task(self._timed())

    async def run(self) -> None:
        """Start the work if its share of time allows that, and wait a moment for it."""
        self.start()
        assert self._task is not None
        left = self._began + REFRESH_TIMEOUT - time.monotonic()
        await asyncio.wait({self._task}, timeout=max(0.0, left))

    def cancel(self) -> None:
        """Stop the work, if it runs."""
        if self._task is not None:
            self._task.cancel()

    async def _timed(self) -> None:
        try:
            await self._work()
        finally:
            self._ended = time.monotonic()
