"""Denies clients by the lists and limits of the configuration, and by ``lvskeeper deny``."""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Iterable, Iterator
from ipaddress import ip_network
from math import inf
from pathlib import Path
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.access.denials import MAX_ORDERS, Denial, Denials, network_name, networks_of
from lvskeeper.core.access.policy import Policy
from lvskeeper.daemon.director.access.access_table import (
    MAX_CHECK_INTERVAL,
    SHARE,
    AccessTable,
    during_change,
    policy_of,
)
from lvskeeper.daemon.director.access.connection_counts import ConnectionCounts
from lvskeeper.daemon.director.access.denial_file import load_denials, save_denials
from lvskeeper.daemon.director.access.denied_clients import DeniedClients
from lvskeeper.daemon.director.access.list_files import ListFiles
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.ipc.requests import Deny, MergeDenials, RequestError
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import NotStoredError, OperatorError
from lvskeeper.observe.events import access as events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.access import AccessView, DenialView, DenyResult
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.units import Address, format_duration

POLL_INTERVAL: Final = 1.0
"""Seconds between two polls for new counter values and expired orders."""
COUNT_INTERVAL: Final = 0.1
"""Seconds between two counts of the connections with DR and TUN."""
WIDEST: Final = {4: 8, 6: 16}
"""By IP version: a shorter prefix needs ``--force``, because it is probably a typing error."""


@final
class ClientAccess(Component):
    """The access rules of one director; *folder* keeps the orders."""

    DESCRIBES_ONLY_COUNTERS = True
    REQUIRED = True

    def __init__(
        self, director: Director, folder: Path, own: Callable[[], frozenset[Address]]
    ) -> None:
        """*own* returns the real servers that are this machine."""
        super().__init__(director)
        self._own = own
        self._folder = folder
        self._table = AccessTable(self._emit)
        self._counts = ConnectionCounts(self._table)
        self._denied = DeniedClients(self._emit)
        self._lock = asyncio.Lock()
        self._wanted = Policy()
        self._files = ListFiles(folder, DirectorSpec())
        self._lost: list[Problem] = []
        """Why the stored orders were lost; cleared by the next order or reload."""
        self._configured = False
        self.not_stored = ""
        """Why the latest orders could not be saved; empty if they were."""
        self.denials = Denials()
        try:
            self.denials = load_denials(folder, time.time())
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))
            self._lost = [Problem.headed(ProblemKind.FILE_UNUSABLE, error.message, error.hint)]
        self._holding = {order.network: order for order in self.denials.holding(time.time())}
        """The orders that are in the table."""
        self._polled = time.time()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("table of access rules", self._table.check_drift, wait=self._table.changed)
        yield Job("denied clients", self._poll_denials, POLL_INTERVAL)
        yield Job("files of lists", self._follow_files, POLL_INTERVAL)
        yield Job("file of denials", self._save_again, POLL_INTERVAL)
        yield Job(
            "connections of clients",
            self._count_connections,
            COUNT_INTERVAL,
            share=SHARE,
            longest=MAX_CHECK_INTERVAL,
            wait=self._pause_while_unused,
        )

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        """Load the rules of *spec*, and keep the rules of the services that it removes."""
        files = await asyncio.to_thread(ListFiles, self._folder, spec)
        wanted = replace(await asyncio.to_thread(policy_of, spec, self._own()), lists=files.lists)
        async with self._lock:
            await self._load(during_change(self._table.policy, wanted), self._holding.values())
            if not self._configured:
                await self._denied.poll(self._table.policy.refusing, _now())
            else:
                self._lost = []
            self._wanted, self._files, self._configured = wanted, files, True
        for problem in files.problems():
            self._emit(events.ListUnusable(problem.text))

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        async with self._lock:
            await self._load(self._wanted, self._holding.values())
            if self._files.has_work:
                with contextlib.suppress(OperatorError):  # _follow_files() reports it
                    await asyncio.to_thread(self._files.save)

    @override
    def problems(self) -> Iterable[Problem]:
        return (*self._files.problems(), *self._lost)

    @override
    async def check_tables(self) -> None:
        await self._table.remove_stale_copy()

    @override
    async def remove(self) -> None:
        """Remove the table; the orders stay in their file."""
        self._wanted = Policy()
        await self.after_table(DirectorSpec())

    @override
    async def close(self) -> None:
        self._table.close()

    async def execute(self, request: Deny | MergeDenials, by: str) -> DenyResult:
        """Execute *request*, and return the resulting orders. Raises :class:`RequestError`."""
        async with self._lock:
            now = time.time()
            if isinstance(request, MergeDenials):
                await self._adopt(request.denials, now)
                return DenyResult(())
            names = dict.fromkeys(self._checked(text, request) for text in request.networks)
            if not request.lift and len(self._holding.keys() | names) > MAX_ORDERS:
                hint = "Put long lists into a file, and name it with `deny file`."
                raise RequestError("refused", f"at most {MAX_ORDERS} networks can be denied", hint)
            seconds = 0.0 if request.lift else request.for_seconds
            until, node = None if seconds is None else now + seconds, os.uname().nodename
            orders = [
                self.denials.latest(
                    Denial(name, now, until, by, node, request.reason, request.lift)
                )
                for name in names
            ]
            before = self._terms()
            await self._adopt(
                [denial for denial in orders if not self.denials.outlasts(denial, now)], now
            )
            views = (_view(self.denials.orders.get(order.network, order), now) for order in orders)
            return DenyResult(tuple(views), {}, self.not_stored, self._terms() != before)

    def _terms(self) -> set[tuple[str, float, str]]:
        return {(name, order.end, order.reason) for name, order in self._holding.items()}

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        denied = self._denied.view(self._table.policy.refusing, _now())
        orders = tuple(_view(order, time.time()) for order in self._holding.values())
        return replace(view, access=AccessView(denied, orders) if denied or orders else None)

    def _checked(self, text: str, request: Deny) -> str:
        try:
            name = network_name(text)
        except ValueError as error:
            raise RequestError("bad_request", str(error)) from None
        network = ip_network(name)
        if request.lift and not (request.reason or request.if_needed) and name not in self._holding:
            hint = "`lvskeeper status denials` lists the orders; name one as it stands there."
            raise RequestError("not_found", f"no order denies {name}", hint)
        if not (request.lift or request.force) and network.prefixlen < WIDEST[network.version]:
            hint = "Add --force if you mean it."
            raise RequestError("refused", f"{name} is a large part of the internet", hint)
        return name

    async def _adopt(self, orders: Iterable[Denial], now: float) -> None:
        merged = await asyncio.to_thread(self.denials.merged, orders, now)
        if merged == self.denials:
            return
        try:
            await self._enforce(merged, now)
        except OperatorError as error:
            raise RequestError("internal", error.message, error.hint) from error
        with contextlib.suppress(OperatorError):  # _save_again() reports it
            await self._save()

    async def _save(self) -> None:
        try:
            await asyncio.to_thread(save_denials, self._folder, self.denials)
        except OperatorError as error:
            self.not_stored = f"{error.message}; a restart would undo the latest deny or undeny"
            raise NotStoredError(self.not_stored, status=error.status, hint=error.hint) from error
        self.not_stored, self._lost = "", []

    async def _save_again(self) -> None:
        if self.not_stored:
            async with self._lock:
                await self._save()

    async def _enforce(self, denials: Denials, now: float) -> None:
        holding = {order.network: order for order in denials.holding(now)}
        if self._configured:
            await self._load(self._table.policy, holding.values())
        for name, order in holding.items():
            if self._holding.get(name) != order:
                lasts = "ever" if order.until is None else format_duration(order.until - now)
                self._emit(events.ClientDenied(name, lasts, _who(order), order.reason))
        for name in self._holding.keys() - holding.keys():
            last = denials.orders.get(name, self._holding[name])
            why = f"lifted by {_who(last)}" if last.lifted else "its time is over"
            self._emit(events.DenialEnded(name, why))
        self.denials, self._holding = denials, holding

    async def _load(self, policy: Policy, holding: Iterable[Denial]) -> None:
        denied = await asyncio.to_thread(networks_of, list(holding))
        await self._table.become(replace(policy, denied=denied))

    async def _follow_files(self) -> None:
        async with self._lock:
            if not (self._files.has_work and self._director.is_steady()):
                return
            for name in await asyncio.to_thread(self._files.poll):
                self._emit(events.ListRestored(name, len(self._files.lists[name])))
            if self._wanted.lists is not self._files.lists:
                wanted = replace(self._wanted, lists=self._files.lists)
                await self._load(wanted, self._holding.values())
                self._wanted = wanted
            await asyncio.to_thread(self._files.save)

    async def _poll_denials(self) -> None:
        async with self._lock:
            now = time.time()
            first_end = min((denial.end for denial in self._holding.values()), default=inf)
            # If the clock was set back, restore the orders that expired too early.
            if first_end <= now or now < self._polled:
                await self._enforce(self.denials, now)
            self._polled = now
            if self._configured:
                await self._denied.poll(self._table.policy.refusing, _now())

    async def _pause_while_unused(self) -> None:
        if not any(gate.polled for gate in self._table.policy.gates):
            await asyncio.sleep(POLL_INTERVAL - COUNT_INTERVAL)

    async def _count_connections(self) -> None:
        if not self._lock.locked():  # waiting for a reload would count as a slow run
            async with self._lock:
                await self._counts.count(_now())


def _now() -> float:
    return asyncio.get_running_loop().time()


def _who(order: Denial) -> str:
    return f"{order.by or 'an unknown user'} on {order.node}"


def _view(order: Denial, now: float) -> DenialView:
    left = None if order.until is None else max(0.0, order.until - now)
    return DenialView(order.network, max(0.0, now - order.given), left, _who(order), order.reason)
