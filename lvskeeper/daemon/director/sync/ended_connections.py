"""Frees the clients' ports of connections that have ended at the peer.

conntrackd copies their state, but not which side closed them. So for two minutes the kernel would
mistake a new connection from the same port for the old one. The new connection would bypass IPVS
and the access rules, and hang if any service has SYN cookies.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from itertools import takewhile
from typing import Final, final

from lvskeeper.core.fullnat.ownership import Split
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.ended_entries import mark_ended

SHARE: Final = 0.1
"""Largest share of time for the searches: among active directors, entries arrive all the time."""


@final
class EndedConnections:
    """Set :attr:`due` when this director begins to serve, or gets entries while it does."""

    def __init__(self, is_forbidden: Callable[[], bool]) -> None:
        """*is_forbidden* ends a search, because conntrackd would send the entries that change."""
        self._is_forbidden = is_forbidden
        self.due: Final = asyncio.Event()
        self._split: Split | None = None

    def follow_split(self, split: Split | None) -> bool:
        """Leave out the peer's part of *split* from now on; return whether that is a change."""
        before, self._split = self._split, split
        return before is not split

    async def free_ports(self) -> None:
        """Mark ended connections in conntrack; after an :class:`OperatorError` it stays due."""
        self.due.clear()
        split = self._split

        def goes_on(_step: None) -> bool:
            return self._split is split and not self._is_forbidden()

        def steps(conntrack: ConntrackClient) -> Iterator[None]:
            return takewhile(goes_on, mark_ended(conntrack, split))

        try:
            await walk_in_thread(steps)
        except BaseException:
            self.due.set()
            raise


async def walk_in_thread(steps: Callable[[ConntrackClient], Iterator[None]]) -> None:
    """Run *steps* in a thread, until they end or the caller is cancelled."""
    cancelled = threading.Event()

    def walk() -> None:
        with contextlib.closing(ConntrackClient()) as conntrack:
            for _ in steps(conntrack):
                if cancelled.is_set():
                    return

    try:
        await asyncio.to_thread(walk)
    finally:
        cancelled.set()
