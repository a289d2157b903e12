"""Keeps eBPF programs at the devices that lead to some of the real servers."""

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Final, Generic, Protocol, TypeVar, final

from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.bpf.device_programs import (
    LOOPBACK,
    Filters,
    Hook,
    attach,
    attached_devices,
    detach,
    not_ethernet,
    require_room,
)
from lvskeeper.kernel.bpf.loader import RETRY_INTERVAL
from lvskeeper.kernel.network.addresses import read_outgoing
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import Address

ROUTES_INTERVAL: Final = 10.0
"""Seconds between two checks of the routes to the real servers."""

ROUTES_SHARE: Final = 0.02
"""Largest share of time for these checks."""


class _Loaded(Protocol):
    def filters(self) -> Filters: ...

    def close(self) -> None: ...


L = TypeVar("L", bound=_Loaded)
T = TypeVar("T")


async def _devices_towards(servers: frozenset[Address]) -> frozenset[int]:
    return frozenset((await read_outgoing(servers)).values())


@final
class AttachedPrograms(Generic[L]):
    """Loads the programs, and attaches them; they replace an earlier director's."""

    def __init__(
        self,
        hook: Hook,
        marker: Path,
        load: Callable[[], L],
        emit: Emit,
        unavailable: Callable[[str, str], Event],
        *,
        on_attached: Callable[[int], None] = lambda _: None,
        loopback: bool = True,
        find_devices: Callable[[frozenset[Address]], Awaitable[frozenset[int]]] = _devices_towards,
    ) -> None:
        """*marker* is a file that exists while programs may be at a device.

        *unavailable* makes an event of each new reason why the programs do not work, and its hint.
        *on_attached* gets the number of devices after programs were attached to one.
        Without *loopback*, real servers on this machine need no program.
        *find_devices* returns the devices that need the programs for some real servers.
        """
        self._hook = hook
        self._marker = marker
        self._load = load
        self._find_devices = find_devices
        self._on_attached = on_attached
        self._emit = emit
        self._unavailable = unavailable
        self._unneeded = frozenset({0} if loopback else {0, LOOPBACK})
        self.loaded: L | None = None
        """The programs; ``None`` while none are needed, or if they cannot be loaded."""
        self._reserved: L | None = None
        self._retrying = Retrying(emit)
        self._fill: Callable[[L], None] | None = None
        self._filled = False
        self._servers: frozenset[Address] = frozenset()
        self._devices: frozenset[int] = frozenset()
        self._placed = False
        """Whether this process has attached programs; the marker may be missing."""
        self._lock = asyncio.Lock()
        self._due = 0.0
        self.problem: OperatorError | None = None
        """Why the last attempt failed."""

    def refusals(self) -> tuple[object, ...]:
        """Return the events of all that failed the last time."""
        problem = self.problem
        last = (self._unavailable(problem.message, problem.hint),) if problem else ()
        return (*last, *self._retrying.failures)

    def use(self, what: str, work: Callable[[L], T]) -> T | None:
        """Return the result of *work*; ``None`` without programs, or after reporting a failure."""
        loaded = self.loaded
        return None if loaded is None else self._retrying.attempt(what, lambda: work(loaded))

    async def reserve(self, servers: frozenset[Address]) -> None:
        """Get what :meth:`want` will need, and change nothing. Raises :class:`OperatorError`."""
        async with self._lock:
            if self.loaded is None and self._reserved is None:
                self._reserved = await asyncio.to_thread(self._load)
            devices = await self._find_devices(servers) - self._unneeded
            await asyncio.to_thread(require_room, devices)

    def release(self) -> None:
        """Close the programs of :meth:`reserve`, unless :meth:`want` has taken them."""
        if self._reserved is not None:
            self._reserved.close()
            self._reserved = None

    async def want(self, fill: Callable[[L], None], servers: frozenset[Address]) -> None:
        """Attach the programs where packets leave to *servers*; *fill* writes their maps."""
        async with self._lock:
            self._fill, self._filled, self._servers = fill, False, servers
            await self._update()

    async def look(self) -> None:
        """Follow routes that have changed, and restore programs that another program removed."""
        async with self._lock:
            if self._fill is not None and time.monotonic() >= self._due:
                await self._update()

    def expect_change(self) -> None:
        """Make the next :meth:`look` check the routes, because an interface has changed."""
        if not self.problem:
            self._due = 0.0

    async def remove(self) -> None:
        """Remove the programs, even if an earlier director attached them."""
        async with self._lock:
            self.close()
            self._fill, self._devices, self.problem = None, frozenset(), None
            self._retrying = Retrying(self._emit)
            if self._placed or os.path.lexists(self._marker):  # noqa: ASYNC240 - a file in memory
                await asyncio.to_thread(lambda: detach(self._hook, attached_devices(self._hook)))
                self._placed = False
                with contextlib.suppress(OSError):  # then the next start looks in vain
                    self._marker.unlink()

    def close(self) -> None:
        """Release the programs; those at devices work on."""
        if self.loaded is not None:
            self.loaded.close()
            self.loaded, self._filled = None, False

    async def _update(self) -> None:
        assert self._fill is not None
        started = time.monotonic()
        try:
            if self.loaded is None:
                if self._reserved is None:
                    self._reserved = await asyncio.to_thread(self._load)
                self.loaded, self._reserved = self._reserved, None
            if not self._filled:
                await asyncio.to_thread(self._fill, self.loaded)
                self._filled = True
            # Time only the search, so that a slow load does not delay the next repair.
            looking = time.monotonic()
            devices = await self._find_devices(self._servers)
            there = await asyncio.to_thread(attached_devices, self._hook)
            cost = time.monotonic() - looking
            await self._place(self.loaded.filters(), devices - self._unneeded, there)
        except (OperatorError, OSError) as failure:
            error = for_operator(failure)
            self._due = started + RETRY_INTERVAL
            before, self.problem = self.problem, error
            if before is None or before.message != error.message:
                self._emit(self._unavailable(error.message, error.hint))
            return
        self._due = time.monotonic() + max(ROUTES_INTERVAL, cost / ROUTES_SHARE)
        self.problem = None

    async def _place(
        self, filters: Filters, devices: frozenset[int], there: AbstractSet[int]
    ) -> None:
        """Attach *filters* to *devices* only. *there* are the devices that have them already."""
        if devices:
            self._retrying.attempt("marker", self._marker.touch)
        if missing := devices - (there & self._devices):
            self._placed = True
            refused = await asyncio.to_thread(attach, self._hook, filters, missing)
            if refused:
                raise not_ethernet(refused)
            self._on_attached(len(devices))
        self._devices = devices
        if others := there - devices:
            await asyncio.to_thread(detach, self._hook, others)
