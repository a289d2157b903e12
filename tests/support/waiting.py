"""Waiting for changes that send no notification: in other processes, and in the kernel."""

import asyncio
import time
from collections.abc import Callable
from typing import Final

LIMIT: Final = 60.0
"""Seconds for any wait of a test. Only a fault may reach it, also on a very busy machine.

A process whose end a test waits for must not end by itself within this time: ``sleep 1000``.
"""
PAUSE: Final = 0.01
LONGEST_PAUSE: Final = 0.1


def _pause(shortest: float, began: float) -> float:
    """Return the pause after a poll: a poll that runs programs would else fill a processor."""
    return max(shortest, min(4 * (time.perf_counter() - began), LONGEST_PAUSE))


async def until(condition: Callable[[], object], limit: float = LIMIT) -> None:
    """Let the loop go on until *condition* holds; raise ``TimeoutError`` after *limit* seconds."""
    async with asyncio.timeout(limit):
        began = time.perf_counter()
        while not condition():
            await asyncio.sleep(_pause(PAUSE, began))
            began = time.perf_counter()


def wait_until(
    condition: Callable[[], object],
    complaint: str | Callable[[], str] = "it did not come to pass",
    *,
    limit: float = LIMIT,
    pause: float = PAUSE,
) -> None:
    """Wait until *condition* holds; fail with *complaint* after *limit* seconds."""
    deadline = time.monotonic() + limit
    began = time.perf_counter()
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(complaint if isinstance(complaint, str) else complaint())
        time.sleep(_pause(pause, began))
        began = time.perf_counter()
