"""Keeps eBPF programs at the devices that lead to some of the real servers."""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Iterator
from collections.abc import Set as AbstractSet
from typing import ClassVar, Final, Generic, TypeVar

from msgspec.structs import replace
from typing_extensions import override

from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.runtime.saved_file import storing
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import Need, need_of
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.ipvs.dialect import Traits
from lvskeeper.kernel.bpf.device_programs import (
    LOOPBACK,
    attached_devices,
    detach,
    not_ethernet,
    require_room,
)
from lvskeeper.kernel.bpf.loader import RETRY_INTERVAL
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.kernel.network.rtnetlink import ways_out
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.status.views import DirectorView, ProblemView
from lvskeeper.units import Address

DEVICES_INTERVAL: Final = 2.0
"""Seconds until the devices are checked after a change of the network."""

ROUTES_INTERVAL: Final = 10.0
"""Seconds between two checks of the routes to the real servers."""

ROUTES_SHARE: Final = 0.02
"""Largest share of time for these checks."""


P = TypeVar("P", bound=ProgramSet)
T = TypeVar("T")


class AttachedPrograms(Component, Generic[P]):
    """Loads the programs of a keyword, and attaches them; they replace an earlier director's."""

    PROGRAMS: type[P]
    UNAVAILABLE: Callable[[str, str], Event]
    """The event for each new reason why the programs do not work, and its hint."""
    AT_LOOPBACK: ClassVar = True
    """Whether real servers on this machine need them."""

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
        """Of the last spec, because thousands of servers take milliseconds."""
        self._addresses: frozenset[Address] = frozenset()
        self._devices: frozenset[int] = frozenset()
        self._placed = False
        """Whether this process has attached programs; the marker may be missing."""
        self._attaching = asyncio.Lock()
        self._due = 0.0
        self._problem: OperatorError | None = None
        """Why the last attempt failed."""

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return kernel is not None and not (kernel.native_fullnat and self._object.built_in)

    @override
    async def reserve(self, spec: DirectorSpec, release: contextlib.ExitStack) -> None:
        """Only for new users: programs that were missing before must not block other changes."""
        need = await self._need_of(spec)
        if need is None or need.users <= self._users:
            return
        release.callback(self._release)
        try:
            async with self._attaching:
                if self._loaded is None:
                    self._reserved = await self._load()
                await asyncio.to_thread(lambda: require_room(self._find_devices(need.servers)))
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
        yield Job(name, self.check_devices, DEVICES_INTERVAL, when=self._director.is_steady)

    async def check_devices(self) -> None:
        """Follow routes that have changed, and restore programs that another program removed."""
        async with self._attaching:
            if self._fill is not None and time.monotonic() >= self._due:
                await self._update()

    @override
    def on_network_change(self) -> None:
        if not self._problem:
            self._due = 0.0

    @override
    def problems(self) -> Iterator[ProblemView]:
        if self._problem is not None:
            text = f"`{self._object.keyword}` does not work: {self._problem.message}"
            yield ProblemView(text, self._problem.hint)
        yield from self._retrying.failures

    @override
    async def describe(self, view: DirectorView) -> DirectorView:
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

    def _find_devices(self, servers: frozenset[Address]) -> frozenset[int]:
        """Return the devices that need the programs for *servers*. It blocks."""
        unneeded = {0} if self.AT_LOOPBACK else {0, LOOPBACK}
        return frozenset(ways_out(servers).values()) - unneeded

    def _on_attached(self, devices: int) -> None:
        """Learn the number of devices, after programs were attached to one."""

    def _use(self, what: str, work: Callable[[P], T]) -> T | None:
        """Return the result of *work*; ``None`` without programs, or after reporting a failure."""
        loaded = self._loaded
        return None if loaded is None else self._retrying.attempt(what, lambda: work(loaded))

    async def _attach(self, fill: Callable[[P], None], servers: frozenset[Address]) -> None:
        """Attach the programs where packets leave to *servers*; *fill* writes their maps."""
        async with self._attaching:
            self._fill, self._filled, self._addresses = fill, False, servers
            await self._update()

    async def _detach_all(self) -> None:
        async with self._attaching:
            self._unload()
            self._fill, self._devices, self._problem = None, frozenset(), None
            self._retrying = Retrying(self._emit)
            if self._placed or os.path.lexists(self._marker):  # noqa: ASYNC240 - a file in memory
                await asyncio.to_thread(lambda: detach(self._hook, attached_devices(self._hook)))
                self._placed = False
                with contextlib.suppress(OSError):  # then the next start looks in vain
                    self._marker.unlink()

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

    async def _update(self) -> None:
        assert self._fill is not None
        started = time.monotonic()
        try:
            if self._loaded is None:
                self._loaded, self._reserved = self._reserved or await self._load(), None
            if not self._filled:
                await asyncio.to_thread(self._fill, self._loaded)
                self._filled = True
            # Time only the search, so that a slow load does not delay the next repair.
            searching = time.monotonic()
            devices = await asyncio.to_thread(self._find_devices, self._addresses)
            there = await asyncio.to_thread(attached_devices, self._hook)
            cost = time.monotonic() - searching
            await self._place(self._loaded, devices, there)
        except (OperatorError, OSError) as failure:
            error = for_operator(failure)
            self._due = started + RETRY_INTERVAL
            before, self._problem = self._problem, error
            if before is None or before.message != error.message:
                self._emit(self.UNAVAILABLE(error.message, error.hint))
            return
        self._due = time.monotonic() + max(ROUTES_INTERVAL, cost / ROUTES_SHARE)
        self._problem = None

    def _set_marker(self) -> None:
        with storing(self._marker):
            self._marker.touch()

    async def _place(self, programs: P, devices: frozenset[int], there: AbstractSet[int]) -> None:
        """Attach *programs* to *devices* only. *there* are the devices that have them already."""
        if devices:
            self._retrying.attempt("marker", self._set_marker)
        if missing := devices - (there & self._devices):
            self._placed = True
            refused = await asyncio.to_thread(programs.attach_to, missing)
            if refused:
                raise not_ethernet(refused)
            self._on_attached(len(devices))
        self._devices = devices
        if others := there - devices:
            await asyncio.to_thread(detach, self._hook, others)
