"""Yields to the event loop during long computations, and lets regular work share wake-ups."""

import asyncio
import time
from typing import Final, final

TIME_SLICE: Final = 0.005
"""Seconds of work until other tasks get their turn."""
LONGEST_SLICE: Final = 0.05
"""Seconds. While other tasks are slow, a slice lasts as long as they did, up to this."""
STEP: Final = 0.1
"""Seconds. Regular work begins at multiples of this: a wake-up costs more than most of it."""


def in_step(pause: float, now: float) -> float:
    """Return about *pause*, so that it ends at a multiple of :data:`STEP`; a short one stays."""
    return pause if pause < STEP else round((now + pause) / STEP) * STEP - now


@final
class TimeSlice:
    """Measures the time of one long computation, from the object's creation."""

    def __init__(self) -> None:
        self._end = time.monotonic() + TIME_SLICE

    async def yield_if_used(self) -> None:
        """Yield to other tasks if the time slice is used up; call this at each step."""
        if (paused := time.monotonic()) > self._end:
            await asyncio.sleep(0)
            # After one yield this task would still run before waiting timers and sockets.
            await asyncio.sleep(0)
            now = time.monotonic()
            self._end = now + min(max(TIME_SLICE, now - paused), LONGEST_SLICE)
