"""Reports how many packets were held after a take-over, from counters of the nftables table."""

from collections.abc import Callable
from math import inf
from typing import Final, final

from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration

type Held = tuple[int, int]
"""Packets of real servers and of clients that were held since the table was created."""

NOTHING: Final[Held] = (0, 0)


@final
class TakeoverHoldReport:
    """Reports held packets. *held* reads the counters; ``None`` if no table can hold packets."""

    def __init__(self, emit: Emit, held: Callable[[], Held | None]) -> None:
        self._emit = emit
        self._held = held
        self._before = NOTHING
        self._seconds = 0.0
        self._until = inf

    def begin(self, seconds: float, now: float) -> str:
        """Record that a hold began at *now*; return its duration in words."""
        if not seconds or self._held() is None:
            return "off"
        self._seconds, self._until = seconds, now + seconds
        return format_duration(seconds)

    def poll(self, now: float) -> None:
        """Read the counters, and report their growth once a hold has ended."""
        held = self._held() or NOTHING
        if self._until == inf:
            # The router starts the hold before this process learns of it, so measure from the last
            # poll before the hold.
            self._before = held
        elif now >= self._until:
            # A replaced table counts from 0 again.
            servers, clients = (
                late - early if late >= early else late
                for late, early in zip(held, self._before, strict=True)
            )
            self._emit(events.StateSyncHoldEnded(servers, clients, format_duration(self._seconds)))
            self._before, self._until = held, inf
