"""Fills conntrackd's internal cache, which holds the connections that it sends to the peer."""

import asyncio
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import ExchangeRole
from lvskeeper.core.fullnat.hiding import Hiding
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess
from lvskeeper.daemon.director.sync.young_connections import YoungConnections
from lvskeeper.kernel.conntrack.conntrackd import Request


@final
class ConntrackdCache:
    """The cache of one conntrackd. Its coroutines raise :class:`OperatorError`."""

    def __init__(self, process: ConntrackdProcess, young: YoungConnections) -> None:
        self._process, self._young = process, young
        self.hiding: Final = Hiding()
        self.lacks_copies = False
        """Whether the kernel may have entries from the peer that conntrackd would not send back."""
        self.awaits_claim = False
        """Whether a master has skipped its listing, so that a returning peer would get nothing."""
        self.withheld: int | None = None
        """The number of connections that it had at :meth:`withhold`, until it is filled again."""
        self._is_listed = False
        """False after mere reports: they miss entries without events, as from before state sync."""

    @property
    def is_complete(self) -> bool:
        """Whether it has all connections of the kernel, once the current reports have ended."""
        return self._is_listed and not self.lacks_copies

    async def fill(self, *, is_new: bool, knows_role: bool, peer_serves: bool) -> None:
        """Reset the cache for conntrackd's role.

        With *is_new*, conntrackd has just started, and has listed the kernel's whole table.
        """
        part, control = self._process.part, self._process.control
        is_master = part is ExchangeRole.MASTER
        async with self._young.suspended():
            if is_master and await self._young.has_hidden():
                if is_new:
                    self._is_listed = False
                    await control.query(Request.FLUSH_OWN)
                self.awaits_claim = False
                if is_new or self.lacks_copies:
                    self._young.report_all()
                self.hiding.postpone_listing(asyncio.get_running_loop().time())
            else:
                if knows_role or part is ExchangeRole.BACKUP:
                    await control.query(Request.FLUSH_OWN)
                # Stale copies must not reach a serving peer; `OwnConnections` reports the rest.
                self.awaits_claim = is_master and peer_serves
                self._is_listed = is_master and not peer_serves
                if self._is_listed:
                    await control.query(Request.RESYNC)
                self.hiding.on_listing()
        self.lacks_copies, self.withheld = self.awaits_claim, None

    async def withhold(self, count: int) -> None:
        """Forget its *count* connections, so that conntrackd sends neither them nor their ends."""
        self.awaits_claim, self.withheld = True, count
        await self._flush()

    async def empty(self) -> None:
        """Forget all connections, before the kernel reports the ones that this director serves."""
        self.awaits_claim, self.withheld = False, None
        await self._flush()

    async def _flush(self) -> None:
        self._is_listed, self.lacks_copies = False, True
        await self._process.control.query(Request.FLUSH_OWN)

    async def follow_hiding(self, now: float, *, lists_late: bool) -> bool:
        """Replace lost events when due; return whether a postponed :meth:`fill` can now list."""
        if self.hiding.take_report(now) and lists_late:
            self._young.report_all()
        if not self.hiding.is_listing_due(now):
            return False
        self.hiding.postpone_listing(now)
        return not await self._young.has_hidden()
