"""Tracked scripts, files and processes: their statuses, and their events in the log."""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final, assert_never, final, override

from msgspec.structs import replace

from lvskeeper.core.vrrp.tracking.priority import Status, TrackId, TrackKind
from lvskeeper.daemon.notify.script_events import SHOWN_OUTPUT
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.daemon.tracking import events as news
from lvskeeper.daemon.tracking.scripts import TrackedScripts
from lvskeeper.daemon.tracking.trackers import Tracking
from lvskeeper.observe.events import vrrp as vrrp_events
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.router import TrackView
from lvskeeper.units import format_duration


@final
class Trackers(Component):
    """Runs the trackers of the configuration."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._tracking: Final = Tracking(self._driver.on_status, self._on_news)
        self._client: Final = shared.checks
        of_checks = partial(self._on_news, kind=TrackKind.CHECK)
        self._checks: Final = TrackedScripts(self._driver.on_status, of_checks, shared.checks)

    def start_host(self) -> None:
        """Start the script host before :meth:`prepare` needs it."""
        self._tracking.start_host()

    @override
    async def prepare(self, spec: RouterSpec) -> None:
        await self._tracking.replace(spec.scripts, spec.files, spec.processes)
        await self._checks.replace(spec.checks)
        checks = filter(None, (*spec.checks, *(found.vrrp_check for found in spec.resources)))
        self._client.keep_only({check.name for check in checks})

    @override
    def statuses(self) -> Mapping[TrackId, Status]:
        return {**self._tracking.statuses(), **self._checks.statuses()}

    @override
    def recheck(self, track: TrackId) -> None:
        if track.kind is TrackKind.CHECK:
            self._checks.recheck(track.name)
        else:
            self._tracking.recheck(track)

    @override
    def is_doubted(self, track: TrackId, now: float) -> bool:
        if track.kind is TrackKind.CHECK:
            return self._checks.is_doubted(track.name, now)
        return self._tracking.is_doubted(track, now)

    @override
    def problems(self) -> Iterator[Problem]:
        for name, reason in self._client.unrun.items():
            text = f"{name} cannot run: {reason}"
            yield Problem.headed(ProblemKind.CHECK_CANNOT_RUN, text, subject=name)

    @override
    def describe_track(self, track: TrackId, view: TrackView) -> TrackView:
        if failure := self._tracking.process_failure(track):
            return replace(view, failure=failure)
        if (run := self._tracking.last_run(track) or self._checks.last_run(track)) is None:
            return view
        end, ended = run
        is_check = track.kind is TrackKind.CHECK
        cannot_run = is_check and bool(end.error)
        result = f"cannot run: {end.error}" if cannot_run else str(end)
        return replace(
            view,
            result=result,
            age=self._loop.time() - ended,
            failure="" if end.status == 0 or view.is_replica else result,
            output=end.output[-SHOWN_OUTPUT:],
            diagnosis=self._client.diagnoses.get(track.name) if is_check else None,
            cannot_run=cannot_run,
        )

    @override
    async def finish(self) -> None:
        await self._checks.close()
        await self._tracking.close()

    def _on_news(self, item: news.TrackNews, kind: TrackKind = TrackKind.SCRIPT) -> None:  # noqa: C901 - one case a kind of news
        match item:
            case news.ScriptTurned(name, well, end, is_replica):
                detail = ": ".join(filter(None, (str(end), end.output)))
                failure = "replica" if is_replica else "failed"
                self._report_track(kind, name, "well" if well else failure, detail, end)
            case news.ScriptEndChanged(name, before, end):
                self._report_track(kind, name, "", f"now {end}, before {before}")
            case news.ScriptSkipped(name, seconds, started):
                what = "still runs" if started else "is still to be started"
                detail = f"{what} after {format_duration(seconds)}; not started again"
                self._report_problem(kind, name, detail)
            case news.ScriptUnstarted(name, reason):
                self._report_problem(kind, name, f"could not be started: {reason}")
            case news.ScriptHostLost(reason):
                self._emit(vrrp_events.TrackProblem("all scripts", f"started again: {reason}"))
            case news.FileChanged(name, old, new):
                self._report_track(TrackKind.FILE, name, str(new), f"was {old}")
            case news.FileUnwatched(name, path, reason):
                detail = f"{path} cannot be watched, and is looked at once a second: {reason}"
                self._report_problem(TrackKind.FILE, name, detail)
            case news.FileUnwritten(name, path, reason):
                detail = f"{path} cannot be written: {reason}"
                self._report_problem(TrackKind.FILE, name, detail)
            case news.QuorumTurned(name, gained, count):
                status = "well" if gained else "failed"
                self._report_track(TrackKind.PROCESS, name, status, f"{count} processes")
            case news.ProcessesPolled(reason):
                detail = f"counted once a second: {reason}"
                self._emit(vrrp_events.TrackProblem("all processes", detail))
            case _:
                assert_never(item)

    def _report_track(
        self,
        kind: TrackKind,
        name: str,
        status: str,
        detail: str,
        end: news.ScriptEnd | None = None,
    ) -> None:
        item, end = TrackId(kind, name), end or news.ScriptEnd()
        self._emit(
            vrrp_events.TrackChanged(str(item), status, detail, item, end.status, end.timed_out)
        )

    def _report_problem(self, kind: TrackKind, name: str, detail: str) -> None:
        self._emit(vrrp_events.TrackProblem(str(TrackId(kind, name)), detail))
