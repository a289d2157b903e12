"""``fast_path``: keeps its eBPF programs at the devices, and their flows up to date.

Whatever fails here only costs speed: the kernel's path still serves all clients.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final, final

from lvskeeper.daemon.director.base.sysctls import required_by_fast_path
from lvskeeper.daemon.director.programs.attached_programs import AttachedPrograms
from lvskeeper.daemon.director.programs.fast_counters import FastCounters
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import need_of
from lvskeeper.errors import OperatorError
from lvskeeper.ipvs.fast_traffic import Server
from lvskeeper.ipvs.types import DestKey, Forward
from lvskeeper.kernel.bpf.fast_path import HOOK, FastPathPrograms, devices_with_addresses
from lvskeeper.kernel.bpf.objects import FAST_PATH
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.network.netlink_monitor import Monitor
from lvskeeper.kernel.network.rtnetlink_monitor import PathMonitor
from lvskeeper.kernel.nft.monitor import NftMonitor
from lvskeeper.kernel.system.sysctls import Requirement, ensure
from lvskeeper.observe.events import programs as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import Address

COUNT_INTERVAL: Final = 2.0
"""Seconds between two readings of the counters, as in IPVS's estimator."""
COUNT_SHARE: Final = 0.02
"""Largest share of time for these readings."""
PERMIT: Final = 5.0
"""Seconds for which the programs work on without a sign of life from the director."""
PERMIT_INTERVAL: Final = 1.0
NOTICE_PAUSE: Final = 0.25
"""Seconds between two reactions to changes: BGP or a busy ARP table would stop the fast path."""


def servers_of(spec: DirectorSpec, *, only_fast: bool) -> Iterator[Server]:
    """Yield the real servers with NAT or FULLNAT as IPVS names them, each with its service."""
    for virtual in spec.virtual_servers:
        for key in virtual.keys if virtual.fast_path or not only_fast else ():
            for server in virtual.servers:
                if server.forward in {Forward.NAT, Forward.FULLNAT}:
                    yield key, DestKey(server.address, server.port or key.port)


@final
class FastPath:
    """The programs, with the servers of the configuration."""

    def __init__(self, emit: Emit, run_dir: Path) -> None:
        self._emit = emit
        self._spec = DirectorSpec()
        self._required: tuple[Requirement, ...] = ()
        self._counters = FastCounters(run_dir)
        self.programs: AttachedPrograms[FastPathPrograms] = AttachedPrograms(
            HOOK,
            run_dir / FAST_PATH.keyword,
            partial(FastPathPrograms, run_dir),
            emit,
            events.FastPathUnavailable,
            on_attached=lambda devices: emit(events.FastPathAttached(devices)),
            find_devices=_find_devices,
        )
        self._lock = asyncio.Lock()
        """Held while a thread uses the counters."""
        self._wanted = asyncio.Event()
        self._count_due = 0.0
        self.expect_change: Final = self.programs.expect_change
        self.refusals: Final = self.programs.refusals

    def tend(self) -> Iterator[Coroutine[object, object, None]]:
        """Yield the tasks that run all the time."""
        yield self._permit_forever()
        yield self._watch(NftMonitor)
        yield self._watch(PathMonitor)

    async def apply(self, spec: DirectorSpec) -> None:
        """Change the programs to what *spec* needs; report if they cannot work."""
        async with self._lock:
            await self._collect()
            self._spec = spec
            if not self._counters.is_empty:
                self._counters.keep(servers_of(spec, only_fast=False))
            self._required = required_by_fast_path(spec)
            if need_of(FAST_PATH, spec) is not None:
                self._wanted.set()
                await self.programs.want(self._fill, frozenset())
                self.invalidate()
                self._permit()
            else:
                self._wanted.clear()
                self._counters.release()
                await self.programs.remove()

    async def look(self) -> None:
        """Follow the devices, and restore programs that another program removed."""
        async with self._lock:
            await self.programs.look()

    def invalidate(self) -> None:
        """Let the kernel judge the next packets of all connections, because it has changed."""
        self.programs.use("permit", FastPathPrograms.invalidate)

    async def count(self, client: IpvsClient) -> None:
        """Publish the traffic for readers of IPVS's counters. Raises :class:`OperatorError`."""
        started = time.monotonic()
        if started >= self._count_due:
            async with self._lock:
                await self._collect()
                await self._counters.publish(client)
            self._count_due = started + min((time.monotonic() - started) / COUNT_SHARE, PERMIT)

    def counters(self) -> dict[str, int] | None:
        """Return the counters; ``None`` if no virtual server has the keyword, or it cannot work."""
        return self.programs.use("counters", FastPathPrograms.counters)

    async def stop(self, client: IpvsClient) -> None:
        """Stop the programs, and publish their last traffic. Raises :class:`OperatorError`."""
        self._wanted.clear()
        if self.programs.loaded is not None:
            self.programs.loaded.permit(0)
            self._count_due = 0.0
            await self.count(client)

    def close(self) -> None:
        """Release the programs; they stay at the devices."""
        self.programs.close()

    async def remove(self) -> None:
        """Remove the programs, even if an earlier director attached them."""
        await self.apply(DirectorSpec())
        self._counters.save()

    def _fill(self, programs: FastPathPrograms) -> None:
        services = (key for virtual in self._spec.virtual_servers for key in virtual.keys)
        places = self._counters.place(servers_of(self._spec, only_fast=True), programs)
        programs.fill(services, places)

    async def _collect(self) -> None:
        if self.programs.loaded is not None:
            await asyncio.to_thread(self._counters.collect, self.programs.loaded)

    def _permit(self) -> None:
        """Extend the permit, unless conntrack would break connections whose packets it misses."""

        def permit(programs: FastPathPrograms) -> None:
            found = ensure(self._required, set_allowed=False)
            programs.permit(PERMIT if all(one.ok for one in found) else 0)

        self.programs.use("permit", permit)

    async def _permit_forever(self) -> None:
        while await self._wanted.wait():
            self._permit()
            await asyncio.sleep(PERMIT_INTERVAL)

    async def _watch(self, open_monitor: Callable[[], Monitor[Any]]) -> None:
        """Invalidate the flows after each reported change. Without reports they soon expire."""
        while await self._wanted.wait():
            with contextlib.suppress(OperatorError, OSError), open_monitor() as monitor:
                while self._wanted.is_set():
                    await monitor.wait()
                    monitor.discard()
                    self.invalidate()
                    await asyncio.sleep(NOTICE_PAUSE)
            await asyncio.sleep(NOTICE_PAUSE)


async def _find_devices(_servers: frozenset[Address]) -> frozenset[int]:
    """Clients may arrive at any device."""
    return frozenset(await asyncio.to_thread(devices_with_addresses))
