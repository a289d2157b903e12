"""Yields to the event loop during long computations, and lets regular work share wake-ups."""

import asyncio
import time
from typing import Final, final

YIELD_INTERVAL: Final = 0.005
"""Seconds of work until other tasks get their turn."""
MAX_YIELD_INTERVAL: Final = 0.05
"""Seconds. Longest slice: after slow tasks, the next slice lasts as long as they did."""
WAKE_INTERVAL: Final = 0.1
"""Seconds. Periodic work starts at multiples of this: a wake-up costs more than most such work."""


def in_step(pause: float, now: float, step: float = WAKE_INTERVAL) -> float:
    """Round *pause* so that it ends at a multiple of *step*, unless it is shorter."""
    return pause if pause < step else round((now + pause) / step) * step - now


@final
class TimeSlice:
    """Measures the time of one long computation, from the object's creation."""

    def __init__(self) -> None:
        self._end = time.monotonic() + YIELD_INTERVAL

    async def yield_if_used(self) -> None:
        """Yield to other tasks if the time slice is used up; call this at each step."""
        if (paused := time.monotonic()) > self._end:
            await asyncio.sleep(0)
            # After one yield this task would still run before waiting timers and sockets.
            await asyncio.sleep(0)
            now = time.monotonic()
            self._end = now + min(max(YIELD_INTERVAL, now - paused), MAX_YIELD_INTERVAL)
