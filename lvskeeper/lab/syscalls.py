"""The system calls for namespaces that Python 3.11 lacks. Each raises ``OSError`` if it fails."""

import ctypes
import os
from typing import Final

CLONE_NEWNS: Final = 0x20000
CLONE_NEWPID: Final = 0x20000000
CLONE_NEWNET: Final = 0x40000000
"""include/uapi/linux/sched.h"""
MS_BIND: Final = 0x1000
MS_REC: Final = 0x4000
MS_SLAVE: Final = 0x80000
"""include/uapi/linux/mount.h"""
MNT_DETACH: Final = 2

_LIBC: Final = ctypes.CDLL(None, use_errno=True)


def setns(descriptor: int) -> None:
    """Move this thread into the namespace *descriptor*."""
    _check("setns", _LIBC.setns(descriptor, 0))


def unshare(flags: int) -> None:
    """Move this thread into new namespaces."""
    _check("unshare", _LIBC.unshare(flags))


def mount(source: str, target: str, kind: str, flags: int = 0, options: str = "") -> None:
    """Mount a file system, or change a mount."""
    names = (source.encode(), target.encode(), kind.encode())
    _check(f"mount {target}", _LIBC.mount(*names, ctypes.c_ulong(flags), options.encode()))


def umount(target: str) -> None:
    """Detach a mount, with all mounts below it."""
    _check(f"umount {target}", _LIBC.umount2(target.encode(), MNT_DETACH))


def _check(call: str, result: int) -> None:
    if result:
        number = ctypes.get_errno()
        raise OSError(number, f"{call}: {os.strerror(number)}")
