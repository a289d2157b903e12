"""Features of Linux that the daemon needs, with alternatives for kernels that lack them.

Each function tries the newer way first.
"""

import contextlib
import errno
import os
import threading
import time
from pathlib import Path
from typing import Final
lazy import ctypes
lazy import tempfile

PROC: Final = Path("/proc")

_UNKNOWN: Final = frozenset({errno.ENOSYS, errno.EPERM})
"""Errors of a missing system call: ENOSYS from older kernels, EPERM from the system call filters of
older container runtimes.
"""

_PIDFD_OPEN: Final = 434
"""include/uapi/asm-generic/unistd.h; x86-64 and 32-bit ARM have the same number."""


def pidfd_open(pid: int) -> int:
    """Return a descriptor that is readable once the process *pid* has ended. Raises ``OSError``.

    A Python that was built for older kernels, as that of conda-forge, lacks this system call even
    where the kernel has it.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    descriptor: int = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return descriptor


def open_exit_descriptor(pid: int) -> int:
    """Return a descriptor that is readable once the child *pid* has ended; the caller closes it.

    Before Linux 5.3 a thread waits for the child. Raises ``OSError``.
    """
    try:
        return pidfd_open(pid)
    except OSError as error:
        if error.errno not in _UNKNOWN:
            raise
    reader, writer = os.pipe2(os.O_CLOEXEC)
    try:
        threading.Thread(target=_report_exit, args=(pid, writer), daemon=True).start()
    except RuntimeError as error:  # no room for a thread
        os.close(reader)
        os.close(writer)
        raise OSError(errno.EAGAIN, str(error)) from error
    return reader


def _report_exit(pid: int, writer: int) -> None:
    with contextlib.suppress(ChildProcessError):  # another caller has reaped it
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    # Closing the pipe is not enough: a child that was forked meanwhile may hold it open, too.
    with contextlib.suppress(OSError):  # the caller has closed its end
        os.write(writer, b"\0")
    os.close(writer)


def open_memory_file(name: str) -> int:
    """Return a descriptor of an empty file without a path; the caller closes it.

    Before Linux 3.17 it is a deleted temporary file. Raises ``OSError``.
    """
    try:
        return os.memfd_create(name)
    except AttributeError:  # Python was built for an older kernel
        pass
    except OSError as error:
        if error.errno not in _UNKNOWN:
            raise
    with tempfile.TemporaryFile() as file:
        # As with a memory file, a script of another user can then open it as /dev/stdin.
        os.fchmod(file.fileno(), 0o666)
        return os.dup(file.fileno())


def time_since_boot() -> float:
    """Return the seconds since the boot, including suspended time.

    Before Linux 2.6.39 the resolution is 0.01 s.
    """
    try:
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    except OSError:
        return float((PROC / "uptime").read_text(encoding="ascii").split()[0])


def network_namespace(process: Path = PROC / "self") -> int:
    """Return the number of the network namespace of *process*, a folder or thread in ``/proc``.

    Before Linux 3.0 it is 0 for all. Raises ``OSError`` if the process is gone or hidden.
    """
    try:
        return (process / "ns/net").stat().st_ino
    except FileNotFoundError:
        if (process / "ns").exists() or not process.exists():
            raise
        return 0
