"""A folder in /dev/shm that replaces a runtime directory which is read-only at the start.

The spare folder then has the current state files, so all commands use it while it exists.
"""

import contextlib
import os
import stat
from pathlib import Path
from typing import Final
lazy import shutil

lazy from lvskeeper.daemon.runtime.runtime_dir import is_taken

PARENT: Final = Path("/dev/shm")  # noqa: S108 - dir_in_use() checks the owner


def is_read_only(folder: Path) -> bool:
    """Return whether *folder* is on a read-only file system, or would be."""
    for ancestor in (folder, *folder.parents):
        with contextlib.suppress(OSError):
            return bool(os.statvfs(ancestor).f_flag & os.ST_RDONLY)
    return False


def dir_in_use(run_dir: Path) -> Path:
    """Return the folder that has the files of the daemon of *run_dir*."""
    spare = _spare_of(run_dir)
    with contextlib.suppress(OSError):
        found = spare.lstat()
        # Any user can create a folder in /dev/shm, so check the owner and the mode.
        trusted = found.st_uid in {0, os.geteuid()} or found.st_uid == run_dir.stat().st_uid
        if trusted and stat.S_ISDIR(found.st_mode) and not found.st_mode & 0o022:
            return spare
    return run_dir


def dir_for_start(run_dir: Path) -> Path:
    """Return the folder for a new daemon, with the state files of the last one."""
    if is_read_only(run_dir):
        with contextlib.suppress(OSError):  # the spare exists, or the start reports the error
            if not is_taken(run_dir):
                _spare_of(run_dir).mkdir(mode=0o755)
                for file in run_dir.iterdir():
                    with contextlib.suppress(OSError):  # a socket or a folder
                        shutil.copy2(file, _spare_of(run_dir), follow_symlinks=False)
    return dir_in_use(run_dir)


def _spare_of(run_dir: Path) -> Path:
    return PARENT / f"lvskeeper{str(run_dir.absolute()).replace('/', '%')}"
