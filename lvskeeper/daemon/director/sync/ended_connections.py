"""Frees the clients' ports of connections that have ended at the peer.

conntrackd copies their state, but not which side closed them. So for two minutes the kernel would
mistake a new connection from the same port for the old one. The new connection would bypass IPVS
and the access rules, and hang if any service has SYN cookies.
"""

import asyncio
import contextlib
import threading
from typing import Final, final

from lvskeeper.kernel.conntrack.client import ConntrackClient

SHARE: Final = 0.1
"""Largest share of time for the searches: among active directors, entries arrive all the time."""


@final
class EndedConnections:
    """Set :attr:`due` when this director begins to serve, or gets entries while it does."""

    def __init__(self) -> None:
        self.due: Final = asyncio.Event()

    async def free_ports(self) -> None:
        """Mark ended connections in conntrack; after an :class:`OperatorError` it stays due."""
        self.due.clear()
        cancelled = threading.Event()
        try:
            await asyncio.to_thread(_mark, cancelled)
        except BaseException:
            cancelled.set()
            self.due.set()
            raise


def _mark(cancelled: threading.Event) -> None:
    with contextlib.closing(ConntrackClient()) as conntrack:
        for _ in conntrack.mark_ended():
            if cancelled.is_set():
                return
