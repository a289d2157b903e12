"""Checks whether only root can change a script: then it may have root's rights, or capabilities.

The script host asks before each start, and ``check`` asks the same function. Between the check and
the start the script stays safe, because only root could change that.
"""

import os
import re
import stat
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from lvskeeper.daemon.scripts.child import find_script
from lvskeeper.errors import Unstartable
from lvskeeper.kernel.system.accounts import Account
from lvskeeper.kernel.system.weak_place import find_public_place, find_weakness, weak_place

_INTERPRETER: Final = re.compile(r"(ba|da|k|z)?sh|busybox|(perl|php|python|ruby)[\d.]*")


def refusal(path: str, who: Account, *, secure: bool, daemon_is_root: bool) -> Unstartable | None:
    """Return why *who* must not run the program at the absolute *path*.

    *secure* is ``enable_script_security``. Raises ``OSError`` if the program is missing: in a
    folder such as /tmp, another user could create it before the start.
    """
    # A daemon that is not root guards the scripts that it runs as root, whatever its file says.
    if not secure and (daemon_is_root or who.user != 0):
        return _public_refusal(path) if who.user == 0 else None
    try:
        rights, other_fix = _root_rights(path, who)
        why, command = find_weakness(path) if rights else ("", "")
    except PermissionError:
        return None  # a daemon that is not root may see less than the script's user
    if not why:
        return None
    hint = f"Let only root change it and its folders, or {other_fix}. {command}".rstrip()
    return Unstartable(f"not run {rights}: {why}", hint, untracked=who.user != 0)


def _public_refusal(path: str) -> Unstartable | None:
    """Return why root must not run *path* even without ``enable_script_security``."""
    why, command = find_public_place(path)
    return Unstartable(f"not run as root: {why}", command, untracked=True) if why else None


def _root_rights(path: str, who: Account) -> tuple[str, str]:
    """Return which of root's rights the program would have, and how to run it without them."""
    if who.user == 0:
        return "as root", "run it as another user"
    if 0 in {who.group, *who.groups}:
        return "with the group root", "run it without that group"
    found = Path(path).stat()
    if found.st_uid == 0 and found.st_mode & stat.S_ISUID:
        return "with set-uid root", "remove its set-uid bit"
    # Without the group's right to execute, the kernel ignores this bit.
    if found.st_gid == 0 and found.st_mode & stat.S_ISGID and found.st_mode & stat.S_IXGRP:
        return "with set-gid root", "remove its set-gid bit"
    return "", ""


def fifo_refusal(owner: int, trusted: Collection[int]) -> Unstartable | None:
    """Return why no script may read a FIFO of the user *owner*, unless it is root or *trusted*."""
    if owner == 0 or owner in trusted:
        return None
    hint = "Remove it, or write the name of its owner after its path in the configuration."
    reason = f"it belongs to another user (ID {owner}), who could send false events to its script"
    return Unstartable(reason, hint)


def weak_program(argv: Sequence[str]) -> str:
    """Return the first place where another user could change the program of *argv*, and why.

    The result is also empty if the program does not exist, because its start then reports that.
    """
    return _weak_file(argv[0]) if argv else ""


def weak_command(argv: Sequence[str]) -> str:
    """Like :func:`weak_program`, but also check script arguments, as in ``timeout 3 FILE``.

    An interpreter's files count as scripts, too, as in ``sh FILE``.
    """
    interprets = any(_INTERPRETER.fullmatch(word.rpartition("/")[2]) for word in argv)
    files = (word for word in argv[1:] if word.startswith("/") and Path(word).is_file())
    scripts = (file for file in files if interprets or os.access(file, os.X_OK))
    return weak_program(argv) or next(filter(None, map(_weak_file, scripts)), "")


def _weak_file(name: str) -> str:
    # Scripts start in the root directory, so a relative path starts there too.
    path = os.path.join("/", name) if "/" in name else find_script(name)  # noqa: PTH118 - must not be normalised
    try:
        return weak_place(path) if path else ""
    except OSError, ValueError:
        return ""
