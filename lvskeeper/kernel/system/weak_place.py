"""Finds out whether users other than root can change the file at a path."""

import os
import pwd
import stat
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path, PurePosixPath
from shlex import quote
from typing import Final, NamedTuple, final

MAX_LINKS: Final = 40
"""Most symbolic links on the way to a file, as in the kernel."""
_ACL: Final = "system.posix_acl_access"


@final
class Weakness(NamedTuple):
    """Who else can change a file, and the command against that, if one is safe."""

    text: str = ""
    hint: str = ""


def weak_place(path: str, *, trusted: int = 0) -> str:
    """Return the text of :func:`find_weakness`."""
    return find_weakness(path, trusted=trusted).text


def find_weakness(path: str, *, trusted: int = 0) -> Weakness:
    """Return the first place on the way to *path* that users other than root may change, and why.

    The text is empty if there is none. The user *trusted* counts as root. Each directory and
    symbolic link and the file itself must belong to root, and only root may write to it. As in
    keepalived, a sticky directory may be writable, because other users can neither rename nor
    remove root's files in it. Raises ``OSError`` and ``ValueError``.
    """
    return _first_on_way(path, partial(_weakness, trusted=trusted))


def find_public_place(path: str) -> Weakness:
    """Like :func:`find_weakness`, but only for a place that every user may change."""
    return _first_on_way(path, _public)


def _first_on_way(path: str, examine: Callable[[str, os.stat_result], Weakness]) -> Weakness:
    links = 0
    here = "/"
    if (why := examine(here, os.lstat(here))).text:
        return why
    left = deque(PurePosixPath(path).parts[1:])
    while left:
        part = left.popleft()
        if part == "..":
            here = os.path.dirname(here)  # noqa: PTH120 - "here" holds no links
            continue
        component = os.path.join(here, part)  # noqa: PTH118 - as above
        found = os.lstat(component)
        if (why := examine(component, found)).text:
            return why
        if not stat.S_ISLNK(found.st_mode):
            here = component
            continue
        links += 1
        if links > MAX_LINKS:
            return Weakness(f"{path}: too many symbolic links")
        target = PurePosixPath(os.readlink(component))  # noqa: PTH115 - a path is a text here
        parts = target.parts
        if target.is_absolute():
            here, parts = "/", parts[1:]
        left.extendleft(reversed(parts))
    return Weakness()


def own_weakness(path: str, *, trusted: int = 0) -> Weakness:
    """Like :func:`find_weakness`, but without the folders on the way."""
    return _weakness(path, Path(path).stat(), trusted)


def _weakness(component: str, found: os.stat_result, trusted: int) -> Weakness:
    if found.st_uid not in {0, trusted}:
        # Its owner must keep the rights to read and to execute it, and a folder may be a home.
        is_public = stat.S_ISREG(found.st_mode) and not found.st_mode >> 6 & ~found.st_mode & 0o5
        name = quote(component)
        hint = f"Run `chown root {name} && chmod go-w {name}`." if is_public else ""
        return Weakness(f"{component} belongs to {user_name(found.st_uid)}", hint)
    if (public := _public(component, found)).text:
        return public
    if _write_bits(found) & stat.S_IWGRP and (found.st_gid != 0 or _has_acl(component)):
        return _writable(component, "a group")
    return Weakness()


def _public(component: str, found: os.stat_result) -> Weakness:
    return _writable(component, "everybody") if _write_bits(found) & stat.S_IWOTH else Weakness()


def _write_bits(found: os.stat_result) -> int:
    """Return the mode, or 0 for a link and a sticky folder: theirs lets no one replace a file."""
    is_sticky = stat.S_ISDIR(found.st_mode) and found.st_mode & stat.S_ISVTX
    return 0 if is_sticky or stat.S_ISLNK(found.st_mode) else found.st_mode


def _writable(component: str, who: str) -> Weakness:
    return Weakness(f"{component} is writable by {who}", f"Run `chmod go-w {quote(component)}`.")


def _has_acl(component: str) -> bool:
    """Return whether *component* has an ACL; the group bits then cover all its entries."""
    try:
        return bool(os.getxattr(component, _ACL))
    except OSError:
        return False


def user_name(uid: int) -> str:
    """Return the name of the user *uid*, for a message."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"
