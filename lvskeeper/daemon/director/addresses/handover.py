"""``lvskeeper handover``: announces no address until an operator cancels it.

The order is stored in the runtime directory. So it survives a restart of the daemon, and ends with
the next boot.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from typing import Final, final, override

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.daemon.director.addresses.vip_placement import VipPlacement
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers, VirtualServerState
from lvskeeper.daemon.ipc.requests import RequestError
from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.proc import count_packets
from lvskeeper.kernel.system.sysctls import RUN_ESTIMATION, read_number
from lvskeeper.observe.events import operator as events
from lvskeeper.observe.views.director import HandoverProgressView, HandoverView, IpvsProcessView
from lvskeeper.units import stored

_FILE: Final = "handover.json"
SAVE_INTERVAL: Final = 2.0
"""Seconds between two attempts to store an order."""


@final
class HandoverOrder(Struct, frozen=True):
    """The operator's order."""

    since: float
    """Monotonic time."""
    by: str
    reason: str


@final
class _Saved(Struct, frozen=True):
    kernel: str
    order: HandoverOrder | None


@final
class Handover(Component):
    """Withdraws the addresses that a routing daemon announces, on an order or before a stop."""

    def __init__(
        self, director: Director, vips: VipPlacement, virtual_servers: VirtualServers
    ) -> None:
        super().__init__(director)
        self._vips = vips
        self._virtual_servers = virtual_servers
        self._file = KernelFile(director.run_dir / _FILE, _Saved)
        saved = self._file.load()
        self._order = saved.order if saved else None
        self._unsaved = False
        vips.withheld = self.in_force

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("file of the handover", self._save_again, SAVE_INTERVAL)

    @property
    def in_force(self) -> bool:
        """Whether there is an order."""
        return self._order is not None

    async def withdraw(self) -> None:
        """Remove the addresses before a stop. Raises :class:`OperatorError`."""
        self._vips.withheld = True
        await self._vips.withdraw()

    async def begin(self, by: str, reason: str) -> None:
        """Remove the addresses until :meth:`cancel`.

        Raises :class:`RequestError` if no address is announced, and :class:`OperatorError` if the
        kernel does not answer.
        """
        if not self._announcing():
            hint = "Add announce to the virtual servers that other nodes serve, too."
            raise RequestError("refused", "no virtual server has announce", hint)
        reason = stored(reason) or (self._order.reason if self._order else "")
        first = self._order or HandoverOrder(asyncio.get_running_loop().time(), by, reason)
        self._save(replace(first, reason=reason))
        self._emit(events.HandoverBegan(len(self._vips.here), by, reason))
        await self.withdraw()

    async def cancel(self, by: str) -> None:
        """Add the addresses again; raises as :meth:`begin` does."""
        if not self.in_force:
            raise RequestError("not_found", "there is no handover to cancel")
        self._save(None)
        self._vips.withheld = False
        self._emit(events.HandoverEnded(by))
        await self._vips.reconcile()

    async def progress(self) -> HandoverProgressView:
        """Return what the virtual servers with announced addresses still forward."""
        counts = 0, 0
        if self._director.is_open():
            counts = await count_traffic(self._announcing(), self._director.client)
        now = asyncio.get_running_loop().time()
        return HandoverProgressView(now, self._view(now), self._vips.here, *counts)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return replace(view, handover=self._view(view.taken))

    def _announcing(self) -> list[VirtualServerState]:
        return [virtual for virtual in self._virtual_servers if virtual.spec.vip_device]

    def _save(self, order: HandoverOrder | None) -> None:
        self._order, self._unsaved = order, True
        with contextlib.suppress(OperatorError):  # the order applies; _save_again() reports this
            self._write()

    async def _save_again(self) -> None:
        if self._unsaved:
            self._write()

    def _write(self) -> None:
        self._file.save(order=self._order)
        self._unsaved = False

    def _view(self, now: float) -> HandoverView | None:
        order = self._order
        return order and HandoverView(now - order.since, order.by, order.reason)


async def count_traffic(
    virtual_servers: Iterable[VirtualServerState], client: IpvsClient
) -> tuple[int, int]:
    """Return the connections of *virtual_servers*, and the packets that they have forwarded.

    While `run_estimation` is 0, the kernel does not update the counters of a service. The packet
    count then covers all services.
    """
    connections = packets = 0
    time_slice = TimeSlice()
    for virtual in list(virtual_servers):
        for key in virtual.spec.keys:
            try:
                stats = client.stats(key)
            except OperatorError:
                continue  # the kernel refused the service, or it is being removed
            packets += stats.counters.packets_in + stats.counters.packets_out
            connections += sum(server.active + server.inactive for server in stats.destinations)
            await time_slice.yield_if_used()
    if read_number(RUN_ESTIMATION) == 0 and (every := count_packets()) is not None:
        packets = every
    return connections, packets
