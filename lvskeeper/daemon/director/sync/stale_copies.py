"""Deletes a backup's copies of TCP connections that the master no longer has.

:mod:`lvskeeper.core.fullnat.stale_copies` has the reasons. Copies of UDP expire soon by themselves.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable
from itertools import takewhile
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import Figures
from lvskeeper.core.fullnat.renewal import Sighting
from lvskeeper.core.fullnat.stale_copies import MARK, StaleSearch, Step, still_marked
from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.tracked_connections import copies_of_peer, forget, still_unused
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.ipvs.proc import servers_of_entries

READ_TIMEOUT: Final = 1.0
"""Seconds for the first reading, because the start of conntrackd waits for it."""


@final
class StaleCopies:
    """Makes one search after each gap in the master's messages."""

    def __init__(self, ipvs: IpvsSync, spec: Callable[[], DirectorSpec]) -> None:
        self._ipvs, self._spec = ipvs, spec
        self.due: Final = asyncio.Event()
        self._search: StaleSearch | None = None
        self._marks: dict[OpenConnection, float] = {}
        self._earlier: set[OpenConnection] = set()
        """Open before the gap. A repeated message deletes such a copy, but not its IPVS entry."""

    def stop(self) -> None:
        """Give up the search; a thread notices that at its next entry."""
        self._search, self._marks, self._earlier = None, {}, set()

    async def note_gap(self) -> None:
        """Begin a new search, unless there is no copy, as after a boot."""
        self._search = search = StaleSearch()
        copies: list[Sighting] = []
        with contextlib.suppress(OperatorError):
            copies = await asyncio.to_thread(_read_briefly, self._spec())
        if copies and self._search is search:
            self._earlier = {seen.connection for seen in copies if not seen.has_ended}
        else:
            self.stop()

    def delays_readiness(self, now: float) -> bool:
        """Return whether a planned move should wait for the search."""
        return self._search is not None and self._search.delays_readiness(now)

    def on_poll(self, beacon: int | None, figures: Figures, now: float, *, has_peer: bool) -> bool:
        """Advance the search; return whether to ask the master for all entries."""
        if (search := self._search) is None:
            return False
        needs_pull = search.on_poll(beacon, figures, now, has_peer=has_peer)
        if search.step in {Step.MARK, Step.DELETE}:
            self.due.set()
        elif search.step is Step.DONE:
            self.stop()
        return needs_pull

    async def work(self) -> None:
        """Mark or delete when due. Raises :class:`OperatorError`; a failed deletion is given up."""
        search = self._search

        def is_current(_item: object = None) -> bool:
            return self._search is search

        copies = takewhile(is_current, copies_of_peer(self._spec()))
        if search and search.step is Step.MARK:
            marks = await asyncio.to_thread(_mark, copies)
            self._marks = marks if is_current() else {}
            search.on_marked()
        elif search and search.step is Step.DELETE:
            stale = await asyncio.to_thread(still_marked, copies, self._marks)
            try:
                async with self._ipvs.revising[Protocol.TCP]:
                    candidates = self._earlier.union(stale)
                    await asyncio.to_thread(forget, takewhile(is_current, stale))
                    if gone := await asyncio.to_thread(_only_in_ipvs, candidates):
                        await self._ipvs.send_to_own_kernel((), still_unused(gone))
            finally:
                search.on_deleted(len(stale))
        self.due.clear()


def _read_briefly(spec: DirectorSpec) -> list[Sighting]:
    deadline, copies = time.monotonic() + READ_TIMEOUT, []
    for seen in copies_of_peer(spec):
        copies.append(seen)
        if time.monotonic() > deadline:
            break
    return copies


def _mark(copies: Iterable[Sighting]) -> dict[OpenConnection, float]:
    marks = {}
    with contextlib.closing(ConntrackClient()) as conntrack:
        for seen in copies:
            if not seen.has_ended:
                marks[seen.connection] = until = seen.expires_at + MARK
                ends = seen.connection.client, seen.connection.virtual
                conntrack.prolong(Protocol.TCP, *ends, round(until - time.monotonic()))
    return marks


def _only_in_ipvs(connections: Iterable[OpenConnection]) -> list[OpenConnection]:
    """Return the connections without a conntrack entry for which IPVS has one, or may have one."""
    if (listed := servers_of_entries(Protocol.TCP)) is not None:
        connections = (ends for ends in connections if (ends.client, ends.virtual) in listed)
    return list(still_unused(connections))
