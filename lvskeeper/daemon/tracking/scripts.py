"""Track scripts of the router role: runs them at their interval and reports their results.

:class:`~lvskeeper.core.vrrp.tracking.trackers.ScriptTracker` decides; the script host runs them.
The same goes for each ``vrrp_check``, which the check process runs.
"""

import asyncio
import signal
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, assert_never, final

from msgspec import Struct, field

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.vrrp.tracking.priority import UNKNOWN, Status, TrackId, TrackKind
from lvskeeper.core.vrrp.tracking.trackers import ScriptAction, ScriptTracker
from lvskeeper.daemon.ipc.checks import CheckVerdict
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.scripts.host import Ended, RunOptions, Started, Unstarted
from lvskeeper.daemon.scripts.host_client import FIRST_RESTART_DELAY, Answer, Lost, ScriptHostClient
from lvskeeper.daemon.specs.router import TrackedCheck, TrackedScript
from lvskeeper.daemon.tracking.check_client import CheckClient
from lvskeeper.daemon.tracking.events import (
    FailureNews,
    RunNews,
    ScriptEnd,
    ScriptEndChanged,
    ScriptHostLost,
    ScriptSkipped,
    ScriptTurned,
    ScriptUnstarted,
    TrackNews,
)

MAX_RUNNING: Final = 32
"""Scripts that run at the same time; further ones wait for a free slot."""
MAX_QUEUE_TIMEOUT: Final = 0.5
"""Seconds that a script waits for a free slot, but never longer than its interval. Then it runs
anyway, so that hanging scripts do not delay it. Each script runs at most once at a time."""
FIRST_RUN_INTERVAL: Final = 0.005
"""Seconds between first runs; less if the last would start after :data:`MAX_FIRST_RUN_DELAY`."""
MAX_FIRST_RUN_DELAY: Final = 1.0
HOST_START_TIMEOUT: Final = 10.0
"""Seconds that scripts wait for the script host. It needs about 0.1 s, and some seconds on an
emulated machine."""
REPLICA_STATUSES: Final = frozenset({1, 22})
"""With ``primary_only``, the exit statuses that mean "no", as from grep and ``curl -f``."""


@final
class _Track(Struct):
    spec: TrackedScript | TrackedCheck
    machine: ScriptTracker
    id: TrackId
    timer: asyncio.TimerHandle | None = None
    run: int = 0
    """Number of the current run; 0 for none."""
    started: bool = False
    """The current run has a process."""
    began: float = 0.0
    turn_by: float = 0.0
    """While the script waits for a free slot: the time at which it runs anyway."""
    late: bool = False
    """The current run has timed out and was counted as a failure."""
    skipped: bool = False
    last: ScriptEnd | None = None
    ended: float = 0.0
    reason: str = ""
    """The reported reason why it could not be started."""
    reported: Status = field(default_factory=lambda: Status(None))
    failure_news: FailureNews = field(default_factory=FailureNews)


@final
class TrackedScripts:
    """All track scripts, or with *checks* all tracked checks.

    *on_status* gets each status that changes after :meth:`replace`.
    """

    def __init__(
        self,
        on_status: Callable[[TrackId, Status], None],
        on_news: Callable[[TrackNews], None],
        checks: CheckClient | None = None,
    ) -> None:
        self._checks: Final = checks
        self._kind: Final = TrackKind.SCRIPT if checks is None else TrackKind.CHECK
        self._on_status: Final = on_status
        self._on_news: Final = on_news
        self._host: Final = ScriptHostClient(self._on_ready, self._on_host_lost)
        self._problems: Final = ReportedProblems[ScriptHostLost]()
        self._tracks: dict[str, _Track] = {}
        self._running: set[str] = set()
        self._turns: dict[str, _Track] = {}
        """Scripts that wait for a free slot, oldest first."""

    def start_host(self) -> None:
        """Start the script host; no script runs yet."""
        self._host.start()

    async def replace(self, scripts: Sequence[TrackedScript | TrackedCheck]) -> None:
        """Track *scripts*: start new and changed ones, stop removed ones, keep the others.

        A changed or renamed script keeps its status until its results change that.
        """
        wanted = {script.name: script for script in scripts}
        by_name = {name: track for name, track in self._tracks.items() if track.last is not None}
        by_command = {_work_of(track.spec): track for track in by_name.values()}
        for name, track in list(self._tracks.items()):
            if wanted.get(name) != track.spec:
                self._stop(track)
                del self._tracks[name]
        if not wanted:
            await self._host.close()
            return
        if self._checks is None:
            self._host.start()
        now = asyncio.get_running_loop().time()
        new = [script for name, script in wanted.items() if name not in self._tracks]
        for place, script in enumerate(new):
            spread = min(MAX_FIRST_RUN_DELAY, script.spec.interval)
            due = now + place * min(FIRST_RUN_INTERVAL, spread / len(new))
            before = by_name.get(script.name) or by_command.get(_work_of(script))
            machine = ScriptTracker(script.spec, due, before.machine.status if before else UNKNOWN)
            track = _Track(script, machine, TrackId(self._kind, script.name))
            if before is not None:
                track.last, track.ended = before.last, before.ended
            track.reported = track.machine.status
            self._tracks[script.name] = track
            self._arm(track)

    def statuses(self) -> dict[TrackId, Status]:
        """Return the current status of each script."""
        return {track.id: track.machine.status for track in self._tracks.values()}

    def recheck(self, name: str) -> None:
        """Run the script *name* now, if there is one."""
        if (track := self._tracks.get(name)) is not None:
            track.machine.recheck()
            self._arm(track)

    def is_doubted(self, name: str, now: float) -> bool:
        """Return whether the status of the script *name* seems about to change."""
        return name in self._tracks and self._tracks[name].machine.is_doubted(now)

    def last_run(self, track: TrackId) -> tuple[ScriptEnd, float] | None:
        """Return how and when the last run of *track* ended, if it is one of these."""
        script = self._tracks.get(track.name)
        if script is None or script.id != track or script.last is None:
            return None
        return script.last, script.ended

    async def close(self) -> None:
        """Stop all scripts; this takes a few seconds at worst."""
        for track in self._tracks.values():
            self._stop(track)
        self._tracks.clear()
        await self._host.close()

    def _arm(self, track: _Track) -> None:
        self._disarm(track)
        loop = asyncio.get_running_loop()
        due = track.turn_by or max(track.machine.deadline(), loop.time())
        track.timer = loop.call_at(due, self._wake, track)

    @staticmethod
    def _disarm(track: _Track) -> None:
        if track.timer is not None:
            track.timer.cancel()
            track.timer = None

    def _wake(self, track: _Track) -> None:
        # The loop's timers may fire a little early.
        now = max(asyncio.get_running_loop().time(), track.machine.deadline())
        wait = self._wait(track)
        if wait and not track.machine.running and not track.turn_by:
            track.turn_by = now + wait
            self._turns[track.spec.name] = track
        else:
            self._turns.pop(track.spec.name, None)
            track.turn_by = 0.0
            for action in track.machine.on_timer(now):
                self._act(track, action, now)
        self._arm(track)

    def _wait(self, track: _Track) -> float:
        """Return the seconds that *track* may have to wait for the host or a free slot."""
        if self._checks is not None:
            return 0.0
        if not self._host.ready:
            return HOST_START_TIMEOUT
        if len(self._running) >= MAX_RUNNING:
            return min(MAX_QUEUE_TIMEOUT, track.spec.spec.interval)
        return 0.0

    def _on_host_lost(self, reason: str) -> None:
        for problem in self._problems.update("host", {reason: ScriptHostLost(reason)}):
            self._on_news(problem)

    def _on_ready(self) -> None:
        self._problems.update("host", {})
        now = asyncio.get_running_loop().time()
        gap = min(FIRST_RUN_INTERVAL, MAX_FIRST_RUN_DELAY / (len(self._turns) or 1))
        for place, track in enumerate(self._turns.values()):
            track.turn_by = now + place * gap
            if track.last is None:
                # Start its schedule now; otherwise the second run would follow at once
                track.machine = ScriptTracker(track.spec.spec, track.turn_by)
            self._arm(track)

    def _act(self, track: _Track, action: ScriptAction, now: float) -> None:
        match action:
            case ScriptAction.RUN:
                self._run(track, now)
            case ScriptAction.SKIP:
                if not track.skipped:
                    track.skipped = True
                    news = ScriptSkipped(track.spec.name, now - track.began, started=track.started)
                    self._report_run(track, news)
            case ScriptAction.TERMINATE:
                self._host.signal(track.run, signal.SIGTERM)
                track.late = True
                self._report_result(track, ScriptEnd(timed_out=True, seconds=now - track.began))
            case ScriptAction.KILL:
                self._host.signal(track.run, signal.SIGKILL)
            case _:
                assert_never(action)

    def _run(self, track: _Track, now: float) -> None:
        self._running.add(track.spec.name)
        track.began = now
        track.started = track.late = track.skipped = False
        if isinstance(track.spec, TrackedCheck):
            assert self._checks is not None
            track.run = self._checks.run(track.spec, partial(self._on_verdict, track))
            return
        if not self._host.ready:
            self._on_answer(track, Unstarted(0, "the script host is not running"))
            return
        options = RunOptions(secure=track.spec.secure, examines=True)
        track.run = self._host.run(track.spec.script, options, partial(self._on_answer, track))

    def _on_answer(self, track: _Track, answer: Answer) -> None:
        match answer:
            case Started():
                track.started = True
                return
            case Lost():
                self._on_lost(track)
                return
            case Unstarted():
                end = ScriptEnd(error=answer.reason)
            case Ended():
                end = ScriptEnd(
                    status=answer.code if answer.code >= 0 else None,
                    signal=-answer.code if answer.code < 0 else None,
                    seconds=answer.seconds,
                    output=answer.output,
                )
            case _:
                assert_never(answer)
        self._forget_run(track)
        now = asyncio.get_running_loop().time()
        says_no = end.status in REPLICA_STATUSES
        track.machine.on_exit(now, well=end.status == 0, says_no=says_no)
        if not track.late:
            self._report_result(track, end)
        self._arm(track)
        if self._turns and self._host.ready:
            following = self._turns.pop(next(iter(self._turns)))
            following.turn_by = asyncio.get_running_loop().time()
            self._arm(following)

    def _on_verdict(self, track: _Track, verdict: CheckVerdict) -> None:
        self._forget_run(track)
        now = asyncio.get_running_loop().time()
        cause = verdict.diagnosis.cause if verdict.diagnosis else None
        track.machine.on_exit(now, well=verdict.well, says_no=cause == Cause.OTHER_ANSWER)
        if cause == Cause.UNUSABLE_FILE:
            track.machine.forget_success()
        if verdict.well is None:
            end = ScriptEnd(error=verdict.reason)
        else:
            end = ScriptEnd(status=0 if verdict.well else 1, verdict=verdict.reason or "passed")
        self._report_result(track, end)
        self._arm(track)

    def _on_lost(self, track: _Track) -> None:
        """End a run whose host was lost, without a result: the script itself may be fine."""
        self._forget_run(track)
        now = asyncio.get_running_loop().time()
        if (status := track.machine.status).well is None:
            track.machine = ScriptTracker(track.spec.spec, now + FIRST_RESTART_DELAY)
        else:
            track.machine.on_exit(now, well=status.well, says_no=status.is_replica)
        self._arm(track)

    def _report_result(self, track: _Track, end: ScriptEnd) -> None:
        """Report what the result *end* has changed; the state machine has counted it already."""
        name, status, last = track.spec.name, track.machine.status, track.last
        track.last, track.ended = end, asyncio.get_running_loop().time()
        if end.error != track.reason:
            track.reason = end.error
            if end.error:
                self._report_run(track, ScriptUnstarted(name, end.error))
        if status != track.reported:
            track.reported = status
            track.failure_news.restart(end)
            self._on_news(ScriptTurned(name, bool(status.well), end, status.is_replica))
            self._on_status(track.id, status)
        elif last is not None and str(last) != str(end) and not (end.error or status.is_replica):
            self._report_run(track, ScriptEndChanged(name, last, end))

    def _report_run(self, track: _Track, news: RunNews) -> None:
        if track.reported.well or track.failure_news.admit(news):
            self._on_news(news)

    def _stop(self, track: _Track) -> None:
        self._disarm(track)
        self._turns.pop(track.spec.name, None)
        (self._checks or self._host).abandon(track.run)
        self._forget_run(track)

    def _forget_run(self, track: _Track) -> None:
        track.run = 0
        self._running.discard(track.spec.name)


def _work_of(spec: TrackedScript | TrackedCheck) -> object:
    """Return what stays the same if it is only renamed."""
    return spec.probes if isinstance(spec, TrackedCheck) else spec.script
