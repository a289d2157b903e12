"""Gives a FULLNAT connection another local port if its server still has the first in TIME_WAIT.

A new master may not know that the peer has just used that port. The server answers the SYN with an
ACK, and with ``tcp_rfc1337`` it does so however often the client tries.
"""

import asyncio
import time
from collections.abc import Iterator
from math import inf
from typing import Final, final

from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.ended_connections import SHARE, walk_in_thread
from lvskeeper.kernel.conntrack.ended_entries import replace_stuck
from lvskeeper.typing_compat import override

TIME_WAIT: Final = 70
"""Seconds; Linux keeps such a port for 60, and its timer may be late."""
INTERVAL: Final = 0.5
"""Seconds between two searches; a client repeats its SYN after one."""


@final
class StuckHandshakes(Component):
    """Searches connection tracking for :data:`TIME_WAIT` seconds after a take-over."""

    def __init__(self, director: Director) -> None:
        super().__init__(director)
        self._until = -inf
        self._due = asyncio.Event()

    def follow_take_over(self) -> None:
        """Note that this director may have begun to serve in the place of its peer."""
        self._until = time.monotonic() + TIME_WAIT
        self._due.set()

    def follow_loss(self) -> None:
        """End the search, because the peer chooses the ports now."""
        self._until = -inf

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("stuck handshakes", self._search, INTERVAL, SHARE, wait=self._due.wait)

    async def _search(self) -> None:
        sync = self._director.spec.state_sync
        if time.monotonic() >= self._until:
            self._due.clear()
        elif sync and sync.tracks and sync.by_vrrp and not sync.may_split:
            await walk_in_thread(lambda conntrack: replace_stuck(conntrack, TIME_WAIT))
