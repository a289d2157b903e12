"""Lets requests take turns, so that many clients of a listener delay nothing else."""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final, final

CPU_FACTOR: Final = 3.0
"""The roles work for an answer too, about twice as long as this process."""


@final
class Turns[Answer]:
    """Does one piece of work at a time, and then pauses for as long as it has kept the CPU busy."""

    def __init__(self) -> None:
        self._turn: Final = asyncio.Lock()
        self._rest_until = 0.0
        self._waiting: dict[str, asyncio.Task[Answer]] = {}
        self._clients: Counter[asyncio.Task[Answer]] = Counter()

    async def share(self, key: str, work: Callable[[], Awaitable[Answer]]) -> Answer:
        """Return the result of *work*, or of the work with the same *key* that waits already."""
        if (task := self._waiting.get(key)) is None:
            task = self._waiting[key] = asyncio.create_task(self._work(key, work))
        self._clients[task] += 1
        try:
            return await asyncio.shield(task)
        finally:
            self._clients[task] -= 1
            if not self._clients[task]:
                del self._clients[task]
                if self._waiting.get(key) is task:  # its last client has left before its turn
                    self._waiting.pop(key).cancel()

    async def _work(self, key: str, work: Callable[[], Awaitable[Answer]]) -> Answer:
        async with self._turn:
            await asyncio.sleep(self._rest_until - time.monotonic())
            del self._waiting[key]
            began, used = time.monotonic(), time.process_time()
            try:
                return await work()
            finally:
                # Waiting for a frozen process is no work.
                now, busy = time.monotonic(), CPU_FACTOR * (time.process_time() - used)
                self._rest_until = now + min(now - began, busy)
