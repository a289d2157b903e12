"""Lets root create, change and remove files without following the links of other users.

A user who can write to a folder can put a link there, and so redirect root to any file. These
functions walk a path one name at a time, refuse each link that does not belong to root, and keep
the last folder open, so that no later change of the path has an effect. For users other than root
they are plain file operations. All raise ``OSError``.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from lvskeeper.kernel.system.weak_place import MAX_LINKS, user_name

_HOLD: Final = os.O_PATH | os.O_CLOEXEC


@contextlib.contextmanager
def located(path: Path | str) -> Iterator[Path]:
    """Yield a path to the entry *path* itself, for calls that follow no link at its last name.

    These are ``unlink``, ``rename``, ``mkdir``, ``mkfifo``, ``bind``, and ``open`` with O_EXCL.
    """
    if os.geteuid() != 0:
        yield Path(path)
        return
    with _walk(Path(path), follow=False) as (entry, _):
        yield entry


@contextlib.contextmanager
def held(path: Path | str) -> Iterator[Path]:
    """Yield a path that stays bound to the folder or socket at *path*, which must not be a link.

    It is for ``chmod`` and ``chown``, and for the files in such a folder.
    """
    if os.geteuid() != 0:
        yield Path(path)
        return
    with _walk(Path(path), follow=False) as (entry, folder), contextlib.ExitStack() as stack:
        try:
            number = os.open(entry, _HOLD | os.O_NOFOLLOW)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            found = entry  # without O_PATH, before Linux 2.6.39, a socket cannot be opened
        else:
            stack.callback(os.close, number)
            _refuse_link(os.fstat(number), folder, path)
            found = _path_of(number, entry)
        yield found


def open_file(
    path: Path | str, flags: int, mode: int = 0o644, *, follow: bool = False, exact: bool = False
) -> int:
    """Open *path* like ``os.open``.

    With *follow*, the last component may be a link that root owns. Use that only for paths that the
    administrator chooses: the daemon's own folders, and the links in them, change their owner when
    the unit's user changes.

    With *exact*, a new file gets *mode* whatever the umask is.
    """
    is_new = exact and not Path(path).exists()
    number = _open(path, flags | os.O_CLOEXEC, mode, follow=follow)
    if is_new:
        with contextlib.suppress(OSError):  # some file systems have no modes
            os.fchmod(number, mode)
    return number


def _open(path: Path | str, flags: int, mode: int, *, follow: bool) -> int:
    if os.geteuid() != 0:
        return os.open(path, flags, mode)
    with _walk(Path(path), follow=follow) as (entry, folder):
        if _is_of_kernel(folder):
            return os.open(entry, flags, mode)
        with contextlib.suppress(FileNotFoundError):
            _refuse_link(entry.lstat(), folder, path)  # only for a clearer error message
        number = os.open(entry, flags & ~os.O_TRUNC | os.O_NOFOLLOW, mode)
    try:
        found = os.fstat(number)
        _refuse_link(found, folder, path)
        if flags & os.O_TRUNC and stat.S_ISREG(found.st_mode):
            os.ftruncate(number, 0)
    except OSError:
        os.close(number)
        raise
    return number


def write_file(
    path: Path | str,
    content: bytes,
    mode: int = 0o644,
    *,
    follow: bool = False,
    exact: bool = False,
) -> None:
    """Replace the content of the file *path*, or create it; see :func:`open_file`."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NONBLOCK  # a FIFO must not block
    with os.fdopen(open_file(path, flags, mode, follow=follow, exact=exact), "wb") as file:
        os.set_blocking(file.fileno(), True)
        file.write(content)


def remove(path: Path | str) -> bool:
    """Remove the file or link *path*; return whether it was there."""
    try:
        with located(path) as entry:
            entry.unlink()
    except FileNotFoundError:
        return False
    return True


def make_folder(path: Path, mode: int = 0o755) -> None:
    """Make the folder *path* with *mode*, and those above it, where they are missing."""
    for folder in (*reversed(path.parents), path):
        if not folder.is_dir():
            with located(folder) as entry:
                entry.mkdir(mode if folder == path else 0o755, exist_ok=True)


@contextlib.contextmanager
def _walk(path: Path, *, follow: bool) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield the last name of *path* below its open folder, and the status of that folder."""
    left, component, links = [*reversed(path.absolute().parts)], Path("/"), 0
    folder = os.open("/", _HOLD)
    try:
        while True:
            name = left.pop() if left else "."
            status = os.fstat(folder)
            by_kernel = _is_of_kernel(status)
            if (left or follow) and (target := _target(folder, component, name)) and not by_kernel:
                if (links := links + 1) > MAX_LINKS:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))
                left += reversed(Path(target).parts)
            elif left:
                flags = _HOLD | os.O_DIRECTORY | (0 if by_kernel else os.O_NOFOLLOW)
                outer, folder = folder, os.open(name, flags, dir_fd=folder)
                os.close(outer)
                component /= name
            else:
                yield _path_of(folder, component) / name, status
                return
    finally:
        os.close(folder)


def _target(folder: int, component: Path, name: str) -> str:
    """Return the target of the link *name* in *folder*, whose path is *component*; else empty."""
    try:
        found = os.lstat(name, dir_fd=folder)
    except FileNotFoundError:
        return ""
    if not stat.S_ISLNK(found.st_mode):
        return ""
    target = os.readlink(name, dir_fd=folder)
    again = os.lstat(name, dir_fd=folder)
    is_same = (found.st_ino, found.st_ctime_ns) == (again.st_ino, again.st_ctime_ns)
    # In a user namespace, the host's root has another uid: that of the owner of "/".
    if not is_same or found.st_uid not in {0, os.lstat("/").st_uid}:
        raise _refusal(
            f"{component / name} is a link of {user_name(found.st_uid)}", component / name
        )
    return target


def _refuse_link(found: os.stat_result, folder: os.stat_result, path: Path | str) -> None:
    if stat.S_ISLNK(found.st_mode):
        raise _refusal(f"{path} is a link of {user_name(found.st_uid)}", path)
    is_shared = folder.st_uid != 0 or folder.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    if is_shared and found.st_nlink > 1 and not stat.S_ISDIR(found.st_mode):
        raise _refusal(f"{path} may be a hard link of another user", path)


def _refusal(reason: str, path: Path | str) -> OSError:
    return OSError(errno.ELOOP, f"{reason}, and root does not follow it", str(path))


def _is_of_kernel(folder: os.stat_result) -> bool:
    """Return whether *folder* is in /proc, whose links only the kernel can follow."""
    try:
        return folder.st_dev == os.lstat("/proc/self").st_dev
    except FileNotFoundError:
        return False


def _path_of(number: int, path: Path) -> Path:
    """Return a path to the open file *number*, which is *path*; child processes can use it too."""
    try:
        return Path("/proc", Path("/proc/self").readlink(), "fd", str(number))
    except FileNotFoundError:
        return path  # a chroot without /proc
