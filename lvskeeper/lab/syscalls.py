"""The system calls for mounts, which Python lacks. Each raises ``OSError`` if it fails."""

import ctypes
import os
from typing import Final

MS_BIND: Final = 0x1000
MS_REC: Final = 0x4000
MS_SLAVE: Final = 0x80000
"""include/uapi/linux/mount.h"""
MNT_DETACH: Final = 2

_LIBC: Final = ctypes.CDLL(None, use_errno=True)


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
