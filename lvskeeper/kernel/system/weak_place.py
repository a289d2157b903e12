"""Finds out whether users other than root can change the file at a path."""

import os
import pwd
import stat
from collections import deque
from pathlib import PurePosixPath
from typing import Final

MAX_LINKS: Final = 40
"""Most symbolic links on the way to a file, as in the kernel."""
_ACL: Final = "system.posix_acl_access"


def weak_place(path: str, *, trusted: int = 0) -> str:
    """Return the first place on the way to *path* that users other than root may change, and why.

    Returns an empty string if there is none. The user *trusted* counts as root. Each directory and
    symbolic link and the file itself must belong to root, and only root may write to it. As in
    keepalived, a sticky directory may be writable, because other users can neither rename nor
    remove root's files in it. Raises ``OSError`` and ``ValueError``.
    """
    links = 0
    here = "/"
    if why := _weakness(here, os.lstat(here), trusted):
        return why
    left = deque(PurePosixPath(path).parts[1:])
    while left:
        part = left.popleft()
        if part == "..":
            here = os.path.dirname(here)  # noqa: PTH120 - "here" holds no links
            continue
        component = os.path.join(here, part)  # noqa: PTH118 - as above
        found = os.lstat(component)
        if why := _weakness(component, found, trusted):
            return why
        if not stat.S_ISLNK(found.st_mode):
            here = component
            continue
        links += 1
        if links > MAX_LINKS:
            return f"{path}: too many symbolic links"
        target = PurePosixPath(os.readlink(component))  # noqa: PTH115 - a path is a text here
        parts = target.parts
        if target.is_absolute():
            here, parts = "/", parts[1:]
        left.extendleft(reversed(parts))
    return ""


def _weakness(component: str, found: os.stat_result, trusted: int) -> str:
    if found.st_uid not in {0, trusted}:
        return f"{component} belongs to {user_name(found.st_uid)}"
    if stat.S_ISLNK(found.st_mode):
        return ""  # its mode means nothing
    if stat.S_ISDIR(found.st_mode) and found.st_mode & stat.S_ISVTX:
        return ""
    if found.st_mode & stat.S_IWOTH:
        return f"{component} is writable by everybody"
    if found.st_mode & stat.S_IWGRP and (found.st_gid != 0 or _has_acl(component)):
        return f"{component} is writable by a group"
    return ""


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
