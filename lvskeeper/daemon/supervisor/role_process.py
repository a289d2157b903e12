"""One process of a role, as the supervisor sees it: heartbeats, requests and its exit."""

import asyncio
import os
import signal
import time
from collections.abc import Callable
from typing import Final, assert_never, final

import msgspec

from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.ipc.channel import (
    Applied,
    Apply,
    Channel,
    CheckServices,
    EventBatch,
    Failed,
    FromRole,
    Heartbeat,
    Mail,
    NeedReadiness,
    ServiceStates,
    Stop,
    Stopped,
)
from lvskeeper.daemon.ipc.pending_requests import PendingRequests
from lvskeeper.daemon.ipc.requests import RequestError, Response, RoleQuestion
from lvskeeper.daemon.runtime.fork import ForkedChild, wait_for_exit
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.observe.views.role_title import role_title

HEARTBEAT_TIMEOUT: Final = 15.0
"""Seconds. A role that sends no heartbeat for longer is stuck and gets killed."""

FIRST_HEARTBEAT_TIMEOUT: Final = 60.0
"""Seconds until the first heartbeat: a role first imports its modules, maybe from a slow disk."""

POLL_INTERVAL: Final = 1.0
"""Seconds between two checks of the time since the last heartbeat, once that is late."""


type News = Heartbeat | SyncRole | ServiceStates | CheckServices | NeedReadiness | Mail | EventBatch
"""Messages that a role sends without a request."""
type Answer = Applied | Failed | Stopped


@final
class RoleProcess:
    """One process of a role. A restarted role gets a new object."""

    def __init__(
        self, name: RoleName, child: ForkedChild, channel: Channel, on_news: Callable[[News], None]
    ) -> None:
        self.name: Final = name
        self.born: Final = time.monotonic()
        self.configured = False
        """Whether it has applied a configuration."""
        self._child = child
        self._channel = channel
        self._on_news = on_news
        self._heartbeat_timeout = FIRST_HEARTBEAT_TIMEOUT
        self._last_sign = self.born
        self._reaped = False
        self._pending: Apply | Stop | None = None
        self._answer: asyncio.Future[Answer] | None = None
        self._requests = PendingRequests(channel, f"the {role_title(name)}")
        self._decoder: msgspec.json.Decoder[FromRole] = msgspec.json.Decoder(FromRole)

    @property
    def pid(self) -> int:
        """Process ID."""
        return self._child.pid

    @property
    def last_sign(self) -> float:
        """Time of the last heartbeat, on the monotonic clock."""
        return self._last_sign

    def kill(self) -> None:
        """Kill the process, if it still runs."""
        if not self._reaped:
            os.kill(self._child.pid, signal.SIGKILL)

    async def send(self, message: msgspec.Struct) -> None:
        """Send *message*; do nothing if the role has ended."""
        try:
            await self._channel.send(message)
        except ConnectionError:
            return

    async def command(self, message: Apply | Stop, limit: float) -> Answer:
        """Send *message* and return the answer.

        Raises ``ConnectionError`` if the role ends, and ``TimeoutError`` after *limit* seconds.
        """
        self._pending = message
        self._answer = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(limit):
                await self._channel.send(message)
                return await self._answer
        finally:
            self._pending = self._answer = None

    async def query(
        self, question: RoleQuestion, limit: float, by: str = "", *, longest: float = 0.0
    ) -> Response:
        """Send *question* for the user *by* and return the response.

        Raises :class:`RequestError` after *limit* seconds, if the role ends, or if too many
        requests wait already. While the role sends heartbeats, it may take *longest* seconds.
        """
        answer = asyncio.ensure_future(self._requests.send(question, max(limit, longest), by))
        try:
            await asyncio.wait({answer}, timeout=limit)
            while not answer.done() and time.monotonic() - self._last_sign < limit:
                await asyncio.wait({answer}, timeout=POLL_INTERVAL)
            return await asyncio.wait_for(answer, 0)
        except TimeoutError:
            silent = time.monotonic() - self._last_sign
            waited = limit if silent >= limit else max(limit, longest)
            raise RequestError(
                "timed_out",
                f"the {role_title(self.name)} did not answer within {waited:g} s; "
                f"its last heartbeat was {silent:.1f} s ago",
                "It is busy or stuck. lvskeeper restarts it if it stays silent.",
            ) from None
        except ConnectionError:
            raise RequestError(
                "unavailable",
                f"the {role_title(self.name)} ended",
                "lvskeeper restarts it. Try again in a moment.",
            ) from None
        finally:
            answer.cancel()

    async def live(self, on_stuck: Callable[[float], None]) -> int:
        """Receive messages until the role has ended; return its exit status.

        A stuck role is killed. Before that, *on_stuck* gets the seconds since its last heartbeat.
        """
        listening = asyncio.ensure_future(self._listen())
        stuck = False
        while not listening.done():
            began = time.monotonic()
            pause = max(POLL_INTERVAL, (self._last_sign + HEARTBEAT_TIMEOUT - began) / 2)
            await asyncio.wait({listening}, timeout=pause)
            now = time.monotonic()
            # Do not count time in which the supervisor itself was stalled and could not receive
            # heartbeats.
            self._last_sign = min(now, self._last_sign + max(0.0, now - began - pause))
            silent = now - self._last_sign
            if not listening.done() and not stuck and silent > self._heartbeat_timeout:
                stuck = True
                on_stuck(silent)
                self.kill()
        if listening.exception() is not None:
            self.kill()
        self._channel.close()
        self._child.release()
        status = await wait_for_exit(self._child.pid)
        self._reaped = True
        return status

    async def _listen(self) -> None:
        """Process messages until the role ends; then let the open requests fail."""
        try:
            while (message := await self._channel.receive(self._decoder)) is not None:
                match message:
                    case Heartbeat():
                        self._last_sign = time.monotonic()
                        self._heartbeat_timeout = HEARTBEAT_TIMEOUT
                        self._on_news(message)
                    case (
                        SyncRole()
                        | ServiceStates()
                        | CheckServices()
                        | NeedReadiness()
                        | Mail()
                        | EventBatch()
                    ):
                        self._on_news(message)
                    case Applied() | Failed() | Stopped():
                        if isinstance(message, Applied):
                            self.configured = True
                        self._take(message)
                    case Response():
                        self._requests.resolve(message)
                    case _:
                        assert_never(message)
        finally:
            gone = ConnectionResetError(f"the {role_title(self.name)} ended")
            if self._answer is not None and not self._answer.done():
                self._answer.set_exception(gone)
            self._requests.fail(gone)

    def _take(self, message: Answer) -> None:
        """Pass *message* to the caller that waits for it; drop a late answer to an earlier call."""
        match self._pending, message:
            case Apply(generation=expected), Applied(generation=answered) | Failed(
                generation=answered
            ):
                fits = expected == answered
            case Stop(), Stopped():
                fits = True
            case _:
                fits = False
        if fits and self._answer is not None and not self._answer.done():
            self._answer.set_result(message)
