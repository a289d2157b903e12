"""Delays log lines until the event loop has done its urgent work."""

from asyncio import AbstractEventLoop, Handle
from collections import deque
from typing import Final, final

from lvskeeper.observe.events.event import Event
from lvskeeper.observe.logs.render import Emit

EVENTS_A_TURN: Final = 8
"""Events logged in one turn of the loop: about a millisecond."""
MAX_EVENTS: Final = 4096
"""Maximum number of queued events; beyond it, the oldest is dropped."""


@final
class EventQueue:
    """Logs events in their order, a few in each turn of the loop."""

    def __init__(self, loop: AbstractEventLoop, emit: Emit) -> None:
        self._loop: Final = loop
        self._emit: Final = emit
        self._events: deque[Event] = deque(maxlen=MAX_EVENTS)
        self._next: Handle | None = None

    def emit(self, event: Event) -> None:
        """Queue *event* for the log."""
        self._events.append(event)
        if self._next is None:
            self._next = self._loop.call_soon(self._log_some)

    def flush(self) -> None:
        """Log all waiting events now."""
        while self._events:
            self._emit(self._events.popleft())

    def _log_some(self) -> None:
        self._next = None
        for _ in range(min(EVENTS_A_TURN, len(self._events))):
            self._emit(self._events.popleft())
        if self._events:
            self._next = self._loop.call_soon(self._log_some)
