"""``fast_path``: keeps its eBPF programs at the devices, and their flows up to date.

A failure here only costs speed: the kernel's normal path still serves all clients.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final, final, override

from msgspec.structs import replace

from lvskeeper.core.ipvs.fast_traffic import Server
from lvskeeper.core.ipvs.types import TRANSLATING
from lvskeeper.daemon.director.base.component import Director, Job
from lvskeeper.daemon.director.base.sysctls import required_by_fast_path
from lvskeeper.daemon.director.programs.attached_programs import AttachedPrograms
from lvskeeper.daemon.director.programs.fast_counters import FastCounters
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf.fast_path import FastPathPrograms, devices_with_addresses
from lvskeeper.kernel.netlink.monitor import Monitor
from lvskeeper.kernel.netlink.rtnetlink_monitor import PathMonitor
from lvskeeper.kernel.nft.monitor import NftMonitor
from lvskeeper.kernel.system.sysctls import Requirement, ensure
from lvskeeper.observe.events import programs as events
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.units import Address

COUNT_INTERVAL: Final = 2.0
"""Seconds between two readings of the counters, as in IPVS's estimator."""
COUNT_SHARE: Final = 0.02
"""Largest share of time for these readings."""
PERMIT_TIMEOUT: Final = 5.0
"""Seconds for which the programs keep forwarding unless the IPVS process renews their permit."""
PERMIT_INTERVAL: Final = 1.0
REACTION_INTERVAL: Final = 0.25
"""Minimum seconds between two invalidations, or BGP or ARP churn would stop the fast path."""


def servers_of(spec: DirectorSpec, *, only_fast: bool) -> Iterator[Server]:
    """Yield the real servers with NAT or FULLNAT as IPVS names them, each with its service."""
    for virtual in spec.virtual_servers:
        if virtual.fast_path or not only_fast:
            for key in virtual.keys:
                for server in virtual.servers:
                    if server.forward in TRANSLATING:
                        yield key, server.key_in(key)


@final
class FastPath(AttachedPrograms[FastPathPrograms]):
    """The programs, with the servers of the configuration."""

    PROGRAMS = FastPathPrograms
    UNAVAILABLE = events.FastPathUnavailable

    def __init__(self, director: Director) -> None:
        super().__init__(director)
        self._required: tuple[Requirement, ...] = ()
        self._traffic = FastCounters(director.run_dir)
        self._counting = asyncio.Lock()
        """Held while a thread uses the counters."""

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        await super().after_table(spec)
        async with self._counting:
            await self._collect()
            if not self._traffic.is_empty:
                self._traffic.keep(servers_of(spec, only_fast=False))
            self._required = required_by_fast_path(spec)
            if self._users:
                await self._attach(partial(self._fill_maps, spec), frozenset())
                self.invalidate()
                await self._extend_permit()
            else:
                self._traffic.release()
                await self._detach_all()

    @override
    def jobs(self) -> Iterator[Job]:
        yield from super().jobs()
        yield Job("permit", self._extend_permit, PERMIT_INTERVAL, wait=self._wanted.wait)
        for monitor in (NftMonitor, PathMonitor):
            watch = partial(self._watch, monitor)
            yield Job(monitor.__name__, watch, REACTION_INTERVAL, wait=self._wanted.wait)
        yield Job(
            "traffic of the fast path",
            self._publish_traffic,
            COUNT_INTERVAL,
            share=COUNT_SHARE,
            longest=PERMIT_TIMEOUT,
            when=self._director.is_open,
        )

    @override
    async def check_devices(self) -> None:
        async with self._counting:
            await super().check_devices()

    def invalidate(self) -> None:
        """Send the next packets of all connections through the kernel, whose state has changed."""
        self._use("permit", FastPathPrograms.invalidate)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return replace(await super().describe(view), fast_path=self.counters())

    @override
    async def remove(self) -> None:
        await self.after_table(DirectorSpec())
        self._traffic.save()

    @override
    async def close(self) -> None:
        """Stop the programs, and publish their last traffic; they stay at the devices."""
        try:
            if self._loaded is not None:
                self._loaded.permit(0)
                await self._publish_traffic()
        finally:
            await super().close()

    @override
    def _find_devices(self, ways: Mapping[Address, frozenset[int]]) -> frozenset[int]:
        return frozenset(devices_with_addresses())  # clients may arrive at any of them

    @override
    def _on_attached(self, devices: int) -> None:
        self._emit(events.FastPathAttached(devices))

    async def _publish_traffic(self) -> None:
        """Save the traffic for readers of IPVS's counters."""
        async with self._counting:
            await self._collect()
            await self._traffic.publish(self._director.client)

    def _fill_maps(self, spec: DirectorSpec, programs: FastPathPrograms) -> None:
        services = (key for virtual in spec.virtual_servers for key in virtual.keys)
        places = self._traffic.place(servers_of(spec, only_fast=True), programs)
        programs.fill(services, places)

    async def _collect(self) -> None:
        if self._loaded is not None:
            await asyncio.to_thread(self._traffic.collect, self._loaded)

    async def _extend_permit(self) -> None:
        """Extend the permit, unless conntrack would break connections whose packets it misses."""

        def permit(programs: FastPathPrograms) -> None:
            found = ensure(self._required, set_allowed=False)
            programs.permit(PERMIT_TIMEOUT if all(sysctl.ok for sysctl in found) else 0)

        self._use("permit", permit)

    async def _watch(self, open_monitor: Callable[[], Monitor[Any]]) -> None:
        """Invalidate the flows after each reported change. If reports fail, flows soon expire."""
        with contextlib.suppress(OperatorError, OSError), open_monitor() as monitor:
            while self._wanted.is_set():
                await monitor.wait()
                monitor.discard()
                self.invalidate()
                await asyncio.sleep(REACTION_INTERVAL)
