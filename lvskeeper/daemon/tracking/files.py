"""Tracked files of the router role: reports the number in each file as soon as it changes.

inotify watches the file's directory instead of the file, because a file may be replaced, deleted
and created again. If links lead to a file, the directory of each link is watched too. If a
directory is missing or cannot be watched, the file is checked once a second. The files are read in
the role's event loop, so they must be on a local file system.
"""

import asyncio
import os
import stat
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.tracking.priority import Status, TrackId, TrackKind
from lvskeeper.core.vrrp.tracking.trackers import file_status
from lvskeeper.daemon.scripts.child import explain
from lvskeeper.daemon.specs.router import TrackedFile
from lvskeeper.daemon.tracking.events import FileChanged, FileUnwatched, FileUnwritten, TrackNews
from lvskeeper.kernel.system.inotify import Change, Inotify
from lvskeeper.kernel.system.safe_paths import write_file

MAX_CONTENT: Final = 64
"""Bytes of a file that are read."""
MAX_LINKS: Final = 16
"""Links to follow from a path."""
POLL_INTERVAL: Final = 1.0
"""Seconds between checks of a file that cannot be watched."""
EMPTY_FILE_DELAY: Final = 0.05
"""Seconds that an emptied file keeps its number: programs often truncate a file to rewrite it."""


@final
class _Track(Struct):
    spec: TrackedFile
    id: TrackId
    status: Status
    watches: frozenset[int] = frozenset()
    names: frozenset[tuple[int, str]] = frozenset()
    """Watches, each with the name in its directory that leads to the file."""
    problem: str = ""
    """The reported reason why the file is not watched."""
    hold: asyncio.TimerHandle | None = None


@final
class TrackedFiles:
    """All tracked files. *on_status* gets each status that changes after :meth:`replace`."""

    def __init__(
        self,
        on_status: Callable[[TrackId, Status], None],
        on_news: Callable[[TrackNews], None],
    ) -> None:
        self._on_status: Final = on_status
        self._on_news: Final = on_news
        self._tracks: dict[str, _Track] = {}
        self._inotify: Inotify | None = None
        self._watched: set[int] = set()
        self._started = False
        self._refused = ""
        """Why inotify is not available."""
        self._timer: asyncio.TimerHandle | None = None

    def replace(self, files: Sequence[TrackedFile]) -> None:
        """Track *files*. Initial values are written only for new and changed entries.

        As in keepalived, only the first call overwrites a file: a reload must not undo its number.
        """
        wanted = {file.name: file for file in files}
        overwrites, self._started = not self._started, True
        for name, track in list(self._tracks.items()):
            file = wanted.get(name)
            if file is not None and file.path == track.spec.path:
                if file != track.spec:
                    track.spec = file
                    self._initialise(file, overwrites=False)
            else:
                self._drop_hold(track)
                del self._tracks[name]
        if wanted and self._inotify is None:
            self._open()
        for name, file in wanted.items():
            if name in self._tracks:
                continue
            self._initialise(file, overwrites=overwrites)
            track = _Track(file, TrackId(TrackKind.FILE, name), Status(well=True))
            self._tracks[name] = track
            # Start the watch before the first read, so that no change is missed between them.
            self._watch(track)
            track.status = file_status(_content(file.path) or "")
        self._forget_unused()
        self._arm()
        if not wanted:
            self.close()

    def statuses(self) -> dict[TrackId, Status]:
        """Return the current status of each file."""
        return {track.id: track.status for track in self._tracks.values()}

    def check_now(self, name: str) -> None:
        """Check the file *name* now, for changes that inotify does not report.

        inotify misses the replacement of a directory further up, and changes on some file systems.
        """
        track = self._tracks.get(name)
        if track is None:
            return
        before = track.watches
        self._rewatch(track)
        if track.watches != before:
            self._forget_unused()
            self._arm()

    def recheck(self) -> None:
        """Read the files that cannot be watched now."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = asyncio.get_running_loop().call_later(0, self._check)

    def close(self) -> None:
        """Stop tracking."""
        for track in self._tracks.values():
            self._drop_hold(track)
        self._tracks.clear()
        self._arm()
        if self._inotify is not None:
            asyncio.get_running_loop().remove_reader(self._inotify.fileno())
            self._inotify.close()
            self._inotify = None

    def _open(self) -> None:
        try:
            self._inotify = Inotify()
        except OSError as error:
            self._refused = explain(error)
        else:
            loop = asyncio.get_running_loop()
            loop.add_reader(self._inotify.fileno(), self._on_events, self._inotify)

    def _initialise(self, file: TrackedFile, *, overwrites: bool) -> None:
        if file.initial is None:
            return
        path = Path(file.path)
        try:
            if (file.overwrite and overwrites) or not path.exists():
                mode = 0o644 if file.mode is None else file.mode
                content = b"%d\n" % file.initial
                write_file(path, content, mode, follow=True, exact=file.mode is not None)
        except (OSError, ValueError) as error:
            self._on_news(FileUnwritten(file.name, file.path, explain(error)))

    def _watch(self, track: _Track) -> None:
        """Watch all directories on the current way to the file."""
        watches: dict[int, None] = {}
        names = []
        problem = ""
        for directory, name in _steps(track.spec.path):
            if self._inotify is None:
                problem = self._refused
            else:
                try:
                    watch = self._inotify.watch(directory)
                except (OSError, ValueError) as error:
                    problem = explain(error)
                else:
                    watches[watch] = None
                    names.append((watch, name))
            if problem:
                if problem != track.problem:
                    self._on_news(FileUnwatched(track.spec.name, directory, problem))
                break
        track.problem = problem
        track.watches, track.names = frozenset(watches), frozenset(names)

    def _forget_unused(self) -> None:
        if self._inotify is None:
            return
        used = {watch for track in self._tracks.values() for watch in track.watches}
        for watch in self._watched - used:
            self._inotify.forget(watch)
        self._watched = used

    def _on_events(self, inotify: Inotify) -> None:
        touched = set()
        lost: set[int] = set()
        everything = False
        for event in inotify.read():
            touched.add((event.watch, event.name))
            if event.change & Change.OVERFLOW:
                everything = True
            elif event.change & (Change.IGNORED | Change.DELETE_SELF | Change.MOVE_SELF):
                lost.add(event.watch)
        for track in self._tracks.values():
            if everything or track.watches & lost or not touched.isdisjoint(track.names):
                self._rewatch(track)
        self._forget_unused()
        self._arm()

    def _rewatch(self, track: _Track) -> None:
        self._watch(track)
        self._read(track)

    def _read(self, track: _Track) -> None:
        self._drop_hold(track)
        content = _content(track.spec.path)
        if content is not None and not content.strip() and track.status.value:
            loop = asyncio.get_running_loop()
            track.hold = loop.call_later(EMPTY_FILE_DELAY, self._end_hold, track)
            return
        self._take(track, content)

    def _end_hold(self, track: _Track) -> None:
        track.hold = None
        self._take(track, _content(track.spec.path))

    def _take(self, track: _Track, content: str | None) -> None:
        status = file_status(content or "")
        if status != track.status:
            old, track.status = track.status, status
            self._on_news(FileChanged(track.spec.name, old.value, status.value))
            self._on_status(track.id, status)

    @staticmethod
    def _drop_hold(track: _Track) -> None:
        if track.hold is not None:
            track.hold.cancel()
            track.hold = None

    def _arm(self) -> None:
        """Schedule a check in a second if any file is not watched."""
        needed = any(track.problem for track in self._tracks.values())
        if needed and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(POLL_INTERVAL, self._check)
        elif not needed and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _check(self) -> None:
        self._timer = None
        for track in self._tracks.values():
            if track.problem:
                self._rewatch(track)
        self._forget_unused()
        self._arm()


def _content(path: str) -> str | None:
    """Return the beginning of a regular file; ``None`` if there is none or it cannot be read."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK | os.O_NOCTTY)
        try:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                return None
            return os.read(descriptor, MAX_CONTENT).decode(errors="replace")
        finally:
            os.close(descriptor)
    except OSError, ValueError:
        return None


def _steps(path: str) -> list[tuple[str, str]]:
    """Return the directories, each with a name in it, where a change can lead *path* elsewhere.

    The names are the links on the way, including links to directories, and the file itself.
    """
    steps = []
    done = "/"
    todo = [part for part in path.split("/") if part not in {"", "."}][::-1]
    links = 0
    while todo:
        part = todo.pop()
        if part == "..":
            done = os.path.dirname(done)  # noqa: PTH120 - text, not a file
            continue
        here = f"{done.rstrip('/')}/{part}"
        try:
            target = os.readlink(here) if links < MAX_LINKS else ""  # noqa: PTH115 - as text
        except OSError, ValueError:
            target = ""
        if target or not todo:
            steps.append((done, part))
        if target:
            links += 1
            todo += [name for name in target.split("/") if name not in {"", "."}][::-1]
            done = "/" if target.startswith("/") else done
        else:
            done = here
    return steps
