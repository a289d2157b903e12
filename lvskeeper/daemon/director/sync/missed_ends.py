"""Deletes a backup's copies of TCP connections that the master no longer has.

:mod:`lvskeeper.core.sync.ownership.missed_ends` has the reasons. Copies of UDP soon expire.
"""

import asyncio
import contextlib
import time
from collections.abc import Iterable, Iterator
from itertools import takewhile
from typing import Final, final, override

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.core.sync.bypass.renewal import Sighting
from lvskeeper.core.sync.effects import Task
from lvskeeper.core.sync.ownership.missed_ends import MARK_SECONDS, Phase, still_marked
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.tracked_connections import copies_of_peer, forget, still_unused
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.ipvs.proc import servers_of_entries

INTERVAL: Final = 1.0


@final
class MissedEnds(Component):
    """Marks and deletes for the search that follows each gap in the master's messages."""

    def __init__(self, director: Director, sync: ConntrackSync, ipvs: IpvsSync) -> None:
        super().__init__(director)
        self._sync, self._ipvs = sync, ipvs

    @override
    def jobs(self) -> Iterator[Job]:
        yield self._sync.job(Task.FIND_MISSED_ENDS, self._work, INTERVAL)

    async def _work(self) -> None:
        search = self._sync.exchange.search

        def is_current(_item: object) -> bool:
            return self._sync.exchange.search is search

        copies = takewhile(is_current, copies_of_peer(self._director.spec))
        if search.phase is Phase.MARK:
            search.on_marked(await asyncio.to_thread(_mark, copies))
        elif search.phase is Phase.DELETE:
            stale = await asyncio.to_thread(still_marked, copies, search.marks)
            try:
                async with self._ipvs.revising[Protocol.TCP]:
                    await asyncio.to_thread(forget, takewhile(is_current, stale))
                    candidates = takewhile(is_current, search.earlier.union(stale))
                    if gone := await asyncio.to_thread(_only_in_ipvs, candidates):
                        await self._ipvs.send_to_own_kernel(still_unused(gone), ended=True)
            finally:  # a failed deletion is given up
                search.on_deleted(len(stale))


def _mark(copies: Iterable[Sighting]) -> dict[OpenConnection, float]:
    marks = {}
    with contextlib.closing(ConntrackClient()) as conntrack:
        for seen in copies:
            if not seen.has_ended:
                marks[seen.connection] = until = seen.expires_at + MARK_SECONDS
                ends = seen.connection.client, seen.connection.virtual
                conntrack.prolong(Protocol.TCP, *ends, round(until - time.monotonic()))
    return marks


def _only_in_ipvs(connections: Iterable[OpenConnection]) -> list[OpenConnection]:
    """Return the connections without a conntrack entry for which IPVS has one, or may have one."""
    if (listed := servers_of_entries(Protocol.TCP)) is not None:
        connections = (ends for ends in connections if (ends.client, ends.virtual) in listed)
    return list(still_unused(connections))
