"""Keeps eBPF programs at the devices that lead to some of the real servers."""

import asyncio
import contextlib
import os
import socket
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from math import inf
from typing import ClassVar, Final, override

from msgspec.structs import replace

from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.runtime.saved_file import storing
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import Need, need_of
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.bpf.device_programs import (
    attached_devices,
    detach,
    one_sided_devices,
    places_of,
    read_filters,
    require_room,
)
from lvskeeper.kernel.bpf.loader import RETRY_INTERVAL
from lvskeeper.kernel.bpf.obstacles import Obstacle, bridges_filter, devices_toward, find_obstacles
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.kernel.netlink.rtnetlink_monitor import FILTERS, WAYS, PathMonitor
from lvskeeper.kernel.netlink.tc_codec import SIDES
from lvskeeper.kernel.system.safe_paths import remove, write_file
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.programs import ProgramsRepaired
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.units import Address

DEVICES_INTERVAL: Final = 1.0
"""Seconds between two checks of the devices: the kernel reports no changes of tcx or sysctls."""

ROUTES_INTERVAL: Final = 10.0
"""Seconds between two checks of the routes to the real servers, if the kernel reports nothing."""

REACTION_INTERVAL: Final = 0.1
"""Seconds between two reactions to reports of the kernel."""

SHARE: Final = 0.05
"""Largest share of time for each of these checks, also while BGP changes routes all the time."""


class AttachedPrograms[P: ProgramSet](Component):
    """Loads the eBPF programs of a keyword, and attaches them in place of earlier ones."""

    DESCRIBES_ONLY_COUNTERS = True
    PROGRAMS: type[P]
    UNAVAILABLE: Callable[[str, str], Event]
    """Creates the event that says why the programs do not work, from a reason and a hint."""
    AT_LOOPBACK: ClassVar = True
    """Whether real servers on this machine need the programs."""

    def __init__(self, director: Director) -> None:
        super().__init__(director)
        self._object = self.PROGRAMS.OBJECT
        assert self._object.hook is not None
        self._hook = self._object.hook
        self._marker = director.run_dir / self._object.keyword
        """A file that exists while programs may be at a device."""
        self._loaded: P | None = None
        self._reserved: P | None = None
        self._retrying = Retrying(self._emit)
        self._fill: Callable[[P], None] | None = None
        self._filled = False
        self._users: frozenset[str] = frozenset()
        self._need: tuple[DirectorSpec, Need | None] = director.spec, None
        """The need of the last spec, cached because thousands of servers take milliseconds."""
        self._addresses: frozenset[Address] = frozenset()
        self._devices: frozenset[int] = frozenset()
        """The devices to which this process has attached the programs."""
        self._ways: Mapping[Address, frozenset[int]] = {}
        self._needed: frozenset[int] = frozenset()
        self._optional: frozenset[int] = frozenset()
        """Other devices that get the programs; it is no problem if they cannot have them."""
        self._complete: frozenset[int] = frozenset()
        """The devices with programs at ingress and egress, perhaps from an earlier IPVS process."""
        self._obstacles: tuple[Obstacle, ...] = ()
        self._bridges_filter: set[int] = set()
        self._wanted = asyncio.Event()
        self._placed = False
        """Whether this process has attached programs; the marker may be missing."""
        self._attaching = asyncio.Lock()
        self._due = self._earliest = self._retry_at = 0.0
        """The latest and the earliest time to read the routes again, and the time of the next
        retry.
        """
        self._problem: OperatorError | None = None
        """Why the last attempt failed."""

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return kernel is not None and not (kernel.native_fullnat and self._object.built_in)

    @override
    async def reserve(self, spec: DirectorSpec, release: contextlib.ExitStack) -> None:
        """Check that the programs can work, but only if *spec* adds users of them.

        Programs that were already missing must not block unrelated changes.
        """
        need = await self._need_of(spec)
        if need is None or need.users <= self._users:
            return
        release.callback(self._release)
        try:
            async with self._attaching:
                if self._loaded is None:
                    self._reserved = await self._load()
                await asyncio.to_thread(
                    lambda: require_room(self._find_devices(devices_toward(need.servers)))
                )
        except (OperatorError, OSError) as failure:
            error = for_operator(failure)
            message = f"nothing was changed, because `{self._object.keyword}` cannot work"
            raise OperatorError(
                f"{message}: {error.message}", status=error.status, hint=error.hint
            ) from failure

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        need = await self._need_of(spec)
        self._users = need.users if need else frozenset()

    @override
    def jobs(self) -> Iterator[Job]:
        name = f"devices of {self._object.keyword}"
        yield Job(
            name,
            self.check_devices,
            DEVICES_INTERVAL,
            SHARE,
            ROUTES_INTERVAL,
            wait=self._wanted.wait,
        )
        for groups in (FILTERS, WAYS):
            watch = partial(self._follow_reports, groups)
            yield Job(f"{name} {groups}", watch, DEVICES_INTERVAL, wait=self._wanted.wait)

    async def check_devices(self) -> None:
        """Follow routes that have changed, and restore programs that another program removed."""
        async with self._attaching:
            if self._fill is not None and time.monotonic() >= self._retry_at:
                await self._update()

    async def _follow_reports(self, groups: Collection[int]) -> None:
        with PathMonitor(groups) as monitor:
            while self._wanted.is_set():
                if groups is WAYS:
                    await asyncio.sleep(self._earliest - time.monotonic())
                    self._due = 0.0
                monitor.discard()
                await self.check_devices()
                await asyncio.sleep(REACTION_INTERVAL)
                await monitor.wait()

    @override
    def problems(self) -> Iterator[Problem]:
        if self._problem is not None:
            text = f"`{self._object.keyword}` does not work: {self._problem.message}"
            yield Problem.headed(ProblemKind.KERNEL_REFUSES, text, self._problem.hint)
        yield from self._retrying.failures

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        working = dict(view.programs or {})
        if self._users and self._problem is None:
            working[self._object.keyword] = tuple(sorted(self._users))
        return replace(view, programs=working)

    def counters(self) -> dict[str, int] | None:
        """Return the counters; ``None`` if nothing needs the programs, or they do not work."""
        return self._use("counters", self.PROGRAMS.counters)

    @override
    async def remove(self) -> None:
        await self._detach_all()

    @override
    async def close(self) -> None:
        self._unload()

    async def _need_of(self, spec: DirectorSpec) -> Need | None:
        if spec is not self._need[0]:
            self._need = spec, await asyncio.to_thread(need_of, self._object, spec)
        return self._need[1]

    def _find_devices(self, ways: Mapping[Address, frozenset[int]]) -> frozenset[int]:
        """Return the devices that need the programs for servers with *ways*. It blocks."""
        found = frozenset[int]().union(*ways.values())
        return found if self.AT_LOOPBACK else found - {LOOPBACK}

    def _find_optional(self) -> frozenset[int]:
        """Return more devices where the programs may be of use. It blocks."""
        return frozenset()

    def _on_way_changed(self) -> None:
        """React after programs were attached, or after an obstacle appeared or disappeared."""

    def _on_attached(self, devices: int) -> None:
        """React after programs were attached; *devices* is how many devices need them."""

    def _use[T](self, what: str, work: Callable[[P], T]) -> T | None:
        """Return the result of *work*; ``None`` without programs, or after reporting a failure."""
        loaded = self._loaded
        return None if loaded is None else self._retrying.attempt(what, lambda: work(loaded))

    async def _attach(self, fill: Callable[[P], None], servers: frozenset[Address]) -> None:
        """Attach the programs where packets leave to *servers*; *fill* writes their maps."""
        async with self._attaching:
            self._fill, self._filled, self._addresses = fill, False, servers
            self._due = 0.0
            self._wanted.set()
            await self._update(prune=True)

    async def _detach_all(self) -> None:
        async with self._attaching:
            self._unload()
            self._fill, self._devices, self._problem = None, frozenset(), None
            self._ways, self._obstacles = {}, ()
            self._wanted.clear()
            self._retrying = Retrying(self._emit)
            if self._placed or os.path.lexists(self._marker):  # noqa: ASYNC240 - a file in memory
                await asyncio.to_thread(lambda: detach(self._hook, attached_devices(self._hook)))
                self._placed = False
                with contextlib.suppress(OSError):  # a stale marker only costs a search
                    remove(self._marker)

    async def _load(self) -> P:
        return await asyncio.to_thread(self.PROGRAMS, self._director.run_dir)

    def _release(self) -> None:
        if self._reserved is not None:
            self._reserved.close()
            self._reserved = None

    def _unload(self) -> None:
        if self._loaded is not None:
            self._loaded.close()
            self._loaded, self._filled = None, False

    async def _update(self, *, prune: bool = False) -> None:
        """Attach the programs where they are missing; with *prune* remove them from other devices.

        Without *prune* they stay on those devices, because a lost route often returns.
        """
        assert self._fill is not None
        obstacles = self._obstacles
        try:
            there = await asyncio.to_thread(self._read_devices)
            if self._loaded is None:
                self._loaded, self._reserved = self._reserved or await self._load(), None
            if not self._filled:
                await asyncio.to_thread(self._fill, self._loaded)
                self._filled = True
            await self._place_optional(self._loaded)
            await self._place(self._loaded)
            if prune and (others := there - self._needed - self._optional):
                await asyncio.to_thread(detach, self._hook, others)
                self._devices -= others
        except (OperatorError, OSError) as failure:
            error = for_operator(failure)
            # Retry soon if a device may just have vanished, but rarely if the kernel rejects the
            # programs, which is permanent.
            pause = DEVICES_INTERVAL if self._filled else RETRY_INTERVAL
            self._retry_at = time.monotonic() + pause
            before, self._problem = self._problem, error
            if before is None or before.message != error.message:
                self._emit(self.UNAVAILABLE(error.message, error.hint))
        else:
            self._problem, self._retry_at = None, 0.0
        if self._obstacles != obstacles:
            self._on_way_changed()

    def _read_devices(self) -> set[int]:
        """Read routes, if they are due, and filters; return the devices with any program."""
        started, bridged = time.monotonic(), bridges_filter()
        filters = read_filters()
        places = places_of(self._hook, filters)
        there = {device for device, _ in places}
        self._complete = frozenset(
            device for device in there if all((device, side) in places for side in SIDES)
        )
        if started >= self._due or bridged != self._bridges_filter:
            self._due, self._bridges_filter, used = inf, bridged, time.thread_time()
            try:
                self._ways = devices_toward(self._addresses)
                self._needed = self._find_devices(self._ways)
                self._optional = self._needed and self._find_optional() - self._needed
            finally:
                self._earliest = started + (time.thread_time() - used) / SHARE
                self._due = min(self._due, max(self._earliest, started + ROUTES_INTERVAL))
        self._obstacles = tuple(find_obstacles(self._hook, self._needed, filters))
        return there

    def _set_marker(self) -> None:
        with storing(self._marker):
            write_file(self._marker, b"")

    async def _place_optional(self, programs: P) -> None:
        if missing := self._optional - (self._complete & self._devices):
            self._placed = True
            done = await asyncio.to_thread(programs.attach_where_possible, missing)
            self._devices |= done
            self._optional -= missing - done  # until the routes are read again

    async def _place(self, programs: P) -> None:
        if self._needed:
            self._retrying.attempt("marker", self._set_marker)
        if not (missing := self._needed - (self._complete & self._devices)):
            return
        self._placed = True
        # A device that cannot take the programs must not block the other devices.
        possible = missing.difference(await asyncio.to_thread(one_sided_devices))
        refused = await asyncio.to_thread(programs.attach_to, possible)
        names = {device: name for device, name in socket.if_nameindex() if name not in refused}
        if done := possible.intersection(names):
            if lost := sorted(names[device] for device in done & self._devices):
                self._emit(ProgramsRepaired(self._object.keyword, ", ".join(lost)))
            self._devices |= done
            self._complete |= done
            self._on_attached(len(self._needed))
            self._on_way_changed()
        if left := missing - done:
            await asyncio.to_thread(require_room, left)
