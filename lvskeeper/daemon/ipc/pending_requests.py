"""Numbered requests over a channel, each waiting for its response."""

import asyncio
from typing import Final, final

from lvskeeper.daemon.ipc.channel import Channel
from lvskeeper.daemon.ipc.requests import Question, Request, RequestError, Response

MAX_OPEN: Final = 32
"""Requests that may wait for a response at once."""


@final
class PendingRequests:
    """Sends requests and passes each response to the caller that waits for it."""

    def __init__(self, channel: Channel, peer: str) -> None:
        """Send on *channel*; *peer* names the other side in error messages."""
        self._channel = channel
        self._peer = peer
        self._waiting: dict[int, asyncio.Future[Response]] = {}
        self._last = 0

    async def send(self, question: Question, limit: float, by: str = "") -> Response:
        """Return the response to *question*, asked for the user *by*.

        A response that comes after *limit* seconds is dropped, so none is older than its question.
        Raises ``TimeoutError``, ``ConnectionError`` and, if too many are waiting already,
        :class:`RequestError`.
        """
        if len(self._waiting) >= MAX_OPEN:
            raise RequestError(
                "unavailable", f"{self._peer} has too many open requests", "Try again in a moment."
            )
        self._last += 1
        number = self._last
        answer: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
        self._waiting[number] = answer
        try:
            async with asyncio.timeout(limit):
                await self._channel.send(Request(number, question, by))
                return await answer
        finally:
            del self._waiting[number]

    def resolve(self, response: Response) -> None:
        """Pass *response* to its caller, unless the caller gave up."""
        waiting = self._waiting.get(response.number)
        if waiting is not None and not waiting.done():
            waiting.set_result(response)

    def fail(self, error: ConnectionError) -> None:
        """Raise *error* in all waiting callers."""
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(error)
