"""Withdraws the announced addresses: before a stop, or until an operator cancels the handover."""

import asyncio
from pathlib import Path
from typing import final

from lvskeeper.daemon.director.addresses.handover import Handover, count_traffic
from lvskeeper.daemon.director.addresses.vip_placement import VipPlacement
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.ipc.requests import RequestError
from lvskeeper.observe.events import operator as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.status.views import HandoverProgressView, HandoverView


@final
class AnnouncedAddresses:
    """The virtual addresses that a routing daemon announces from a device of this machine."""

    def __init__(
        self, emit: Emit, run_dir: Path, vips: VipPlacement, virtual_servers: VirtualServers
    ) -> None:
        self._emit = emit
        self._vips = vips
        self._virtual_servers = virtual_servers
        self._handover = Handover(run_dir)
        vips.withheld = self.handed_over

    @property
    def here(self) -> tuple[str, ...]:
        """The addresses that are on a device now."""
        return self._vips.here

    @property
    def handed_over(self) -> bool:
        """Whether a handover is in force."""
        return self._handover.order is not None

    def view_handover(self, now: float) -> HandoverView | None:
        """Return the handover that is in force, if any."""
        return self._handover.view(now)

    async def withdraw(self) -> None:
        """Remove the addresses before a stop. Raises :class:`OperatorError`."""
        self._vips.withheld = True
        await self._vips.withdraw()

    async def hand_over(self, by: str, reason: str) -> None:
        """Remove the addresses until :meth:`cancel_handover`.

        Raises :class:`RequestError` if no address is announced, and :class:`OperatorError` if the
        order cannot be saved or the kernel does not answer.
        """
        if not any(item.spec.vip_device for item in self._virtual_servers):
            hint = "Add announce to the virtual servers that other nodes serve, too."
            raise RequestError("refused", "no virtual server has announce", hint)
        announced = len(self.here)
        self._handover.begin(asyncio.get_running_loop().time(), by, reason)
        self._emit(events.HandoverBegan(announced, by, reason))
        await self.withdraw()

    async def cancel_handover(self, by: str) -> None:
        """Add the addresses again; raises as :meth:`hand_over` does."""
        if not self.handed_over:
            raise RequestError("not_found", "there is no handover to cancel")
        self._handover.cancel()
        self._vips.withheld = False
        self._emit(events.HandoverEnded(by))
        await self._vips.settle()

    async def progress(self, table: IpvsTable | None) -> HandoverProgressView:
        """Return what the virtual servers with announced addresses still forward."""
        announcing = [item for item in self._virtual_servers if item.spec.vip_device]
        counts = await count_traffic(announcing, table.client) if table is not None else (0, 0)
        now = asyncio.get_running_loop().time()
        return HandoverProgressView(now, self.view_handover(now), self.here, *counts)
