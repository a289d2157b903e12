"""Makes conntrackd own only what this director serves, while it is master of some instances."""

import asyncio
import contextlib
import time
from collections.abc import Iterator
from functools import partial
from itertools import takewhile
from typing import Final, final, override

from lvskeeper.core.sync.ownership.split import Claim, Split
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.tracked_connections import read_split
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.labels import LabelledEntry, Labels, paced
from lvskeeper.kernel.conntrack.table_size import entries

INTERVAL: Final = 1.0


@final
class SplitClaims(Component):
    """Corrects conntrackd's cache after each move and each listing."""

    def __init__(self, director: Director, sync: ConntrackSync) -> None:
        super().__init__(director)
        self._sync, self._exchange = sync, sync.exchange
        self._is_closed = False

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("claim of connections", self._follow, INTERVAL)

    @override
    async def close(self) -> None:
        self._is_closed = True

    async def _follow(self) -> None:
        exchange, claim = self._exchange, self._exchange.claim
        if exchange.is_claim_due(time.monotonic()):
            split = await asyncio.to_thread(read_split, self._director.spec)
            await self._sync.handle(partial(exchange.on_split, claim, split))
            # A MASTER's conntrackd refreshes its part by itself.
            if split != claim.sent or not exchange.is_master:
                await asyncio.to_thread(self._report, claim, split)
            await self._sync.handle(partial(exchange.on_reported, claim, entries()))

    def _report(self, claim: Claim, split: Split) -> None:
        def is_wanted(entry: LabelledEntry) -> bool:
            serves = split.serves(*ct.destinations_of(entry.attributes, entry.family))
            is_own = self._exchange.is_master or not ct.is_injected(entry.attributes)
            return claim.reports(serves, is_own=is_own, has_ended=ct.has_ended(entry.attributes))

        def goes_on(_entry: LabelledEntry) -> bool:
            return claim is self._exchange.claim and not self._is_closed

        with contextlib.closing(Labels()) as reader, contextlib.closing(Labels()) as writer:
            found = takewhile(goes_on, reader.entries(needs_label=False))
            for batch in paced(filter(is_wanted, found)):
                writer.report(batch)
