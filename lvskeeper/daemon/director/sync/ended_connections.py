"""Frees the clients' ports of connections that have ended at the peer, after a take-over.

conntrackd copies their state, but not who closed them. So for two minutes the kernel would take a
new connection from the same port for the old one: it passes neither IPVS nor the access rules, and
it hangs if any service has SYN cookies.
"""

import asyncio
import contextlib
import threading
from typing import Final, final

from lvskeeper.kernel.conntrack.client import ConntrackClient

PAUSES: Final = (0.0, 3.0)
"""Seconds before each search; the second finds what was still on its way."""


@final
class EndedConnections:
    """Set :attr:`due` when this director gets clients of its peer."""

    def __init__(self) -> None:
        self.due: Final = asyncio.Event()

    async def free_ports(self) -> None:
        """Search the table. Raises :class:`OperatorError`, and then stays due."""
        self.due.clear()
        cancelled = threading.Event()
        try:
            for pause in PAUSES:
                await asyncio.sleep(pause)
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
