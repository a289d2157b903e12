"""Copies connections to the peer with conntrackd, and says whether a fail-over would keep them.

If conntrackd fails, the director continues to serve; only a fail-over would then lose connections.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from math import inf, isfinite
from typing import Final, final

from msgspec.structs import replace
from typing_extensions import override

from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrackd_process import (
    ConntrackdProcess,
    Starter,
    State,
    link_text,
)
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.takeover_hold_report import Held, TakeoverHoldReport
from lvskeeper.daemon.specs.director import DirectorSpec, StateSyncSpec
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.fullnat.conntrackd import PEER_PATIENCE, Figures, PeerWatch, refresh_pause
from lvskeeper.fullnat.sync_readiness import Doubt, Facts, Outlook
from lvskeeper.ipvs.dialect import Traits
from lvskeeper.kernel.conntrack import conntrackd as kernel
from lvskeeper.kernel.conntrack.conntrackd import Request
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.status.views import DirectorView, StateSyncView
from lvskeeper.units import format_duration

STATE_SYNC_INTERVAL: Final = 1.0
"""Seconds between two polls; one poll costs some milliseconds."""
QUIET: Final = 60.0
"""Seconds between two reports of errors."""


@final
class ConntrackSync(Component):
    """Reads the figures of conntrackd, and has it send what the peer needs."""

    def __init__(
        self,
        director: Director,
        ipvs: IpvsSync,
        *,
        held: Callable[[], Held | None],
        start: Starter = kernel.start,
    ) -> None:
        """*ipvs* manages the sync daemons of IPVS, *held* reads the counters of held packets."""
        super().__init__(director)
        self._ipvs = ipvs
        self._holds = TakeoverHoldReport(self._emit, held)
        self._process = ConntrackdProcess(self._emit, director.run_dir, start)
        self._polling = asyncio.Lock()
        self._spec: StateSyncSpec | None = None
        self._wanted: StateSyncSpec | None = None
        self._must_switch = False
        """Whether the next poll switches to ``_wanted``; a reload does not wait for conntrackd."""
        self._active: bool | None = None
        self._role_changed = False
        self._outlook = Outlook()
        self._watch = PeerWatch()
        self._figures = self._reported = Figures()
        self._figures_at = -inf
        self._reported_at = self._next_refresh = 0.0

    @property
    def _running(self) -> bool:
        return self._process.state is State.RUNNING

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return True

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        # Without state sync, it must still stop what an earlier director left.
        self._must_switch |= spec.state_sync is None or spec.state_sync != self._wanted
        self._wanted = spec.state_sync
        self._process.retry_at_once()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("state sync", self.poll, STATE_SYNC_INTERVAL)

    @override
    async def describe(self, view: DirectorView) -> DirectorView:
        return replace(view, state_sync=self.view(view.taken))

    def view(self, now: float) -> StateSyncView | None:
        """Return the state at the time *now*; ``None`` if state sync is not configured."""
        if self._spec is None:
            return None
        figures, doubts = self._figures, self._outlook.doubts
        return StateSyncView(
            link=link_text(self._spec),
            age=max(0.0, now - self._figures_at) if isfinite(self._figures_at) else None,
            running=self._running,
            peer=self._watch.there,
            active=self._active,
            keeps=None if doubts is None else not doubts,
            doubts=tuple(self._words(doubts or ())),
            own=figures.own,
            from_peer=self._from_peer(),
            behind=figures.unconfirmed,
            sent=figures.sent,
            received=figures.received,
            lost=figures.lost,
            refused=figures.failed,
            errors=figures.errors,
            overruns=figures.overruns,
            ipvs=self._ipvs.running,
        )

    def _from_peer(self) -> int:
        # conntrackd's own counters are not enough: some entries arrive as updates, and some have
        # ended. After missed events conntrackd registers the kernel's whole table as own. So on a
        # backup, which has next to no own entries, count all of them.
        own = 0 if self._active is False else self._figures.own
        return max(kernel.entries() - own, 0)

    def follow_role(self, *, active: bool) -> None:
        """Process whether this director serves: its connections are then its own, else the peer's.

        After a take-over, the connections from the peer become own ones, so that a restarted peer
        receives them. A director that gives up forgets its own connections: sent again, they would
        restore entries that have ended since. Both can wait until the addresses have moved, so the
        next poll does it.
        """
        if active and self._active is False and self._spec is not None:
            self._report_take_over(self._spec)
        self._role_changed = self._role_changed or active is not self._active
        self._active = active

    @override
    def report(self) -> None:
        """Report the current state; nothing if state sync is not configured."""
        if self._spec is None:
            return
        figures, doubts = self._figures, self._outlook.doubts
        self._emit(
            events.StateSyncReport(
                keeps=_tristate(None if doubts is None else not doubts),
                reasons=self._in_words(doubts or ()),
                serves=_tristate(self._active),
                peer=_tristate(self._watch.there),
                entries=kernel.entries(),
                own=figures.own,
                injected=figures.injected,
                removed=figures.removed,
                refused=figures.failed,
                unconfirmed=figures.unconfirmed,
                lost=figures.lost,
                overruns=figures.overruns,
                errors=figures.errors,
                ipvs=self._ipvs.running,
            )
        )

    def _report_take_over(self, spec: StateSyncSpec) -> None:
        now = asyncio.get_running_loop().time()
        self._emit(
            events.StateSyncTookOver(
                self._from_peer(), self._figures.own, self._ipvs.running,
                self._holds.begin(spec.hold, now), self._in_words(self._outlook.doubts or ()),
            )
        )  # fmt: skip

    async def poll(self) -> None:
        """Start conntrackd if needed, report changes, and refresh the peer when due.

        Raises nothing: a failure is reported once, and retried after a pause.
        """
        async with self._polling:
            self._process.reap()
            if self._must_switch:
                self._must_switch, wanted = False, self._wanted
                await self._process.switch_to(wanted)
                self._spec, self._watch, self._outlook = wanted, PeerWatch(), Outlook()
            if self._spec is None:
                return
            now = asyncio.get_running_loop().time()
            self._holds.poll(now)
            if not self._running and now < self._process.next_try:
                return
            try:
                if not self._running:
                    await self._come_up(self._spec)
                await self._take_figures(now)
                if self._role_changed:
                    await self._register_own()
            except (OperatorError, OSError) as error:
                self._process.lose(for_operator(error), now)
            self._judge(now)

    def _judge(self, now: float) -> None:
        tracks = self._spec is None or self._spec.tracks
        facts = Facts(self._running, self._watch.there, self._figures, self._ipvs.lacking, tracks)
        if not self._outlook.on_look(facts, now):
            return
        if self._outlook.doubts:
            self._emit(events.StateSyncCuts(self._in_words(self._outlook.doubts)))
        else:
            self._emit(events.StateSyncKeeps(self._figures.own))

    def _in_words(self, doubts: Iterable[Doubt]) -> str:
        return "; ".join(self._words(doubts))

    def _words(self, doubts: Iterable[Doubt]) -> Iterator[str]:
        for doubt in doubts:
            absent = doubt is Doubt.ABSENT and self._process.reason
            yield f"{doubt}: {self._process.reason}" if absent else str(doubt)

    @override
    async def remove(self) -> None:
        """Stop lvskeeper's conntrackd; an external one keeps running."""
        async with self._polling:
            await self._process.switch_to(None)
            self._spec = self._wanted = None

    async def _come_up(self, spec: StateSyncSpec) -> None:
        self._reported = self._figures = await self._process.start(spec)
        self._watch = PeerWatch()
        await self._register_own()
        # Request what the peer sent while this conntrackd was not running.
        await self._process.control.ask(Request.ASK_PEER)

    async def _register_own(self) -> None:
        self._role_changed = False
        if self._active is not None:
            # conntrackd registers the kernel's whole table as own when it starts.
            await self._process.control.ask(Request.FLUSH_OWN)
        if self._active:
            await self._process.control.ask(Request.RESYNC)
        if self._active is not False:
            await self._process.control.ask(Request.SEND_BULK)

    async def _take_figures(self, now: float) -> None:
        figures = self._figures = await self._process.control.figures()
        self._figures_at = now
        news = self._watch.on_figures(figures, now)
        if news is True:
            self._emit(events.StateSyncPeerFound(figures.own))
            # The peer may have restarted, or have missed more than conntrackd keeps for repetition.
            await self._register_own()
        elif news is False:
            self._emit(events.StateSyncPeerLost(format_duration(PEER_PATIENCE), figures.own))
        self._report_errors(figures, now)
        if now >= self._next_refresh:
            await self._refresh(now)
        self._process.shorten_log()

    async def _refresh(self, now: float) -> None:
        """Restart the timeouts of this director's entries in the peer's kernel.

        Packets renew them only here, and an idle peer's entries would expire before a fail-over.
        """
        if self._next_refresh and self._watch.there and self._active is not False:
            await self._process.control.ask(Request.SEND_BULK)
        self._next_refresh = now + refresh_pause(self._figures.own, kernel.shortest_timeout())

    def _report_errors(self, figures: Figures, now: float) -> None:
        before = self._reported
        grown = (
            figures.failed - before.failed,
            figures.overruns - before.overruns,
            figures.errors - before.errors,
        )
        if any(number > 0 for number in grown) and now - self._reported_at >= QUIET:
            self._emit(events.StateSyncTroubled(*grown))
            self._reported, self._reported_at = figures, now


def _tristate(known: bool | None) -> str:
    return "unknown" if known is None else "yes" if known else "no"
