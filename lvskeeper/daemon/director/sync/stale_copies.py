"""Deletes a backup's copies of TCP connections that the master no longer has.

:mod:`lvskeeper.core.fullnat.stale_copies` has the reasons. Copies of UDP expire soon by themselves.
"""

import asyncio
import threading
import time
from collections.abc import Iterable, Iterator
from itertools import takewhile
from typing import final

from lvskeeper.core.fullnat.conntrackd import refresh_pause
from lvskeeper.core.fullnat.stale_copies import Finding, StaleSearch
from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.tracked_connections import copies_of_peer, forget, still_unused
from lvskeeper.kernel.conntrack.conntrackd import shortest_timeout
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.ipvs.proc import has_connections
from lvskeeper.typing_compat import override

INTERVAL, SHARE, LONGEST_PAUSE = 1.0, 0.2, 20.0


@final
class StaleCopies(Component):
    """Makes one search whenever the director has caught up with a master."""

    def __init__(self, director: Director, ipvs: IpvsSync, sync: ConntrackSync) -> None:
        super().__init__(director)
        self._ipvs, self._sync = ipvs, sync
        self._search = StaleSearch()
        self._since: float | None = None
        self._closed = threading.Event()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("stale copies", self._follow, INTERVAL, SHARE, LONGEST_PAUSE)

    @override
    async def close(self) -> None:
        self._closed.set()

    def _is_valid(self, _item: object = None) -> bool:
        """Return whether the search may go on; a thread asks for each entry."""
        return self._since == self._sync.up_to_date_since and not self._closed.is_set()

    async def _follow(self) -> None:
        if self._sync.has_connections and (deleted := self._sync.marked.take_deleted()):
            await self._end_in_ipvs(deleted)
        if not self._is_valid():
            self._search, self._since = StaleSearch(), self._sync.up_to_date_since
        if self._since is None or time.monotonic() < self._search.due_at:
            return
        finding = await asyncio.to_thread(self._read_and_delete)
        if finding.needs_pull:
            await self._sync.pull()
        if finding.stale:
            await self._end_in_ipvs(takewhile(self._is_valid, finding.stale))

    def _read_and_delete(self) -> Finding:
        copies = list(takewhile(self._is_valid, copies_of_peer(self._director.spec)))
        interval = refresh_pause(size := entries(), shortest_timeout())
        finding = self._search.on_copies(
            copies,
            time.monotonic(),
            refresh_interval=interval,
            entries=size,
            is_confirmed=self._sync.is_confirmed,
        )
        forget(takewhile(self._is_valid, finding.stale))
        return finding

    async def _end_in_ipvs(self, stale: Iterable[OpenConnection]) -> None:
        if await asyncio.to_thread(has_connections):
            await self._ipvs.send_to_own_kernel((), still_unused(stale))
