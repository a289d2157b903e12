"""The queue of reloads, and the rollback of reloads that no operator confirms in time.

A reload that needs a confirmation saves the configuration that ran before it. Later reloads are
covered by the same pending confirmation: when the time is up, the last confirmed configuration is
restored. A rollback does not change the file, so the next start reads the file as it is.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, final

import msgspec
from msgspec import Struct, field

from lvskeeper.daemon.ipc.channel import Applied, Loaded
from lvskeeper.daemon.ipc.requests import RequestError
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events import operator as order_events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.views.snapshot import (
    APPLIED,
    APPLIED_IN_PART,
    MAX_LINES,
    ROLLED_BACK,
    ReloadView,
)
from lvskeeper.units import format_count, format_duration

MAX_WAITING: Final = 16
"""Reloads that may wait in the queue."""

STOPPING: Final = "the daemon is about to stop"

MAX_CONFIRM_TIMEOUT: Final = 86_400.0
"""Seconds. Longest time limit for a confirmation."""

ROLLBACK_RETRY_DELAY: Final = 10.0
"""Seconds until a failed rollback is tried again, unless the reload is confirmed before."""


@final
class ReloadOrder(Struct):
    """One requested reload."""

    confirm: float | None = None
    """Seconds. The reload must be confirmed within this time."""
    allow_empty: bool = False
    """Accept a file that leaves no virtual server."""
    rollback: bool = False
    """Restore the last confirmed configuration instead of loading the file."""
    done: asyncio.Future[ReloadView] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )

    def complete(self, view: ReloadView) -> None:
        """Set the result for every waiting caller; only the first call counts."""
        if not self.done.done():
            self.done.set_result(view)

    async def result(self, limit: float) -> ReloadView:
        """Wait for the result and return it; raise :class:`RequestError` after *limit* seconds."""
        try:
            async with asyncio.timeout(limit):
                return await asyncio.shield(self.done)
        except TimeoutError:
            raise RequestError(
                "timed_out",
                f"the reload was not done within {limit:g} s",
                "See the log for its result.",
            ) from None


@final
class Reloads:
    """The reloads that wait, and the configurations that run and that are confirmed."""

    def __init__(self, wake: Callable[[], None]) -> None:
        """*wake* is called when :meth:`take` has something to return."""
        self._wake = wake
        self._waiting: deque[ReloadOrder] = deque()
        self._running: Loaded | None = None
        self._confirmed: Loaded | None = None
        """What a rollback restores; ``None`` if no reload waits for its confirmation."""
        self._timer: asyncio.TimerHandle | None = None
        self._rolling = False
        """Whether the time to confirm is up and the rollback has begun."""

    @property
    def deadline(self) -> float | None:
        """When the running configuration is rolled back, on the monotonic clock."""
        return None if self._timer is None else self._timer.when()

    @property
    def running(self) -> Loaded | None:
        """The configuration in force."""
        return self._running

    @property
    def confirmed(self) -> Loaded | None:
        """The configuration that a rollback restores."""
        return self._confirmed

    def request(self) -> None:
        """Request a reload without waiting for it, unless a plain reload is already queued."""
        if not any(order.confirm is None and not order.rollback for order in self._waiting):
            self._put(ReloadOrder())

    def order(self, confirm: float | None, *, allow_empty: bool = False) -> ReloadOrder:
        """Queue a reload and return it; raise :class:`RequestError` if it is refused."""
        if confirm is not None and not 0 < confirm <= MAX_CONFIRM_TIMEOUT:
            raise RequestError(
                "bad_request",
                f"{confirm:g} s to confirm are not between 0 and {MAX_CONFIRM_TIMEOUT:g}",
            )
        if len(self._waiting) >= MAX_WAITING:
            raise RequestError(
                "unavailable", f"{MAX_WAITING} reloads are waiting", "Try again later."
            )
        order = ReloadOrder(confirm, allow_empty)
        self._put(order)
        return order

    def take(self) -> ReloadOrder | None:
        """Return the next reload, or ``None``."""
        return self._waiting.popleft() if self._waiting else None

    def on_applied(self, loaded: Loaded, order: ReloadOrder | None = None) -> None:
        """Record that *loaded* is in force now, because of *order* or of the daemon's start."""
        before, self._running = self._running, msgspec.structs.replace(loaded, report="")
        if order is None:
            return
        if order.rollback:
            self._forget()
        elif order.confirm is not None:
            self._confirmed = self._confirmed or before
            if not self._rolling:
                self._roll_back_after(order.confirm)

    def on_failed(self, order: ReloadOrder) -> None:
        """Record that *order* failed; a rollback is tried again later."""
        if order.rollback:
            self._rolling = False
            self._roll_back_after(ROLLBACK_RETRY_DELAY)

    def confirm(self) -> None:
        """Keep the running configuration; raise :class:`RequestError` if that is impossible."""
        if self._rolling:
            raise RequestError("refused", "the time to confirm is over: the rollback has begun")
        if self._confirmed is None:
            raise RequestError("not_found", "no reload waits for a confirmation")
        self._forget()

    def close(self) -> None:
        """Answer all waiting callers: the daemon is about to stop."""
        self._forget()
        while self._waiting:
            self._waiting.popleft().complete(ReloadView(applied=False, message=STOPPING))

    def _put(self, order: ReloadOrder) -> None:
        self._waiting.append(order)
        self._wake()

    def _roll_back_after(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(seconds, self._roll_back)

    def _roll_back(self) -> None:
        self._timer = None
        self._rolling = True
        self._waiting.appendleft(ReloadOrder(rollback=True))
        self._wake()

    def _forget(self) -> None:
        self._confirmed = None
        self._rolling = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def refusal(loaded: Loaded) -> ReloadView:
    """Return the result of a reload whose file has errors."""
    return ReloadView(
        applied=False,
        message=f"the file has {format_count(len(loaded.errors), 'error')}; nothing was changed",
        warnings=loaded.warnings[:MAX_LINES],
        errors=loaded.errors[:MAX_LINES],
    )


def success(order: ReloadOrder, loaded: Loaded, answer: Applied, took: float) -> ReloadView:
    """Return the result of a reload that was applied."""
    done = APPLIED_IN_PART if answer.refused else APPLIED
    return ReloadView(
        applied=True,
        message=ROLLED_BACK if order.rollback else done,
        operations=answer.operations,
        refused=answer.refused,
        virtual_servers=answer.virtual_servers,
        real_servers=answer.real_servers,
        instances=answer.instances,
        changes=answer.changes,
        took=took,
        warnings=loaded.warnings[:MAX_LINES],
        confirm_within=order.confirm,
    )


def applied_events(order: ReloadOrder, answer: Applied, took: float) -> Iterator[Event]:
    """Yield the events of a reload that was applied."""
    duration = format_duration(took)
    if order.rollback:
        yield order_events.ReloadRolledBack(answer.operations, duration)
        return
    yield events.ReloadApplied(
        answer.operations, answer.virtual_servers, answer.instances, answer.refused, duration
    )
    if order.confirm is not None:
        yield order_events.ReloadUnconfirmed(format_duration(order.confirm))
