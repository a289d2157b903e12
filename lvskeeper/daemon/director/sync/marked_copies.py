"""Deletes stale copies right after the master's first transfer, so that no preemption keeps them.

:class:`lvskeeper.core.fullnat.stale_copies.Marks` decides. If this fails, the search follows.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from itertools import takewhile
from math import inf
from typing import Final, final

from lvskeeper.core.fullnat.stale_copies import MARK, Marks
from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.daemon.director.sync.tracked_connections import copies_of_peer, forget
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient

TIMEOUT: Final = 5.0
"""Seconds for marking, and again for deleting, because conntrackd and a preemption wait for it."""


@final
class MarkedCopies:
    """The copies that a backup had when it began to miss the master's messages."""

    def __init__(self) -> None:
        self.marks: Marks | None = None
        self.is_deleting = False
        self._deleted: list[OpenConnection] = []

    async def mark(self, spec: DirectorSpec) -> None:
        """Mark the copies. conntrackd must neither send nor receive meanwhile."""
        self.marks = None
        with contextlib.suppress(OperatorError):
            self.marks = await asyncio.to_thread(_mark, spec)

    async def delete(self, spec: DirectorSpec, is_backup: Callable[[], bool]) -> bool:
        """Delete the copies that are still marked; return whether there were any."""
        marks, self.marks, deadline = self.marks, None, time.monotonic() + TIMEOUT
        stale: list[OpenConnection] = []
        vanished: list[OpenConnection] = []

        def goes_on(_item: object) -> bool:
            return is_backup() and time.monotonic() < deadline

        def work() -> None:
            if marks and spec.state_sync:
                copies = list(takewhile(goes_on, copies_of_peer(spec)))
                stale.extend(marks.stale(copies, may_split=spec.state_sync.may_split))
                forget(takewhile(goes_on, stale))
                vanished.extend(takewhile(goes_on, marks.vanished(copies)))

        self.is_deleting = True
        try:
            with contextlib.suppress(OperatorError):
                await asyncio.to_thread(work)
        finally:
            self.is_deleting = False
        self._deleted += stale + vanished
        return bool(stale)

    def take_deleted(self) -> list[OpenConnection]:
        """Return the connections whose entries in IPVS have yet to end."""
        deleted, self._deleted = self._deleted, []
        return deleted


def _mark(spec: DirectorSpec) -> Marks | None:
    deadline, expiries = time.monotonic() + TIMEOUT, {}
    with contextlib.closing(ConntrackClient()) as conntrack:
        for seen in copies_of_peer(spec):
            if (now := time.monotonic()) > deadline:
                return None
            expiries[seen.connection] = until = -inf if seen.has_ended else seen.expires_at + MARK
            if not seen.has_ended:
                ends = seen.connection.client, seen.connection.virtual
                conntrack.prolong(Protocol.TCP, *ends, round(until - now))
    return Marks(expiries) if expiries else None
