"""Says whether a fail-over would keep the connections, in the status and in the log."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from math import inf
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.sync.effects import News
from lvskeeper.core.sync.exchange import NO_SYNC, Exchange
from lvskeeper.core.sync.peer import PEER_TIMEOUT
from lvskeeper.core.sync.transfer.readiness import Facts
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ruleset import copies_nat
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess, link_text
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.sync_reports import ErrorReport, describe_risks, full_report
from lvskeeper.daemon.director.sync.takeover_hold_report import Held, TakeoverHoldReport
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.system.sysctls import COPIES, read_number
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.views.director import IpvsProcessView, StateSyncView
from lvskeeper.units import format_duration

SMALL_TABLE: Final = 50_000
"""Entries. Up to this size, each request counts the copies; above it, a job does."""
COUNT_INTERVAL, COUNT_SHARE = 5.0, 0.003


@final
class SyncStatus(Component):
    """Reads the state of conntrackd and of the sync daemons; *held* counts the held packets."""

    def __init__(
        self,
        director: Director,
        exchange: Exchange,
        process: ConntrackdProcess,
        ipvs: IpvsSync,
        *,
        is_late: Callable[[], bool],
        held: Callable[[], Held | None],
    ) -> None:
        super().__init__(director)
        self.exchange, self._process, self._ipvs, self._is_late = exchange, process, ipvs, is_late
        self.errors, self._holds = ErrorReport(self._emit), TakeoverHoldReport(self._emit, held)
        self._copies_nat, self._copies = False, 0

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        self._copies_nat = copies_nat(spec)

    def update(self, now: float) -> None:
        """Judge the result of a poll, and report a change."""
        exchange, ipvs = self.exchange, self._ipvs
        self._holds.poll(now)
        self.errors.poll(exchange.figures, now)
        facts = Facts(
            running=exchange.is_running,
            peer=exchange.has_peer,
            figures=exchange.figures,
            unsynced=ipvs.lacking,
            tracks=exchange.spec.tracks,
            direct=ipvs.reaches_peer if exchange.spec.direct or ipvs.carries_nat else True,
            delayed=self._is_late(),
            entries=entries(),
            untracked=self._copies_nat and read_number(COPIES.name) == 0,
            withholds=exchange.is_cache_withheld,
        )
        if exchange.on_facts(facts, now):
            risks, own = "; ".join(self._risks()), exchange.figures.own
            self._emit(events.StateSyncCuts(risks) if risks else events.StateSyncKeeps(own))

    @override
    def jobs(self) -> Iterator[Job]:
        def is_due() -> bool:
            return self.exchange.has_peers_copies and entries() > SMALL_TABLE

        yield Job("number of copies", self._count, COUNT_INTERVAL, COUNT_SHARE, when=is_due)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        if self.exchange.has_peers_copies:
            await self._count(SMALL_TABLE)
        return replace(view, state_sync=self.view(view.taken))

    def _count(self, max_entries: float = inf) -> asyncio.Future[None]:
        def count() -> None:
            with contextlib.suppress(OperatorError), contextlib.closing(ConntrackClient()) as table:
                self._copies = table.count_injected() if entries() <= max_entries else self._copies

        return asyncio.get_running_loop().run_in_executor(None, count)

    def view(self, now: float) -> StateSyncView | None:
        """Return the state at the time *now*; ``None`` if state sync is not configured."""
        exchange, figures = self.exchange, self.exchange.figures
        if exchange.spec is NO_SYNC:
            return None
        return StateSyncView(
            link=link_text(exchange.spec),
            age=None if exchange.read_at is None else max(0.0, now - exchange.read_at),
            running=exchange.is_running,
            peer=exchange.has_peer,
            active=exchange.is_master if exchange.role.is_known else None,
            keeps=exchange.keeps,
            doubts=self._risks(),
            own=figures.own,
            from_peer=self._copies if exchange.has_peers_copies else 0,
            behind=figures.unconfirmed,
            sent=figures.sent,
            received=figures.received,
            lost=figures.lost,
            refused=figures.failed,
            errors=figures.errors,
            overruns=figures.overruns,
            ipvs=self._ipvs.running,
            needs_conntrackd=exchange.spec.tracks,
        )

    @override
    def report(self) -> None:
        if (view := self.view(time.monotonic())) is not None:
            self._emit(full_report(view, self.exchange.figures, entries()))

    def report_news(self, news: News) -> None:
        """Log *news*; a take-over follows when its copies are counted."""
        own = self.exchange.figures.own
        if news is News.PEER_FOUND:
            self._emit(events.StateSyncPeerFound(own))
        elif news is News.PEER_LOST:
            self._emit(events.StateSyncPeerLost(format_duration(PEER_TIMEOUT), own))
        elif news is News.WITHHOLDS:
            self._emit(events.StateSyncWithholds(own))
        elif news is News.TOOK_OVER:
            hold = self._holds.begin(self.exchange.spec.hold, time.monotonic())
            rest = own, self._ipvs.running, hold, "; ".join(self._risks())
            self._count(SMALL_TABLE).add_done_callback(
                lambda _: self._emit(events.StateSyncTookOver(self._copies, *rest))
            )

    def _risks(self) -> tuple[str, ...]:
        risks = self.exchange.risks
        delays = bool(self.exchange.spec.copy_after)
        return tuple(describe_risks(risks, self._process.reason, self._ipvs.way, delays=delays))
