"""A feature of the IPVS process: its steps in a reload, its regular work, and its status."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import ExitStack
from math import inf
from pathlib import Path
from typing import ClassVar, NamedTuple, Protocol

from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import PoolEffect
from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.director import IpvsProcessView


class Job(NamedTuple):
    """Periodic work. A failure is listed as a problem under *name* until a later run succeeds."""

    name: str
    work: Callable[[], Awaitable[object]]
    every: float = 0.0
    """Seconds between two runs."""
    share: float = inf
    """Largest share of time that the job may take; a slow run lengthens the next pause."""
    longest: float = inf
    """Upper limit of the pause after a slow run, in seconds."""
    wait: Callable[[], Awaitable[object]] | None = None
    """What each run waits for, such as a report of the kernel."""
    when: Callable[[], bool] = lambda: True
    """A run is skipped while this returns false."""


class Director(Protocol):
    """The parts of the IPVS process that a component may use."""

    emit: Emit
    run_dir: Path
    spec: DirectorSpec
    changing: asyncio.Lock
    """Held while a configuration or an order is applied."""

    @property
    def client(self) -> IpvsClient:
        """The IPVS client; available once :meth:`is_open` returns true."""

    def is_open(self) -> bool:
        """Return whether a configuration has needed IPVS."""

    def is_steady(self) -> bool:
        """Return whether :attr:`spec` is in the kernel, and nothing changes it now."""


class Component:
    """A feature. Its methods do nothing unless overridden, and may raise :class:`OperatorError`.

    A failure of :meth:`before_table` or :meth:`after_table` is a problem, and the step is repeated
    until it succeeds or the next reload begins. So these two must be safe to repeat.
    """

    REQUIRED: ClassVar = False
    """Whether a failure of :meth:`before_table` rejects the configuration, without a retry."""
    DESCRIBES_ONLY_COUNTERS: ClassVar = False
    """Whether no problem depends on :meth:`describe`, so that it runs only for a client."""

    def __init__(self, director: Director) -> None:
        self._director = director
        self._emit = director.emit

    def works_with(self, kernel: Traits | None) -> bool:
        """Return whether the feature takes part in a reload; *kernel* is ``None`` without IPVS."""
        return kernel is not None

    async def reserve(self, spec: DirectorSpec, release: ExitStack) -> None:
        """Acquire what *spec* needs, but change nothing; a failure rejects the reload."""

    async def before_table(self, spec: DirectorSpec) -> None:
        """Add what the services of *spec* need; the earlier services are still in IPVS."""

    async def after_table(self, spec: DirectorSpec) -> None:
        """Finish the change: IPVS has the services of *spec*, and no others."""

    def jobs(self) -> Iterable[Job]:
        """Return the periodic jobs of the feature."""
        return ()

    def on_health(
        self, name: str, pool: Pool[DestKey], effects: Sequence[PoolEffect[DestKey]]
    ) -> None:
        """Handle the *effects* of check results on the virtual server *name*."""

    def on_network_change(self) -> None:
        """Handle a change of a device or an address of this machine."""

    async def check_tables(self) -> None:
        """Restore the feature's nftables tables or remove stale copies after a ruleset change."""

    def problems(self) -> Iterable[Problem]:
        """Return what does not work, besides failed steps and jobs."""
        return ()

    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        """Return *view* with the fields of this feature."""
        return view

    def report(self) -> None:
        """Log the state of the feature at the operator's request."""

    async def remove(self) -> None:
        """Remove the feature from the kernel, even if an earlier IPVS process put it there."""
        await self.close()

    async def close(self) -> None:
        """Close the feature's connections; kernel state that outlives this process stays."""
