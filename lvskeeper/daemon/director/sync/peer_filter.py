"""Keeps the table that lets only the peer reach the ports of ``state_sync``."""

import asyncio
import contextlib
from typing import Final, final, override

from lvskeeper.core.sync.peer_filter import TABLE, filter_text
from lvskeeper.daemon.director.base.component import Component, Director
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.small_table import SmallTable


@final
class PeerFilter(Component):
    """It must precede the component that starts conntrackd. Without nftables it does nothing."""

    def __init__(self, director: Director) -> None:
        super().__init__(director)
        self._table: Final = SmallTable(TABLE, "admit only the peer to state_sync")

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        sync, text = spec.state_sync, ""
        if sync is not None and sync.checks_source and not sync.external:
            text = filter_text(sync, has_ipvs=spec.sync is not None and spec.sync.implied)
        with contextlib.suppress(OperatorError):
            await asyncio.to_thread(self._table.write, text)

    @override
    async def check_tables(self) -> None:
        if self._director.is_steady():
            with contextlib.suppress(OperatorError):
                await asyncio.to_thread(self._table.restore)

    @override
    async def remove(self) -> None:
        await self.before_table(DirectorSpec())
