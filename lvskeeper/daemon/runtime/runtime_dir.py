"""The runtime directory: only one daemon at a time uses it, and the pid file names that daemon."""

import asyncio
import contextlib
import errno
import fcntl
import os
import shlex
import signal
import stat
import time
from functools import partial
from pathlib import Path
from typing import Final, TextIO

from lvskeeper.daemon.specs.common import Namespaces
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.safe_paths import make_folder, open_file, remove, write_file

LOCK_TIMEOUT: Final = 10.0
"""Seconds to wait until the roles of a killed daemon have ended, with the scripts that they run."""


JSON_FILE: Final = "keepalived.json"
STATS_FILE: Final = "keepalived.stats"
DATA_FILE: Final = "keepalived.data"
DUMP_SIGNALS: Final = {
    signal.SIGRTMIN + 2: JSON_FILE,
    signal.SIGUSR2: STATS_FILE,
    signal.SIGRTMAX - 1: STATS_FILE,
}
"""keepalived's signals for dumps. In keepalived the last one also clears the counters."""

KEEP_MARK: Final = "keep"
"""File in the runtime directory: the next stop is part of an upgrade."""


NAMESPACE_FILE: Final = "net_namespace"
"""File in the runtime directory: the network namespaces that the state files refer to."""


def read_namespaces(run_dir: Path) -> Namespaces:
    """Return the network namespaces of the last daemon in *run_dir*."""
    try:
        return Namespaces(*(run_dir / NAMESPACE_FILE).read_text(encoding="utf-8").split("\n"))
    except FileNotFoundError:
        return Namespaces()


def write_namespaces(run_dir: Path, names: Namespaces) -> None:
    """Store the network namespaces of this daemon for ``lvskeeper cleanup`` and the next start."""
    if names != Namespaces():
        text = "\n".join(name for name in names if name is not None)
        with contextlib.suppress(OSError):  # the roles report a full directory
            write_file(run_dir / NAMESPACE_FILE, text.encode())
    else:
        remove(run_dir / NAMESPACE_FILE)


async def take_run_dir(run_dir: Path) -> TextIO:
    """Lock *run_dir* for this daemon and write the pid file; closing that file releases the lock.

    Raises :class:`OperatorError` if another daemon uses the directory.
    """
    file = _open_pid_file(run_dir)
    deadline = time.monotonic() + LOCK_TIMEOUT
    while True:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        except BlockingIOError:
            file.seek(0)
            owner = file.read().strip()
            # If the owner is dead, its last roles are about to end and release the lock.
            if time.monotonic() > deadline or _runs(owner):
                file.close()
                raise OperatorError(
                    f"another lvskeeper (pid {owner or 'unknown'}) uses {run_dir}",
                    status=ExitStatus.BUSY,
                    hint="Stop it first, or name another directory with --run-dir.",
                ) from None
            await asyncio.sleep(0.05)
    file.truncate(0)
    with contextlib.suppress(OSError):  # the lock needs no free space
        os.write(file.fileno(), b"%d\n" % os.getpid())
    return file


def is_taken(run_dir: Path) -> bool:
    """Return whether a daemon uses *run_dir*; write nothing."""
    try:
        with (run_dir / "lvskeeper.pid").open(encoding="ascii") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return False
    return False


def write_pid_file(path: Path | None) -> None:
    """Write the daemon's process ID to *path*, if given; raise :class:`OperatorError` on errors."""
    if path is None:
        return
    try:
        with open(path, "w", encoding="ascii", opener=partial(open_file, follow=True)) as file:
            os.fchmod(file.fileno(), 0o644)  # monitors read it, whatever the umask is
            file.write(f"{os.getpid()}\n")
    except OSError as error:
        if error.errno == errno.ENOSPC:
            return  # a full disk must not prevent the start
        raise OperatorError(
            f"pid file {path}: {error.strerror}",
            status=ExitStatus.PERMISSION,
            hint="Choose a path that the daemon may write to, such as its runtime directory.",
        ) from error


def remove_pid_file(path: Path | None) -> None:
    """Remove the file of :func:`write_pid_file`, if it still has this daemon's process ID."""
    if path is not None:
        with contextlib.suppress(OSError):
            if path.read_text(encoding="ascii").strip() == str(os.getpid()):
                remove(path)


def set_keep_mark(run_dir: Path) -> None:
    """Ask the daemon of *run_dir* to leave its services in the kernel at its next stop."""
    remove(run_dir / KEEP_MARK)
    write_file(run_dir / KEEP_MARK, b"")


def take_keep_mark(run_dir: Path) -> bool:
    """Return whether this stop must leave the services in the kernel, and forget the request.

    The request is for one stop, so the file is removed.
    """
    try:
        return remove(run_dir / KEEP_MARK)
    except OSError:
        return False


def _open_pid_file(run_dir: Path) -> TextIO:
    try:
        make_folder(run_dir)
        _refuse_strange(run_dir)
        return open(run_dir / "lvskeeper.pid", "a+", encoding="ascii", opener=open_file)
    except OSError as error:
        raise OperatorError(
            f"runtime directory {run_dir}: {error.strerror}",
            status=ExitStatus.PERMISSION,
            hint="Run as root, or name another directory with --run-dir.",
        ) from error


def _refuse_strange(run_dir: Path) -> None:
    """Refuse a directory of another user if everybody could replace the files in it."""
    found, name = run_dir.stat(), shlex.quote(str(run_dir))
    if found.st_uid not in {0, os.geteuid()} and found.st_mode & stat.S_IWOTH:
        raise OperatorError(
            f"runtime directory {run_dir}: it belongs to uid {found.st_uid}, and all can write it",
            status=ExitStatus.PERMISSION,
            hint=f"Remove it, or run: chown {os.geteuid()} {name} && chmod 755 {name}",
        )


def _runs(pid: str) -> bool:
    return bool(pid) and Path("/proc", pid).exists()
