"""Everything that the router role tracks except links: scripts, files and processes."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, final

from lvskeeper.core.vrrp.tracking.priority import Status, TrackId, TrackKind
from lvskeeper.daemon.specs.router import TrackedFile, TrackedProcess, TrackedScript
from lvskeeper.daemon.tracking.events import ScriptEnd, TrackNews
from lvskeeper.daemon.tracking.files import TrackedFiles
from lvskeeper.daemon.tracking.processes import TrackedProcesses
from lvskeeper.daemon.tracking.scripts import TrackedScripts


@final
class Tracking:
    """All trackers of the role.

    *on_status* gets each status that changes later. :meth:`replace` does not call it for new
    entries: read :meth:`statuses` afterwards. *on_news* gets events for the log.
    """

    def __init__(
        self,
        on_status: Callable[[TrackId, Status], None],
        on_news: Callable[[TrackNews], None],
    ) -> None:
        self._scripts: Final = TrackedScripts(on_status, on_news)
        self._files: Final = TrackedFiles(on_status, on_news)
        self._processes: Final = TrackedProcesses(on_status, on_news)

    def start_host(self) -> None:
        """Start the host of the scripts before :meth:`replace` needs it."""
        self._scripts.start_host()

    async def replace(
        self,
        scripts: Sequence[TrackedScript],
        files: Sequence[TrackedFile],
        processes: Sequence[TrackedProcess],
    ) -> None:
        """Track these entries, at the start and after a reload.

        Unchanged entries keep their status and the count of their results. Changed ones keep their
        status, and removed ones are stopped. New files and processes have a status at once, new
        scripts after their first run.
        """
        self._files.replace(files)
        await self._processes.replace(processes)
        await self._scripts.replace(scripts)

    def statuses(self) -> Mapping[TrackId, Status]:
        """Return the current status of each tracked entry."""
        return {
            **self._scripts.statuses(),
            **self._files.statuses(),
            **self._processes.statuses(),
        }

    def recheck(self, track: TrackId) -> None:
        """Bring the status of *track* up to date soon; a change arrives as any other does."""
        if track.kind is TrackKind.SCRIPT:
            self._scripts.recheck(track.name)
        elif track.kind is TrackKind.FILE:
            self._files.recheck()
        elif track.kind is TrackKind.PROCESS:
            self._processes.recheck()

    def is_doubted(self, track: TrackId, now: float) -> bool:
        """Return whether *track* is a script or a process whose status seems about to change."""
        if track.kind is TrackKind.SCRIPT:
            return self._scripts.is_doubted(track.name, now)
        return track.kind is TrackKind.PROCESS and self._processes.is_doubted(track.name)

    def last_run(self, track: TrackId) -> tuple[ScriptEnd, float] | None:
        """Return how and when the last run of the script *track* ended."""
        return self._scripts.last_run(track)

    def process_failure(self, track: TrackId) -> str:
        """Return why the tracked process *track* has failed, if it has."""
        return self._processes.failure(track)

    async def close(self) -> None:
        """Stop tracking and end running scripts; this takes 5 seconds at worst."""
        self._files.close()
        self._processes.close()
        await self._scripts.close()
