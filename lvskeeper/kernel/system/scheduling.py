"""How the kernel schedules this process: class, nice value, CPUs, locked memory."""

import contextlib
import ctypes
import errno
import os
import resource
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.kernel.system.container import is_unprivileged

_INHERITED_CPUS: Final = os.sched_getaffinity(0)
"""The CPUs that the parent process chose; used if the configuration names none."""
_MCL_CURRENT: Final = 1
_MCL_FUTURE: Final = 2
"""``MCL_*`` of ``sys/mman.h``."""
_LIBRARY: Final = ctypes.CDLL(None, use_errno=True)
"""Opened once: each handle is a reference cycle, which a reload's ``gc.freeze`` would leak."""


@final
class Refused(Struct, frozen=True):
    """A setting that the kernel refused, and why."""

    what: str
    reason: str


def set_scheduling(
    *,
    rr_priority: int = 0,
    nice: int = 0,
    lock_memory: bool = False,
    cpus: Sequence[int] = (),
    rttime: int = 0,
) -> tuple[Refused, ...]:
    """Apply the settings to this process; return the refused ones.

    *rr_priority* is the priority in SCHED_RR, 0 for the normal class. *rttime* is RLIMIT_RTTIME in
    microseconds, 0 for none. Child processes start in the normal class, without locked memory.
    """
    works: list[tuple[str, Callable[[], object]]] = [
        (f"nice {nice}", lambda: os.setpriority(os.PRIO_PROCESS, 0, nice)),
        (
            f"CPUs {' '.join(map(str, cpus))}".rstrip(),
            lambda: os.sched_setaffinity(0, cpus or _INHERITED_CPUS),
        ),
        (f"RLIMIT_RTTIME {rttime}", lambda: _limit(rttime)),
        (f"SCHED_RR {rr_priority}", lambda: _set_class(rr_priority)),
        ("locked memory", lambda: _lock(lock=lock_memory)),
    ]
    refused = []
    for what, work in works:
        try:
            work()
        except (OSError, ValueError) as error:
            refused.append(Refused(what, _reason(error)))
    return tuple(refused)


def _reason(error: OSError | ValueError) -> str:
    # mlockall reports its limit as a lack of memory.
    if (
        getattr(error, "errno", 0) in {errno.EPERM, errno.EACCES, errno.ENOMEM}
        and is_unprivileged()
    ):
        return "not permitted in this unprivileged container"
    return getattr(error, "strerror", None) or str(error)


@contextlib.contextmanager
def ahead_of_children() -> Iterator[int]:
    """Start children of this block in the real-time class, if this thread is in it.

    Starting a child blocks until it runs its program. In the normal class the child would wait for
    CPU time on a busy machine: 1 ms becomes 20 to 600. Yields the real-time priority for the child,
    0 for none. That priority is lower than this thread's, so that this thread continues as soon as
    it can. Call :func:`leave_real_time` right after starting the child.
    """
    kind = os.sched_getscheduler(0)
    if kind & ~os.SCHED_RESET_ON_FORK != os.SCHED_RR:
        yield 0
        return
    own = os.sched_getparam(0)
    try:
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(max(own.sched_priority, 2)))
        yield 1
    finally:
        os.sched_setscheduler(0, kind, own)


def leave_real_time(process: int) -> None:
    """Move *process* from a real-time class to the normal one; it may have ended."""
    with contextlib.suppress(ProcessLookupError):
        if os.sched_getscheduler(process) & ~os.SCHED_RESET_ON_FORK != os.SCHED_OTHER:
            os.sched_setscheduler(process, os.SCHED_OTHER, os.sched_param(0))


def drop_oom_protection() -> None:
    """Let the kernel kill this process and its children like any other when memory runs out.

    The daemon may be protected from that (``OOMScoreAdjust=``), but a script that uses up the
    memory must not be. Removing the protection needs no privilege.
    """
    own = Path("/proc/self/oom_score_adj")
    with contextlib.suppress(OSError, ValueError):
        if int(own.read_text(encoding="ascii")) < 0:
            own.write_text("0", encoding="ascii")


def _limit(rttime: int) -> None:
    # Change only the soft limit: raising the hard limit again would need a privilege.
    soft, hard = resource.getrlimit(resource.RLIMIT_RTTIME)
    wanted = rttime or hard
    if soft != wanted:
        resource.setrlimit(resource.RLIMIT_RTTIME, (wanted, hard))


def _set_class(priority: int) -> None:
    # Children such as scripts must not inherit the class and run before everything else.
    kind = os.SCHED_RR | os.SCHED_RESET_ON_FORK if priority else os.SCHED_OTHER
    if priority or os.sched_getscheduler(0) & ~os.SCHED_RESET_ON_FORK != os.SCHED_OTHER:
        os.sched_setscheduler(0, kind, os.sched_param(priority))


def _lock(*, lock: bool) -> None:
    failed = _LIBRARY.mlockall(_MCL_CURRENT | _MCL_FUTURE) if lock else _LIBRARY.munlockall()
    if failed:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
