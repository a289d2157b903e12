"""Keeps the latest events of all processes of the daemon, and lets readers wait for new ones."""

import asyncio
import os
from pathlib import Path
from typing import Final, final
lazy from collections.abc import Callable, Iterator

import msgspec

from lvskeeper.daemon.ipc.channel import EventBatch
from lvskeeper.daemon.ipc.event_forwarder import forwarded
from lvskeeper.daemon.ipc.requests import ReadEvents
from lvskeeper.daemon.supervisor.event_writer import EventWriter
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.event_ring import Entry, EventRing, EventsView
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind

MAX_READ_TIMEOUT: Final = 30.0
"""Seconds. Longest time that a reader may wait for an event."""
MAX_WAITING: Final = 8
"""Readers that may wait at the same time; others get an answer at once."""


@final
class EventHistory:
    """The latest events, and the readers that wait for the next one."""

    def __init__(self, state_dir: Path | None = None) -> None:
        """*state_dir* keeps the events across a reboot."""
        self._store = EventWriter(state_dir) if state_dir else None
        self.ring: Final = EventRing()
        self.listeners: list[Callable[[Entry], None]] = []
        """They are called with each new entry."""
        self._news = asyncio.Event()
        self._waiting = 0

    def problems(self) -> Iterator[Problem]:
        """Yield a problem if the last events could not be stored."""
        if self._store is not None and self._store.problem:
            text = "the state directory keeps no events or orders"
            remedy = (
                "Free space there; or let the daemon's user write, and run `lvskeeper restart`."
            )
            yield Problem.of(
                ProblemKind.FILE_UNUSABLE, "", text, self._store.problem, remedy=remedy
            )

    def tee(self, role: str, emit: Emit) -> Emit:
        """Return a function that passes an event to *emit* and stores it as an event of *role*."""

        def emit_and_store(event: Event) -> None:
            emit(event)
            self.note(role, EventBatch((forwarded(event),)))

        return emit_and_store

    def note(self, role: str, batch: EventBatch) -> None:
        """Store events that *role* has sent."""
        self.ring.lost += batch.lost
        for event in batch.events:
            entry = self.ring.note(role, event)
            for listener in self.listeners:
                listener(entry)
            if self._store is not None and entry.level != "debug":
                self._store.write(msgspec.json.encode(entry) + b"\n")
        self._news.set()

    async def close(self) -> None:
        """Store no further events."""
        if self._store is not None:
            await self._store.close()

    async def read(self, request: ReadEvents) -> EventsView:
        """Return the events that *request* selects; wait for a new one if *request* says so."""
        if request.after is not None and request.after >= self.ring.last:
            await self._wait(min(request.wait, MAX_READ_TIMEOUT), request.after)
        missed = 0
        if request.after is None:
            entries = self.ring.newest(max(0, request.last))
        else:
            entries, missed = self.ring.after(max(0, request.after))
        last = entries[-1].number if entries else self.ring.last
        return EventsView(os.getpid(), last, missed, entries)

    async def until_after(self, number: int) -> None:
        """Wait until there is an event with a number above *number*."""
        while self.ring.last <= number:
            self._news.clear()
            await self._news.wait()

    async def _wait(self, seconds: float, number: int) -> None:
        if seconds <= 0 or self._waiting >= MAX_WAITING:
            return
        self._waiting += 1
        try:
            async with asyncio.timeout(seconds):
                await self.until_after(number)
        except TimeoutError:
            return
        finally:
            self._waiting -= 1
