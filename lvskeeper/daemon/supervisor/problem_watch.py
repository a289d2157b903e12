"""Keeps the worst problem in systemd's status line.

The supervisor does not ask the kernel or other directors, so this line lacks their problems, and
never says that there is none.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from typing import Final, final

import msgspec

from lvskeeper.daemon.ipc.requests import NOTHING, GetSnapshot, Request, Response
from lvskeeper.daemon.supervisor.event_history import EventHistory
from lvskeeper.daemon.supervisor.systemd import SystemdStatus
from lvskeeper.observe.status.problem_list import list_problems
from lvskeeper.observe.status.problem_text import briefly
from lvskeeper.observe.views.snapshot import Snapshot

DELAY: Final = 2.0
"""Seconds from an event to the next update, because events come in groups."""
INTERVAL: Final = 30.0
"""Seconds between two updates while there is a problem, which may end without an event."""
SHARE: Final = 0.01
"""Largest share of time for the updates."""
MAX_SERVERS: Final = 1000
"""With more real servers it leaves out the IPVS process, whose view would cost much memory."""


@final
class ProblemWatch:
    """Lists the problems after each event; *answer* handles requests as for the control socket."""

    def __init__(
        self,
        answer: Callable[[Request], Awaitable[Response]],
        history: EventHistory,
        systemd: SystemdStatus,
    ) -> None:
        self._answer, self._history, self._systemd = answer, history, systemd

    async def run(self) -> None:
        """Work until cancelled."""
        while True:
            last, began = self._history.ring.last, time.monotonic()
            try:
                await self._update()
            except Exception as error:  # noqa: BLE001 - a status line must not end the daemon
                self._systemd.problem = f"cannot list the problems: {error!r}"
            pause = min(max(DELAY, (time.monotonic() - began) / SHARE), INTERVAL)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL if self._systemd.problem else None):
                    await self._history.until_after(last)
            await asyncio.sleep(pause)

    async def _update(self) -> None:
        is_large = self._systemd.real_servers > MAX_SERVERS
        reply = await self._answer(Request(0, GetSnapshot(virtual_server="" if is_large else None)))
        if reply.body != NOTHING:
            snapshot = msgspec.json.decode(reply.body, type=Snapshot)
            self._systemd.problem = briefly(list_problems(snapshot))
