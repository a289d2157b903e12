"""Makes conntrackd own only what this director serves, while it is master of some instances.

:mod:`lvskeeper.core.fullnat.ownership` has the reason. conntrackd can only list the whole table. So
it forgets everything, and the kernel reports the right entries.
"""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from itertools import takewhile
from math import inf
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import refresh_pause
from lvskeeper.core.fullnat.ownership import Split
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.tracked_connections import read_split
from lvskeeper.daemon.ipc.channel import SyncRole
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.conntrackd import shortest_timeout
from lvskeeper.kernel.conntrack.labels import LabelledEntry, Labels, paced
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.typing_compat import override

INTERVAL: Final = 1.0
TRANSFER_TIME: Final = 5.0
"""Seconds without a backlog, in which a returning peer gets the connections of its addresses."""


@final
class OwnConnections(Component):
    """Corrects conntrackd's cache after each move and each listing."""

    def __init__(
        self, director: Director, role: Callable[[], SyncRole], sync: ConntrackSync
    ) -> None:
        super().__init__(director)
        self._role, self._sync = role, sync
        self._since = self._due_at = -inf
        self._claimed: Split | None = None
        self._closed = threading.Event()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("own connections", self._follow, INTERVAL)

    @override
    async def close(self) -> None:
        self._closed.set()

    def _is_valid(self, _item: object = None) -> bool:
        """Return whether the work may go on; a thread asks for each entry."""
        return self._since == self._sync.reassigned_at and not self._closed.is_set()

    async def _follow(self) -> None:
        sync, role, now = self._sync, self._role(), time.monotonic()
        if not sync.is_split:
            return
        if not self._is_valid():
            self._since, self._claimed = sync.reassigned_at, None
            self._due_at = self._since + TRANSFER_TIME
        if not (sync.sends and sync.is_drained):
            self._due_at = max(self._due_at, now + TRANSFER_TIME)
        if now < self._due_at and not (sync.awaits_claim and sync.sends):
            return
        split = await asyncio.to_thread(read_split, self._director.spec)
        if split != self._claimed:
            await self._claim(split, is_followed=role.master)
        elif not role.master:
            # Its conntrackd refreshes nothing, because the cache can have entries of the peer.
            await self._report(
                lambda entry: not ct.has_ended(entry.attributes) and bool(_serves(split, entry))
            )
        self._due_at = now + refresh_pause(entries(), shortest_timeout())

    async def _claim(self, split: Split, *, is_followed: bool) -> None:
        def is_own(entry: LabelledEntry) -> bool:
            serves = _serves(split, entry)
            return (
                (is_followed or not ct.is_injected(entry.attributes)) if serves is None else serves
            )

        await self._sync.forget_own(split, self._since)
        await self._report(is_own)
        # A report only updates the peer's entry, which may be no copy, or have a wrong port.
        await self._sync.replace_copies(self._since)
        self._claimed = split

    async def _report(self, is_wanted: Callable[[LabelledEntry], bool]) -> None:
        def report() -> None:
            with contextlib.closing(Labels()) as reader, contextlib.closing(Labels()) as writer:
                found = takewhile(self._is_valid, reader.entries(needs_label=False))
                for batch in paced(filter(is_wanted, found)):
                    writer.report(batch)

        await asyncio.to_thread(report)


def _serves(split: Split, entry: LabelledEntry) -> bool | None:
    return split.serves(*ct.destinations_of(entry.attributes, entry.family))
