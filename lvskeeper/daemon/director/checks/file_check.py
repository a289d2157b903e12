"""FILE_CHECK: changes a server's weight or state when the number in a file changes.

The files are watched like the router role's (:mod:`lvskeeper.daemon.tracking.files`). A change
makes the checks of the file due. Each probe reads the file as well, because some changes are not
reported: a replaced parent directory, and changes on some file systems.
"""

from collections.abc import Callable, Iterable
from typing import Final, final

from lvskeeper.core.health.pool import MAX_WEIGHT
from lvskeeper.core.health.spec import CheckSpec, FileNumber, Phase, ProbeResult
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId, TrackKind
from lvskeeper.daemon.specs.router import TrackedFile
from lvskeeper.daemon.tracking.events import FileUnwatched, FileUnwritten, TrackNews
from lvskeeper.daemon.tracking.files import TrackedFiles
from lvskeeper.observe.events import vrrp as vrrp_events
from lvskeeper.observe.logs.render import Emit


@final
class FileProber:
    """Watches the files of all checks; *on_change* gets the path of a file whose number changed."""

    def __init__(self, on_change: Callable[[str], None], emit: Emit) -> None:
        self._on_change: Final = on_change
        self._emit: Final = emit
        self._tracks: Final = TrackedFiles(self._on_status, self._on_news)

    def follow(self, specs: Iterable[CheckSpec]) -> None:
        """Watch the files of *specs*, and no others."""
        files = {spec.file.path: spec.file for spec in specs if spec.file is not None}
        self._tracks.replace(
            [
                TrackedFile(
                    path, path, initial=file.initial, overwrite=file.overwrite, mode=file.mode
                )
                for path, file in files.items()
            ]
        )

    def close(self) -> None:
        """Stop watching."""
        self._tracks.close()

    async def probe(self, spec: CheckSpec) -> ProbeResult:
        """Return the result for the number in the file of *spec*."""
        assert spec.file is not None
        self._tracks.check_now(spec.file.path)
        status = self._tracks.statuses().get(TrackId(TrackKind.FILE, spec.file.path))
        if status is None:
            return ProbeResult(Phase.INTERNAL, "the file is not watched")
        return result_for(spec.file, status.value)

    def _on_status(self, track: TrackId, _: Status) -> None:
        self._on_change(track.name)

    def _on_news(self, news: TrackNews) -> None:
        match news:
            case FileUnwatched(_, path, reason):
                detail = f"{path} cannot be watched, so it is read once a second: {reason}"
            case FileUnwritten(_, path, reason):
                detail = f"{path} cannot be written: {reason}"
            case _:
                return  # a change: its effects are reported elsewhere
        self._emit(vrrp_events.TrackProblem("a file of FILE_CHECK", detail))


def result_for(file: FileNumber, number: int) -> ProbeResult:
    """Return the result for *number*, as in keepalived.

    The number times the factor is added to the server's weight; at -(2^31 - 1) or below, the server
    is down. With a factor of 0, any number except 0 takes it down, or only 0 with *reverse*.
    """
    if file.weight == 0:
        if (number == 0) is file.reverse:
            return ProbeResult(Phase.STATUS, f"the number is {number}")
        return ProbeResult(Phase.DONE)
    shift = number * (-file.weight if file.reverse else file.weight)
    if shift <= -MAX_WEIGHT:
        return ProbeResult(Phase.STATUS, f"the number is {number}, times the weight {shift}")
    return ProbeResult(Phase.DONE, shift=min(shift, MAX_WEIGHT))
