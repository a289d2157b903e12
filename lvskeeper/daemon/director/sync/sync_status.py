"""Says whether a fail-over would keep the connections, in the status and in the log."""

from collections.abc import Callable
from math import inf, isfinite
from typing import Final, NamedTuple, final

from lvskeeper.core.fullnat.conntrackd import ExchangeRole, Figures
from lvskeeper.core.fullnat.sync_readiness import Facts, Outlook
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess, State, link_text
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.sync_reports import describe_risks, full_report
from lvskeeper.daemon.director.sync.takeover_hold_report import Held, TakeoverHoldReport
from lvskeeper.daemon.director.sync.young_connections import YoungConnections
from lvskeeper.daemon.specs.director import StateSyncSpec
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.system.sysctls import COPIES, read_number
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.director import StateSyncView

READY_DELAY: Final = 3.5
"""Seconds until the master knows that a backup is ready; it refuses a handover before that."""


@final
class Exchange(NamedTuple):
    """The state of the exchange with the peer's conntrackd."""

    spec: StateSyncSpec
    figures: Figures
    figures_at: float
    peer: bool | None
    active: bool | None
    wanted_part: ExchangeRole
    from_peer: int
    withholds: bool
    copies_nat: bool


@final
class SyncStatus:
    """Reads the state of conntrackd and of the sync daemons, and changes neither."""

    def __init__(
        self,
        emit: Emit,
        process: ConntrackdProcess,
        ipvs: IpvsSync,
        young: YoungConnections,
        held: Callable[[], Held | None],
    ) -> None:
        self._emit, self._process, self._ipvs, self._young = emit, process, ipvs, young
        self._holds = TakeoverHoldReport(emit, held)
        self.outlook = Outlook()
        self._ready_at = -inf

    def update(self, exchange: Exchange, now: float) -> None:
        """Judge the result of a poll, and report a change."""
        self._holds.poll(now)
        spec, ipvs = exchange.spec, self._ipvs
        facts = Facts(
            running=self._process.state is State.RUNNING,
            peer=exchange.peer,
            figures=exchange.figures,
            unsynced=ipvs.lacking,
            tracks=spec.tracks,
            direct=ipvs.reaches_peer if spec.direct or ipvs.carries_nat else True,
            delayed=self._young.is_late,
            entries=entries(),
            untracked=exchange.copies_nat and read_number(COPIES.name) == 0,
            withholds=exchange.withholds,
        )
        has_changed = self.outlook.on_poll(facts, now)
        if not self.outlook.is_filled:
            self._ready_at = now + READY_DELAY
        if not has_changed:
            return
        if self.outlook.risks:
            self._emit(events.StateSyncCuts("; ".join(self._describe_risks(spec))))
        else:
            self._emit(events.StateSyncKeeps(exchange.figures.own))

    def view(self, exchange: Exchange, now: float) -> StateSyncView:
        """Return the state at the time *now*."""
        figures, read_at = exchange.figures, exchange.figures_at
        return StateSyncView(
            link=link_text(exchange.spec),
            age=max(0.0, now - read_at) if isfinite(read_at) else None,
            running=self._process.state is State.RUNNING,
            peer=exchange.peer,
            active=exchange.active,
            keeps=self._keeps(exchange),
            doubts=self._describe_risks(exchange.spec),
            own=figures.own,
            from_peer=exchange.from_peer,
            behind=figures.unconfirmed,
            sent=figures.sent,
            received=figures.received,
            lost=figures.lost,
            refused=figures.failed,
            errors=figures.errors,
            overruns=figures.overruns,
            ipvs=self._ipvs.running,
        )

    def report(self, exchange: Exchange) -> None:
        """Report all figures."""
        view = self.view(exchange, exchange.figures_at)
        self._emit(full_report(view, exchange.figures, entries()))

    def report_take_over(self, exchange: Exchange, now: float) -> None:
        """Report what a new master has received."""
        spec = exchange.spec
        self._emit(
            events.StateSyncTookOver(
                exchange.from_peer, exchange.figures.own, self._ipvs.running,
                self._holds.begin(spec.hold, now), "; ".join(self._describe_risks(spec)),
            )
        )  # fmt: skip

    def _keeps(self, exchange: Exchange) -> bool | None:
        """Return ``None`` if no risk is known, but a new role is not yet in effect."""
        if self.outlook.risks:
            return False
        part, is_running = self._process.part, self._process.state is State.RUNNING
        waits = is_running and exchange.spec.tracks and exchange.wanted_part is not part
        waits |= part is ExchangeRole.BACKUP and exchange.figures_at < self._ready_at
        return None if waits or self.outlook.risks is None else True

    def _describe_risks(self, spec: StateSyncSpec) -> tuple[str, ...]:
        risks, failure = self.outlook.risks or (), self._process.reason
        return tuple(describe_risks(risks, failure, self._ipvs.way, delays=bool(spec.copy_after)))
