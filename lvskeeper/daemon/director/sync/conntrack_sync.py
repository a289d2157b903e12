"""Runs conntrackd, which copies connections to the peer, as the configuration requires.

conntrackd ends with the director. If one is running anyway, the director finds it by its control
socket in the runtime directory, and adopts it. If conntrackd fails, the director continues to
serve; only a fail-over would then lose connections.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable, Iterable, Iterator
from math import isfinite
from pathlib import Path
from typing import Final, TypeAlias, final

from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.takeover_hold_report import Held, TakeoverHoldReport
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.saved_file import write_whole
from lvskeeper.daemon.specs.director import StateSyncSpec
from lvskeeper.errors import ExitStatus, OperatorError, for_operator
from lvskeeper.fullnat.conntrackd import (
    PEER_PATIENCE,
    Figures,
    Link,
    Paths,
    PeerWatch,
    refresh_pause,
    render,
)
from lvskeeper.fullnat.sync_readiness import Doubt, Facts, Outlook
from lvskeeper.kernel.conntrack import conntrackd as kernel
from lvskeeper.kernel.conntrack.conntrackd import Conntrackd, Request
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.status.views import StateSyncView
from lvskeeper.units import format_address, format_duration

STATE_SYNC_INTERVAL: Final = 1.0
"""Seconds between two polls; one poll costs some milliseconds."""
START_TIME: Final = 10.0
"""Seconds that conntrackd has to answer after its start."""
END_TIME: Final = 5.0
"""Seconds that conntrackd has to end."""
STUCK: Final = 120.0
"""Seconds without an answer after which lvskeeper's conntrackd is killed and replaced.

Sending a million entries takes up to a minute, and conntrackd does not answer meanwhile.
"""
PAUSES: Final = (1.0, 60.0)
"""Seconds. First and longest pause before another start."""
QUIET: Final = 60.0
"""Seconds between two reports of errors."""
LOG_LIMIT: Final = 1 << 20
POLL: Final = 0.02

Starter: TypeAlias = Callable[[Path, Path], int]
"""Starts conntrackd with a configuration and a log file; returns its process id."""


@final
class ConntrackSync:
    """Starts, watches and stops conntrackd, or only watches the administrator's."""

    def __init__(
        self,
        emit: Emit,
        run_dir: Path,
        start: Starter = kernel.start,
        *,
        held: Callable[[], Held | None] = lambda: None,
        ipvs: IpvsSync | None = None,
    ) -> None:
        """*held* reads the counters of held packets, *ipvs* manages the sync daemons of IPVS."""
        self._emit = emit
        self._holds = TakeoverHoldReport(emit, held)
        self._ipvs = ipvs or IpvsSync(emit)
        self._outlook = Outlook()
        self._launch = start
        self._paths: Final = Paths(
            str(run_dir / "conntrackd.lock"), str(run_dir / "conntrackd.ctl")
        )
        self._config: Final = run_dir / "conntrackd.conf"
        self._log: Final = run_dir / "conntrackd.log"
        self._wanted: StateSyncSpec | None = None
        self._configured = self._due = False
        self._spec: StateSyncSpec | None = None
        self._control = Conntrackd(Path(self._paths.socket))
        self._child = 0
        """Process id of the conntrackd that this process started and has not reaped."""
        self._changing = asyncio.Lock()
        self._active: bool | None = None
        self._turned = False
        self._running = False
        self._lost = False
        self._lost_at = self._started = 0.0
        self._backoff = Backoff(*PAUSES, stable_after=0.0)
        self._next_try = 0.0
        self._watch = PeerWatch()
        self._figures = Figures()
        self._reported = Figures()
        self._reported_at = 0.0
        self._next_refresh = 0.0
        self._looked = float("-inf")
        """Time of conntrackd's last answer with its counters."""
        self._reason = ""

    def view(self, now: float) -> StateSyncView | None:
        """Return the state at the time *now*; ``None`` if state sync is not configured."""
        if self._spec is None:
            return None
        figures, doubts = self._figures, self._outlook.doubts
        return StateSyncView(
            link=_link_text(self._spec),
            age=max(0.0, now - self._looked) if isfinite(self._looked) else None,
            running=self._running, peer=self._watch.there, active=self._active,
            keeps=None if doubts is None else not doubts,
            doubts=tuple(self._words(doubts or ())),
            own=figures.own, from_peer=self._from_peer(), behind=figures.unconfirmed,
            sent=figures.sent, received=figures.received, lost=figures.lost,
            refused=figures.failed, errors=figures.errors, overruns=figures.overruns,
            ipvs=self._ipvs.running,
        )  # fmt: skip

    def _from_peer(self) -> int:
        # conntrackd's own counters are not enough: some entries arrive as updates, and some have
        # ended. After missed events conntrackd registers the kernel's whole table as own. So on a
        # backup, which has next to no own entries, count all of them.
        own = 0 if self._active is False else self._figures.own
        return max(kernel.entries() - own, 0)

    def configure(self, spec: StateSyncSpec | None) -> None:
        """Use *spec* from the next poll on."""
        # The first call must also stop what an earlier director left, if nothing is configured.
        self._due = self._due or spec != self._wanted or not self._configured
        self._wanted, self._configured = spec, True
        self._backoff, self._next_try = Backoff(*PAUSES, stable_after=0.0), 0.0

    def follow(self, *, active: bool) -> None:
        """Process whether this director serves: its connections are then its own, else the peer's.

        After a take-over, the connections from the peer become own ones, so that a restarted peer
        receives them. A director that gives up forgets its own connections: sent again, they would
        restore entries that have ended since. Both can wait until the addresses have moved, so the
        next poll does it.
        """
        if active and self._active is False and self._spec is not None:
            self._report_take_over(self._spec)
        self._turned = self._turned or active is not self._active
        self._active = active

    def report(self) -> None:
        """Report the current state; nothing if state sync is not configured."""
        if self._spec is None:
            return
        figures, doubts = self._figures, self._outlook.doubts
        self._emit(
            events.StateSyncReport(
                _tristate(None if doubts is None else not doubts),
                self._in_words(doubts or ()),
                _tristate(self._active),
                _tristate(self._watch.there),
                kernel.entries(),
                figures.own, figures.injected, figures.removed, figures.failed,
                figures.unconfirmed, figures.lost, figures.overruns, figures.errors,
                self._ipvs.running,
            )
        )  # fmt: skip

    def _report_take_over(self, spec: StateSyncSpec) -> None:
        now = asyncio.get_running_loop().time()
        self._emit(
            events.StateSyncTookOver(
                self._from_peer(), self._figures.own, self._ipvs.running,
                self._holds.begin(spec.hold, now), self._in_words(self._outlook.doubts or ()),
            )
        )  # fmt: skip

    async def look(self) -> None:
        """Poll once: start conntrackd if needed, report changes, refresh the peer when due.

        Raises nothing: a failure is reported once, and retried after a pause.
        """
        async with self._changing:
            self._reap()
            if self._due:
                await self._change(self._wanted)
            if self._spec is None:
                return
            now = asyncio.get_running_loop().time()
            self._holds.look(now)
            if not self._running and now < self._next_try:
                return
            try:
                if not self._running:
                    await self._come_up(self._spec)
                await self._take_figures(now)
                if self._turned:
                    await self._register_own()
            except (OperatorError, OSError) as error:
                self._on_loss(for_operator(error), now)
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
            absent = doubt is Doubt.ABSENT and self._reason
            yield f"{doubt}: {self._reason}" if absent else str(doubt)

    async def stop(self) -> None:
        """Stop lvskeeper's conntrackd for a clean stop; an external one keeps running."""
        async with self._changing:
            if self._spec is None or not self._spec.external:
                await self._end()
            self._spec = self._wanted = None

    async def _change(self, spec: StateSyncSpec | None) -> None:
        if spec is None or spec.external:
            await self._end()
        self._spec, self._due = spec, False
        self._control = Conntrackd(Path(self._paths.socket))
        if spec is not None and spec.external:
            self._control = Conntrackd(Path(spec.socket))
        self._watch, self._outlook = PeerWatch(), Outlook()
        self._running = self._lost = False

    async def _come_up(self, spec: StateSyncSpec) -> None:
        if spec.external:
            how = "external"
        else:
            how = await self._start(spec)
        self._reported = self._figures = await self._control.figures()
        self._running, self._lost, self._reason = True, False, ""
        self._started = asyncio.get_running_loop().time()
        self._watch = PeerWatch()
        self._emit(events.StateSyncStarted(how, _link_text(spec)))
        await self._register_own()
        # Request what the peer sent while this conntrackd was not running.
        await self._control.ask(Request.ASK_PEER)

    async def _register_own(self) -> None:
        self._turned = False
        if self._active is not None:
            # conntrackd registers the kernel's whole table as own when it starts.
            await self._control.ask(Request.FLUSH_OWN)
        if self._active:
            await self._control.ask(Request.RESYNC)
        if self._active is not False:
            await self._control.ask(Request.SEND_BULK)

    async def _start(self, spec: StateSyncSpec) -> str:
        text = render(link_of(spec), self._paths, kernel.entry_limit())
        await self._kill_stuck()
        if self._control.process():
            if _read(self._config) == text:
                return "adopted"
            await self._end()
        if self._child:
            # Its queue of requests is so full that it accepts no more, and it still occupies its
            # port.
            reason = f"conntrackd at {self._paths.socket}: it does not answer"
            raise OperatorError(reason, status=ExitStatus.KERNEL)
        # A killed conntrackd leaves its lock file, and no other would start.
        Path(self._paths.lock).unlink(missing_ok=True)  # noqa: ASYNC240 - a file in memory
        write_whole(self._config, os.fsencode(text), mode=0o644)
        # A vfork takes some milliseconds, so do it outside the event loop.
        self._child = await asyncio.to_thread(self._launch, self._config, self._log)
        await self._answering(self._child)
        kernel.lower_priority(self._child)
        return "started"

    async def _kill_stuck(self) -> None:
        """Kill a conntrackd that has not answered for too long; it would not end by itself."""
        process = self._child or self._control.process()
        now = asyncio.get_running_loop().time()
        if not (process and self._lost and now - self._lost_at >= STUCK):
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_TIME):
                while self._child or self._control.process():
                    await asyncio.sleep(POLL)
                    self._reap()

    def _reap(self) -> None:
        if self._child and kernel.ended(self._child):
            self._child = 0

    async def _answering(self, child: int) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(START_TIME):
                while self._child:
                    # It listens for a moment even if it cannot start.
                    if self._control.process() == child:
                        with contextlib.suppress(OperatorError):
                            await self._control.figures()
                            return
                    await asyncio.sleep(POLL)
                    self._reap()
        if self._child:
            os.kill(child, signal.SIGKILL)
        # The first error is the cause of the others.
        errors = [line for line in _read(self._log).splitlines() if "[notice]" not in line]
        reason = errors[0].rpartition("] ")[2] if errors else "it wrote no error"
        raise OperatorError(f"conntrackd does not start: {reason}", status=ExitStatus.KERNEL)

    async def _end(self) -> None:
        """Stop the conntrackd of the runtime directory, if one is running."""
        control = Conntrackd(Path(self._paths.socket))
        process = control.process()
        if not process:
            return
        with contextlib.suppress(OperatorError):
            await control.ask(Request.KILL)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_TIME):
                while control.process():  # noqa: ASYNC110 - it may not be a child
                    await asyncio.sleep(POLL)
        self._reap()
        self._running = False
        self._emit(events.StateSyncStopped())

    def _on_loss(self, error: OperatorError, now: float) -> None:
        pause = self._backoff.next(now - self._started if self._running else 0.0)
        self._running = False
        self._reason = error.message
        self._next_try = now + pause
        if not self._lost:
            reason = f"{error.message}. {error.hint}" if error.hint else error.message
            self._emit(events.StateSyncLost(reason, f"in {format_duration(pause)}"))
            self._lost_at = now
        self._lost = True

    async def _take_figures(self, now: float) -> None:
        figures = self._figures = await self._control.figures()
        self._looked = now
        news = self._watch.on_figures(figures, now)
        if news is True:
            self._emit(events.StateSyncPeerFound(figures.own))
            # The peer may have restarted, or have missed more than conntrackd keeps for repetition.
            await self._register_own()
        elif news is False:
            self._emit(events.StateSyncPeerLost(format_duration(PEER_PATIENCE), figures.own))
        self._report(figures, now)
        if now >= self._next_refresh:
            await self._refresh(now)
        if not (self._spec is None or self._spec.external):
            _shorten(self._log)

    async def _refresh(self, now: float) -> None:
        """Restart the timeouts of this director's entries in the peer's kernel.

        Packets renew them only here, and an idle peer's entries would expire before a fail-over.
        """
        if self._next_refresh and self._watch.there and self._active is not False:
            await self._control.ask(Request.SEND_BULK)
        self._next_refresh = now + refresh_pause(self._figures.own, kernel.shortest_timeout())

    def _report(self, figures: Figures, now: float) -> None:
        before = self._reported
        grown = (
            figures.failed - before.failed,
            figures.overruns - before.overruns,
            figures.errors - before.errors,
        )
        if any(number > 0 for number in grown) and now - self._reported_at >= QUIET:
            self._emit(events.StateSyncTroubled(*grown))
            self._reported, self._reported_at = figures, now


def link_of(spec: StateSyncSpec) -> Link:
    """Return the connection to the peer."""
    assert spec.address is not None
    return Link(spec.interface, spec.address, spec.peer, spec.group, spec.port, spec.several)


def _tristate(known: bool | None) -> str:
    return "unknown" if known is None else "yes" if known else "no"


def _link_text(spec: StateSyncSpec) -> str:
    if spec.external:
        return spec.socket
    assert spec.address is not None
    other = spec.peer or spec.group
    assert other is not None
    return f"{spec.interface} {format_address(spec.address)} to {format_address(other)}"


def _read(path: Path) -> str:
    try:
        with path.open(encoding="utf-8", errors="replace") as file:
            return file.read(LOG_LIMIT)
    except OSError:
        return ""


def _shorten(log: Path) -> None:
    """Truncate the log if it exceeds its limit; conntrackd appends to it."""
    with contextlib.suppress(OSError):
        if log.stat().st_size > LOG_LIMIT:
            log.write_bytes(b"")
