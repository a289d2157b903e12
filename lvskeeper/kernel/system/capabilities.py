"""The capabilities of this process (capabilities(7)), and how scripts run without them.

A daemon that runs as its own user has ambient capabilities, so that nft and conntrackd inherit
them. Any other program would inherit them, too. So scripts are started inside
:func:`without_ambient`.
"""

import contextlib
import ctypes
import os
from collections.abc import Collection, Iterator
from functools import cache
from pathlib import Path
from typing import Final

NAMES: Final = (
    "CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID",
    "SETPCAP", "LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_ADMIN", "NET_RAW",
    "IPC_LOCK", "IPC_OWNER", "SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT",
    "SYS_ADMIN", "SYS_BOOT", "SYS_NICE", "SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD",
    "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL", "SETFCAP", "MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG",
    "WAKE_ALARM", "BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF", "CHECKPOINT_RESTORE",
)  # fmt: skip
"""Names by number, as in ``linux/capability.h``."""

_PR_CAP_AMBIENT: Final = 47
_IS_SET: Final = 1
_RAISE: Final = 2
_LOWER: Final = 3
"""``PR_CAP_AMBIENT_*`` of ``linux/prctl.h``."""


def effective(process: int | str = "self") -> frozenset[str]:
    """Return the effective capabilities of *process*, for example ``NET_ADMIN``."""
    status = Path(f"/proc/{process}/status").read_text(encoding="ascii", errors="replace")
    mask = int(status.partition("\nCapEff:")[2].split()[0], 16)
    return frozenset(name for number, name in enumerate(NAMES) if mask >> number & 1)


def inherited() -> frozenset[str]:
    """Return the capabilities that programs inherit from this process, like ``NET_ADMIN``."""
    return frozenset(NAMES[number] for number in _ambient())


@contextlib.contextmanager
def without_ambient(keep: Collection[str] = ()) -> Iterator[None]:
    """Make programs that this thread starts in the block inherit only the capabilities *keep*."""
    numbers = [number for number in _ambient() if NAMES[number] not in keep]
    if not numbers:
        yield
        return
    for number in numbers:
        _prctl(_LOWER, number)
    try:
        yield
    finally:
        for number in numbers:
            _prctl(_RAISE, number)


@cache
def _ambient() -> tuple[int, ...]:
    """Return the numbers of the ambient capabilities that this process was started with."""
    return tuple(number for number in range(len(NAMES)) if _prctl(_IS_SET, number) == 1)


def _prctl(operation: int, number: int = 0) -> int:
    library = _library()
    arguments = map(ctypes.c_ulong, (operation, number, 0, 0))
    answer: int = library.prctl(_PR_CAP_AMBIENT, *arguments)
    if answer < 0 and operation != _IS_SET:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return answer


@cache
def _library() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)
