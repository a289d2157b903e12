"""Keeps the one list of problems, and logs each that begins or ends.

It makes the list soon after each event, at regular intervals, and for each client that asks.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, final

import msgspec

from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.ipc.requests import (
    NOTHING,
    ControlFacts,
    Examine,
    Examined,
    GetSnapshot,
    RequestError,
    RoleQuestion,
)
from lvskeeper.daemon.specs.empty_pool import EmptyPool
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.peer_firewall import PeerFirewall
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.events.event_ring import Entry
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problems.drift import ReturningDrift
from lvskeeper.observe.problems.listing import with_list
from lvskeeper.observe.problems.log import ProblemLog
from lvskeeper.observe.status.kernel_state import router_with_devices
from lvskeeper.observe.views.router import BfdView, Holder, RouterView
from lvskeeper.observe.views.snapshot import DaemonView, Snapshot
lazy from lvskeeper.daemon.runtime.address_places import devices_of
lazy from lvskeeper.daemon.supervisor.empty_pools import of_empty_pools

DELAY: Final = 1.0
"""Seconds from an event to the next list: events come in groups, and a fail-over comes first."""
INTERVAL: Final = 30.0
"""Most seconds between two lists, because a problem may begin or end without an event."""
SHARE: Final = 0.05
"""Largest share of time for the lists that events cause."""

type Ask = Callable[[RoleName, RoleQuestion], Awaitable[msgspec.Raw | Problem]]
"""Returns the answer of a role, ``null`` if it has nothing to do, or why it does not answer."""


@final
class ProblemWatch:
    """Lists the problems of all processes; *describe* returns the state of the supervisor."""

    def __init__(self, ask: Ask, describe: Callable[[], DaemonView], emit: Emit) -> None:
        self._ask: Final = ask
        self._describe: Final = describe
        self._emit: Final = emit
        self._news: Final = asyncio.Event()
        self._log: Final = ProblemLog()
        self._drift: Final = ReturningDrift()
        self._firewall: Final = PeerFirewall(self._news.set)
        self._mistakes: tuple[Problem, ...] = ()
        self._empty_pools: tuple[EmptyPool, ...] = ()
        self._control = ControlFacts()
        self._holders: tuple[Holder, ...] = ()
        """The instances of the router when it last answered."""
        self.own_problems: Callable[[], Iterable[Problem]] = tuple
        """Returns those of the supervisor and its side processes."""
        self.on_list: Callable[[tuple[Problem, ...]], None] = lambda _problems: None

    def follow(self, loaded: Loaded) -> None:
        """Take note of the configuration that is in force now."""
        self._mistakes, self._empty_pools = loaded.mistakes, loaded.empty_pools
        of_sync = loaded.sync_packets if loaded.namespaces.ipvs is None else ()
        self._firewall.follow(loaded.own_packets + of_sync)

    def on_entry(self, entry: Entry) -> None:
        """Take note of an event of any process."""
        if entry.level != "debug":
            self._drift.note(entry)
            self._news.set()

    def on_control_facts(self, facts: ControlFacts) -> None:
        """Take note of what the control process knows."""
        if facts != self._control:
            self._control = facts
            self._news.set()

    async def run(self) -> None:
        """Keep the log up to date until cancelled."""
        pause = quiet = DELAY
        while True:
            await asyncio.sleep(pause)
            # Some problems begin only when a state has lasted, so the pauses grow step by step.
            quiet = 2 * DELAY if self._news.is_set() else min(2 * quiet, INTERVAL)
            self._news.clear()
            began = time.monotonic()
            try:
                await self.examine(for_client=False, with_view=False)
            except RequestError as error:
                self._emit(UpkeepFailed(error.problem.message, error.problem.hint))
                pause = INTERVAL
                continue
            pause = min(max(DELAY, (time.monotonic() - began) / SHARE), INTERVAL)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._news.wait(), quiet - pause)

    async def examine(self, *, for_client: bool, with_view: bool) -> tuple[Snapshot, msgspec.Raw]:
        """Return the state with all problems, and apart from it the view of the IPVS process.

        That view is made only *with_view*. It stays JSON, because it may be very large. Raises
        :class:`RequestError`.
        """
        try:
            return await self._examine(for_client=for_client, with_view=with_view)
        except Exception as error:  # a fault in a report must not end the daemon
            message = f"cannot list the problems: {error!r}"
            raise RequestError("internal", message, "Report this as a bug.") from error

    async def _examine(self, *, for_client: bool, with_view: bool) -> tuple[Snapshot, msgspec.Raw]:
        await self._firewall.refresh(is_awaited=for_client)
        found: list[Problem] = []

        async def ask[View](
            role: RoleName, question: RoleQuestion, kind: type[View]
        ) -> View | None:
            answer = await self._ask(role, question)
            if isinstance(answer, Problem):
                found.append(answer)
                return None
            return None if answer == NOTHING else msgspec.json.decode(answer, type=kind)

        router, bfd = await asyncio.gather(
            ask(RoleName.ROUTER, GetSnapshot(), RouterView),
            ask(RoleName.BFD, GetSnapshot(), BfdView),
        )
        if router is not None:
            router = _with_devices(router)
            self._holders = router.holders
        elif all(problem.role != RoleName.ROUTER for problem in found):
            self._holders = ()
        ipvs = await ask(RoleName.DIRECTOR, Examine(self._holders, with_view), Examined)
        ipvs = ipvs or Examined(())
        now = time.monotonic()
        found += (*ipvs.problems, *self._drift.problems(now), *self._mistakes)
        found += (*self.own_problems(), *self._control.problems)
        if self._empty_pools:
            found += of_empty_pools(self._empty_pools, self._holders)
        snapshot = Snapshot(self._describe(), None, router, tuple(found), bfd=bfd)
        snapshot = with_list(snapshot.with_cluster(self._control.cluster), self._firewall.blocking)
        for event in self._log.update(snapshot, now):
            self._emit(event)
        if self._log.is_behind:
            self._news.set()
        self.on_list(snapshot.problems)
        return snapshot, ipvs.view


def _with_devices(router: RouterView) -> RouterView:
    devices, dummies = devices_of({found for held in router.holders for found in held.addresses})
    return router if devices is None else router_with_devices(router, devices, dummies)
