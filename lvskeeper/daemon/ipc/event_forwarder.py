"""Sends a copy of each logged event to the supervisor, which keeps the events of all roles."""

import asyncio
import time
from typing import Final, final

import msgspec

from lvskeeper.daemon.ipc.channel import Channel, EventBatch
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.event_ring import ForwardedEvent
from lvskeeper.observe.logs.render import LEVEL_NAMES, Emit, event_fields

MAX_KEPT: Final = 512
"""Events that wait for the channel. Further ones are only logged; the supervisor misses them."""
RETRY_DELAY: Final = 0.1
"""Seconds until the next attempt when the channel is full."""


def forwarded(event: Event) -> ForwardedEvent:
    """Return *event* with the current time, in the form for the supervisor."""
    return ForwardedEvent(
        time.time(),
        time.monotonic(),
        LEVEL_NAMES[event.level],
        event.NAME,
        msgspec.Raw(msgspec.json.encode(event_fields(event))),
    )


@final
class EventForwarder:
    """Logs each event with *emit*, and sends it to the supervisor as soon as the loop has time.

    Waiting events are sent before the role's next message, unless the channel is full.
    """

    def __init__(self, channel: Channel, emit: Emit) -> None:
        self._channel = channel
        self._emit = emit
        self._loop = asyncio.get_running_loop()
        self._kept: list[ForwardedEvent] = []
        self._lost = 0
        self._pushing: asyncio.Handle | None = None
        channel.ahead = self._push

    def emit(self, event: Event) -> None:
        """Log *event* and queue it for the supervisor; never block."""
        self._emit(event)
        if len(self._kept) >= MAX_KEPT:
            self._lost += 1
            return
        self._kept.append(forwarded(event))
        if self._pushing is None:
            self._pushing = self._loop.call_soon(self._push)

    def _push(self) -> None:
        if self._pushing is None:
            return
        self._pushing.cancel()
        self._pushing = None
        if self._channel.offer(EventBatch(tuple(self._kept), self._lost)):
            self._kept.clear()
            self._lost = 0
        else:
            self._pushing = self._loop.call_later(RETRY_DELAY, self._push)
