"""Files for the configuration loader: the real implementation of its ``Files`` protocol."""

import codecs
import errno
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from glob import glob, has_magic
from pathlib import Path
from shlex import quote
from typing import Final, final
lazy import grp
lazy import pwd

from lvskeeper.config.diagnostics.source import Surroundings
from lvskeeper.config.syntax.glob_braces import expand_braces
from lvskeeper.keepalived_rules import SCRIPT_USER
from lvskeeper.kernel.system.weak_place import Weakness, find_weakness
lazy from lvskeeper.kernel.system.accounts import run_lookup
lazy from lvskeeper.kernel.system.capabilities import effective

MAX_SIZE: Final = 64 * 1024 * 1024
"""Bytes. Largest file that is read."""
MAX_SCRIPT: Final = 16 * 1024
"""Bytes. Largest script that is searched for mistakes."""
SERVICE_GROUP: Final = "lvskeeper"
MAX_SYSTEM_GROUP: Final = 999
"""The highest group id of services and administrators, as ``login.defs`` usually sets it."""
USERS: Final = 100
"""The group of all users in many distributions."""


def _check_name(path: str) -> None:
    if "\0" in path:
        raise OSError(errno.EINVAL, "the name holds a NUL character", path)


def searched_folders(pattern: str) -> Iterator[tuple[str, bool]]:
    """Yield a pattern for each level of folders in *pattern*, and whether these are listed."""
    for plain in expand_braces(pattern):
        parts = plain.split("/")
        for number, part in enumerate(parts):
            yield "/".join((*parts[:number], "")) if number else ".", has_magic(part)


def _check_folders(pattern: str) -> None:
    """Raise ``OSError`` if *pattern* searches a folder that cannot be read."""
    for above, listed in searched_folders(pattern):
        for folder in glob(above):  # noqa: PTH207 - patterns may be absolute
            if not os.access(folder, os.X_OK | (os.R_OK if listed else 0), effective_ids=True):
                raise OSError(errno.EACCES, f"no permission to read {folder}", folder)


@final
class LocalFiles:
    """Reads local files; with *copies* they belong to another machine, so modes are not checked."""

    def __init__(self, *, copies: bool = False) -> None:
        self._copies: Final = copies

    def read_text(self, path: str) -> str:
        """Return the text of *path*, undecodable bytes as U+FFFD. Raises ``OSError``."""
        _check_name(path)
        with Path(path).open("rb") as file:
            data = file.read(MAX_SIZE + 1)
        if len(data) > MAX_SIZE:
            limit = f"it is larger than the limit of {MAX_SIZE // 2**20} MiB"
            raise OSError(errno.EFBIG, limit, path)
        wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        return data.decode("utf-16" if wide else "utf-8", errors="replace")

    def glob(self, pattern: str) -> Sequence[str]:
        """Return the files that *pattern* matches, sorted, without folders; supports ``{a,b}``.

        Raises ``OSError`` for a NUL character, too many brace expansions, and a folder that cannot
        be read: its files would be missing silently.
        """
        _check_name(pattern)
        patterns = expand_braces(pattern)
        _check_folders(pattern)
        found = {path for plain in patterns for path in glob(plain)}  # noqa: PTH207 - patterns may be absolute
        return sorted(path for path in found if not Path(path).is_dir())

    def exposed(self, path: str) -> bool:
        """Return whether users other than the owner can read or write *path*. Raises ``OSError``.

        A system group may read it: the package's configuration belongs to the group of the service.
        """
        _check_name(path)
        if self._copies:
            return False
        status = Path(path).stat()
        if status.st_mode & 0o026:
            return True
        return bool(status.st_mode & stat.S_IRGRP) and not _is_of_system(status.st_gid)

    def protection(self, path: str) -> str:
        """Return a hint that hides *path* from other users, but not from the service."""
        name, group = quote(path), 0
        with suppress(OSError):
            group = Path(path).stat().st_gid
        if group and _is_of_system(group):
            return f"Run `chmod 640 {name}`."
        if _service_group() is None:
            return f"Run `chmod 600 {name}`."
        return f"Run `chgrp {SERVICE_GROUP} {name} && chmod 640 {name}`."

    def weakness(self, path: str) -> Weakness:
        """Return how others than root and this user can change *path*; raise ``OSError``."""
        if self._copies:
            return Weakness()
        return find_weakness(str(Path(path).absolute()), trusted=os.geteuid())

    def script_text(self, path: str) -> str:
        """Return the text of the script *path*; empty if it is no short text on this machine."""
        with suppress(OSError, ValueError):
            if path.startswith("/") and not self._copies:
                status = Path(path).stat()
                if stat.S_ISREG(status.st_mode) and 0 < status.st_size <= MAX_SCRIPT:
                    text = self.read_text(path)
                    return "" if "\0" in text else text
        return ""

    def check_include(self, path: str) -> None:
        """Raise ``OSError`` if *path* is missing, not a regular file, or executable.

        keepalived skips such files: a script in an included folder is not configuration.
        """
        _check_name(path)
        mode = Path(path).stat().st_mode
        if stat.S_ISDIR(mode):
            raise OSError(errno.EISDIR, os.strerror(errno.EISDIR), path)
        if not stat.S_ISREG(mode):
            raise OSError(errno.EINVAL, "it is not a regular file", path)
        if mode & 0o111:
            raise OSError(
                errno.EACCES, "it is executable, so it is not read as configuration", path
            )


def _is_of_system(group: int) -> bool:
    return (group <= MAX_SYSTEM_GROUP and group != USERS) or group == _service_group()


def _service_group() -> int | None:
    with suppress(LookupError, TimeoutError):
        return run_lookup(lambda: grp.getgrnam(SERVICE_GROUP)).gr_gid
    return None


def local_surroundings(
    config_id: str | None = None, *, as_keepalived: bool = False
) -> Surroundings:
    """Return the facts about this machine that a configuration may use.

    *config_id* defaults to the node's name up to its first dot.
    """
    if config_id is None:
        config_id = os.uname().nodename.partition(".")[0]
    return Surroundings(
        config_id, str(Path.cwd()), os.environ, _random, as_keepalived, _script_user
    )


def _script_user() -> str:
    """Return keepalived's user for scripts, if it exists and this process can change to it."""
    with suppress(LookupError, TimeoutError):
        if "SETUID" in effective():
            return run_lookup(lambda: pwd.getpwnam(SCRIPT_USER)).pw_name
    return ""


def _random(low: int, high: int) -> int:
    return low + int.from_bytes(os.urandom(8), "big") % (high - low + 1)
