"""Sends the peer the newest entries of IPVS after a move; the kernel would take up to 3 s."""

import asyncio
from collections.abc import Iterator
from typing import Final, final, override

from lvskeeper.core.sync.role import Role
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
lazy from lvskeeper.core.ipvs.types import DestKey

PAUSES: Final = (0.0, 0.15, 0.5)
"""Seconds before each listing: the VIP may leave a moment after VRRP's report."""


@final
class YoungEntries(Component):
    """Sends them when the peer has taken an instance, and before a stop."""

    def __init__(self, director: Director, role: Role, sync: IpvsSync) -> None:
        super().__init__(director)
        self._role = role
        self._sync = sync
        self._lost_at = role.lost_at
        """The last loss that it has followed."""
        self._has_lost = asyncio.Event()
        self._sent: set[tuple[DestKey, DestKey]] = set()

    def follow_role(self) -> None:
        """Note that VRRP has reported its state."""
        if self._role.lost_at != self._lost_at:
            self._lost_at = self._role.lost_at
            self._has_lost.set()

    async def send(self) -> None:
        """Send them now, as before a stop: a sync daemon then drops what it has collected."""
        await self._sync.send_young(self._sent)

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("young entries of IPVS", self._send_after_loss, wait=self._has_lost.wait)

    async def _send_after_loss(self) -> None:
        self._has_lost.clear()
        self._sent = set()
        for pause in PAUSES:
            await asyncio.sleep(pause)
            await self.send()
