"""Lets a master that gives way send its connections to a peer that has missed its take-over.

When a failed network returns, VRRP is often quicker than conntrackd, whose restart as a backup
would lose them. A director that was itself cut off has had no clients, and must not send: its
outdated copies would replace the master's entries.
"""

import asyncio
import contextlib
from math import inf
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import PEER_TIMEOUT, Figures
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.conntrackd import Request

RECENT: Final = 3.0
"""Seconds by which the peer's first packet may precede the change of role."""


@final
class LastTransfer:
    """Delays the restart of conntrackd by ``PEER_TIMEOUT`` at most."""

    def __init__(self, process: ConntrackdProcess) -> None:
        self._process = process
        self._unanswered_at = self._served_until = -inf
        self._has_peer = False

    def on_figures(self, figures: Figures, now: float) -> None:
        """Note the counters of a conntrackd that sends; they began with the take-over."""
        self._has_peer = figures.received > 0
        if not self._has_peer:
            self._unanswered_at = now

    async def delays_restart(self, left_at: float, now: float) -> bool:
        """Send if the peer is back; return whether to wait for the next poll."""
        if self._unanswered_at < left_at - RECENT or now >= left_at + PEER_TIMEOUT:
            return False
        if self._served_until != left_at and not await asyncio.to_thread(_has_served):
            return False
        self._served_until = left_at
        if self._has_peer:
            self._unanswered_at = -inf
            await self._process.control.query(Request.SEND_BULK)
        return True


def _has_served() -> bool:
    """Return whether an open TCP connection has begun in this director's IPVS."""
    with contextlib.suppress(OperatorError), contextlib.closing(ConntrackClient()) as conntrack:
        own = conntrack.translated(Protocol.TCP, is_copy=False)
        return any(not entry.has_ended for entry in own)
    return False
