"""The log file, written by a separate small process so that a slow disk delays no other process.

All roles write into one pipe. The writer reopens the file when its path refers to another file, so
logrotate needs no signal, with ``create``, ``copytruncate`` or neither.
"""

import contextlib
import errno
import os
import select
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.older_kernels import open_exit_descriptor
from lvskeeper.kernel.system.safe_paths import open_file

ROTATION_CHECK_INTERVAL: Final = 1.0
"""Seconds between checks that the path still refers to the open file."""

READ_SIZE: Final = 1 << 16
MAX_KEPT: Final = 1 << 20
"""Bytes kept while the file cannot be written, for example on a full disk. Older ones are lost."""

MODE: Final = 0o640
DISK_ERRORS: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO})
"""Errors of the disk: they may be temporary, and do not mean that the options are wrong."""


@final
class LogFile:
    """A file to append to, which is reopened after it was renamed or deleted."""

    def __init__(self, path: Path, mode: int | None = None) -> None:
        """Open *path*; raise :class:`OperatorError` on any error but :data:`DISK_ERRORS`.

        A new file gets *mode*, if given, whatever the umask is.
        """
        self.open_error: OperatorError | None = None
        """Why it could not be opened at first; each write tries again."""
        self._path = path
        self._mode = mode
        self._number = -1
        self._checked_at = 0.0
        self._kept = b""
        try:
            self._open()
        except OSError as error:
            message = f"cannot open the log file {path}: {error.strerror}"
            if error.errno in DISK_ERRORS:
                hint = f"{path.parent} must be writable and have free space."
                self.open_error = OperatorError(message, status=ExitStatus.KERNEL, hint=hint)
                return
            raise OperatorError(
                message,
                status=ExitStatus.PERMISSION,
                hint="Create its directory, and let the daemon's user write to it.",
            ) from error

    def write(self, data: bytes) -> None:
        """Append *data*, after any data that could not be written before."""
        self._kept = (self._kept + data)[-MAX_KEPT:]
        with contextlib.suppress(OSError):
            self._check_rotation()
            while self._kept:
                self._kept = self._kept[os.write(self._number, self._kept) :]

    def close(self) -> None:
        """Close the file."""
        if self._number >= 0:
            os.close(self._number)
            self._number = -1

    def _open(self) -> None:
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOCTTY
        flags |= os.O_NONBLOCK  # do not block on a FIFO without a reader
        mode = MODE if self._mode is None else self._mode
        number = open_file(self._path, flags, mode, follow=True, exact=self._mode is not None)
        self.close()
        self._number = number

    def _check_rotation(self) -> None:
        now = time.monotonic()
        if self._number >= 0 and now - self._checked_at < ROTATION_CHECK_INTERVAL:
            return
        self._checked_at = now
        try:
            named, opened = self._path.stat(), os.fstat(self._number)
            same = (named.st_dev, named.st_ino) == (opened.st_dev, opened.st_ino)
        except OSError:
            same = False
        if not same:
            self._open()


def start_writer(file: LogFile, on_start: Callable[[], None] = lambda: None) -> tuple[int, int]:
    """Start the process that writes *file*; return the write end of its pipe and its process ID.

    The process first calls *on_start*, and exits when every copy of the write end is closed.
    """
    reader, writer = os.pipe2(os.O_CLOEXEC)
    pid = os.fork()
    if pid == 0:
        try:
            os.close(writer)
            on_start()
            _write_all(reader, file)
        finally:
            os._exit(ExitStatus.OK)
    os.close(reader)
    file.close()
    return writer, pid


def await_writer(pid: int, timeout: float = 2.0) -> None:
    """Wait until the process of :func:`start_writer` has finished; kill it if it hangs."""
    descriptor = open_exit_descriptor(pid)
    try:
        if not select.select([descriptor], [], [], timeout)[0]:
            os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    finally:
        os.close(descriptor)


def _write_all(reader: int, file: LogFile) -> None:
    # The supervisor handles these signals and stops its roles, which still log while they stop
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    while data := os.read(reader, READ_SIZE):
        file.write(data)
    file.write(b"")
