"""Writes a line for each transition to a named pipe, like keepalived's ``notify_fifo``."""

import asyncio
import contextlib
import errno
import fcntl
import os
import select
import stat
import termios
from collections import deque
from collections.abc import Callable, Hashable
from typing import Final, final

from lvskeeper.daemon.runtime.name_lookup import REPORT_DELAY
from lvskeeper.daemon.scripts.runner import TRUSTED, ScriptRunner
from lvskeeper.daemon.specs.common import FIFO_MODE, Fifo, Script
from lvskeeper.kernel.system.safe_paths import located, open_file, remove

MAX_LATE: Final = 65_536
"""Lines that wait for room in a full pipe, one per subject: a site may lose ten thousand servers at
the same time. One more drops the oldest."""
POLL_INTERVAL: Final = 0.02
"""Seconds between two looks at a pipe whose reader is being replaced."""


@final
class FifoWriter:
    """Writes to one pipe without ever blocking.

    If the pipe is full, the line is dropped. But the last state of each subject is written as soon
    as there is room again, so that a slow reader still gets the current state.
    """

    def __init__(self, spec: Fifo, on_problem: Callable[[str], None], runner: ScriptRunner) -> None:
        """Open the pipe, and create it if it is missing; raise ``OSError`` or ``ValueError``.

        *runner* changes the owner with a program, because the lookup of a user may block.
        """
        self.path: Final = spec.path
        self._on_problem = on_problem
        self._runner = runner
        self._late: dict[Hashable, bytes] = {}
        self._held: deque[tuple[Hashable, bytes, bool]] = deque(maxlen=MAX_LATE)
        self._holds = False
        self._poll: asyncio.TimerHandle | None = None
        self._dropped = 0
        self._full = False
        self._loop = asyncio.get_running_loop()
        self._owning: asyncio.Task[None] | None = None
        self._made = _make(spec.path)
        try:
            self._fd = _open(spec.path)
        except OSError:
            if self._made:
                remove(spec.path)
            raise
        self.set_mode(spec.mode)
        if spec.user or spec.group:
            self.own(spec)

    @property
    def owner(self) -> int:
        """The ID of the user that owns the open pipe."""
        return os.fstat(self._fd).st_uid

    @property
    def problem(self) -> str:
        """Why it takes no lines; empty if it does."""
        if not self._full:
            return ""
        return f"FIFO {self.path} is full because no program reads it; events are dropped"

    def set_mode(self, mode: int) -> None:
        """Change the mode, if lvskeeper made the pipe."""
        if self._made:
            with contextlib.suppress(OSError):  # only root can, once the pipe has another owner
                os.fchmod(self._fd, mode)

    def own(self, spec: Fifo) -> None:
        """Change the owner to that of *spec* in the background, if lvskeeper made the pipe."""
        if self._owning is not None:
            self._owning.cancel()
        if self._made:
            self._owning = self._loop.create_task(self._own(spec))

    async def _own(self, spec: Fifo) -> None:
        """Change the owner. Until the user is found, the pipe belongs to this process."""
        # Without a group use the user's primary group.
        group = spec.group or ("" if spec.user else os.getegid())
        owner = f"{spec.user or os.geteuid()}:{group}"
        try:
            with located(spec.path) as entry:
                reason = await self._chown(("chown", "--no-dereference", "--", owner, str(entry)))
        except OSError as error:
            reason = error.strerror or str(error)
        if reason is not None:
            self._on_problem(f"FIFO {self.path}: its owner cannot be set: {reason}")

    async def _chown(self, argv: tuple[str, ...]) -> str | None:
        """Run *argv*; return why it has failed."""
        change = self._loop.create_task(self._runner.run(Script(argv), None, options=TRUSTED))
        try:
            await asyncio.wait({change}, timeout=REPORT_DELAY)
            if not change.done():
                self._on_problem(
                    f"FIFO {self.path}: its owner is not set yet: the lookup of the user takes long"
                )
            result = await change
        finally:
            change.cancel()
        return None if result.code == 0 else result.error or result.output

    def hold(self) -> None:
        """Keep new lines for the next reader, until :meth:`prepare_reader`.

        A lock on the pipe makes the other role do the same. It ends with this process.
        """
        self._holds = True
        with contextlib.suppress(OSError):
            os.lockf(self._fd, os.F_TLOCK, 0)

    def has_unread(self) -> bool:
        """Return whether the open pipe has bytes that no reader has taken."""
        return self._fd >= 0 and any(fcntl.ioctl(self._fd, termios.FIONREAD, bytes(4)))

    async def prepare_reader(self) -> None:
        """End :meth:`hold`, and wait for the chown, before which a reader cannot open the pipe."""
        if self._holds:
            self._holds = False
            os.lockf(self._fd, os.F_ULOCK, 0)
            self._write_held()
        if self._owning is not None:
            await asyncio.wait({self._owning}, timeout=REPORT_DELAY)

    def write(self, subject: Hashable, line: bytes, *, passing: bool) -> None:
        """Write *line*, or drop it if the pipe is full.

        A *passing* line reports no state, so it is never written later.
        """
        self._held.append((subject, line, passing))
        self._write_held()

    def _write_held(self, *, at_once: bool = False) -> None:
        if self._poll is not None:
            self._poll.cancel()
        if not at_once and self._is_held():
            self._poll = self._loop.call_later(POLL_INTERVAL, self._write_held)
            return
        while self._held:
            subject, line, passing = self._held.popleft()
            self._write(subject, line, passing=passing)

    def _is_held(self) -> bool:
        try:
            os.lockf(self._fd, os.F_TEST, 0)
        except OSError as error:
            return error.errno in {errno.EACCES, errno.EAGAIN}
        return self._holds

    def _write(self, subject: Hashable, line: bytes, *, passing: bool) -> None:
        if not self._full:
            if self._try(line):
                return
            self._full = True
            self._on_problem(self.problem)
            self._loop.add_writer(self._fd, self._on_room)
        self._dropped += 1
        if not passing:
            self._late.pop(subject, None)
            self._late[subject] = line
            if len(self._late) > MAX_LATE:
                del self._late[next(iter(self._late))]

    def there(self) -> bool:
        """Return whether its path still leads to this pipe."""
        try:
            return os.path.samestat(os.fstat(self._fd), os.lstat(self.path))
        except OSError:
            return False

    def close(self) -> None:
        """Close the pipe, so that a reader reaches its end; remove it if lvskeeper made it."""
        self._holds = False
        self._write_held(at_once=True)
        if self._owning is not None:
            self._owning.cancel()
        if self._full:
            self._loop.remove_writer(self._fd)
        if self._made and self.there():
            with contextlib.suppress(OSError):
                remove(self.path)
        os.close(self._fd)
        self._fd = -1

    def _on_room(self) -> None:
        while self._late:
            subject = next(iter(self._late))
            if not self._try(self._late[subject]):
                return
            del self._late[subject]
            self._dropped -= 1
        self._loop.remove_writer(self._fd)
        self._full = False
        dropped, self._dropped = self._dropped, 0
        self._on_problem(f"FIFO {self.path} is read again: {dropped} events were dropped")

    def _try(self, line: bytes) -> bool:
        """Write *line* completely or not at all; return False if there was no room."""
        if len(line) > select.PIPE_BUF:
            self._on_problem(f"FIFO {self.path}: an event of {len(line)} bytes is too long for it")
            return True
        try:
            os.write(self._fd, line)
        except BlockingIOError:
            return False
        return True


def _make(path: str) -> bool:
    try:
        with located(path) as entry:
            os.mkfifo(entry, FIFO_MODE)
    except FileExistsError:
        return False
    return True


def _open(path: str) -> int:
    """Open the pipe for both directions, so that it needs no reader and keeps its lines."""
    if not stat.S_ISFIFO(os.lstat(path).st_mode):
        # Check the type before opening, because opening a device may have side effects.
        raise FileExistsError(0, "the path exists and is not a FIFO", path)
    fd = open_file(path, os.O_RDWR | os.O_NONBLOCK | os.O_NOFOLLOW)
    if not stat.S_ISFIFO(os.fstat(fd).st_mode):
        os.close(fd)
        raise FileExistsError(0, "the path exists and is not a FIFO", path)
    return fd
