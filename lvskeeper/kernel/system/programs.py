"""Starts system programs such as nft, without a fork and without blocking the event loop.

Python's own functions hold the GIL until the new process runs its program. On a busy machine that
takes tens of milliseconds and blocks the event loop, whichever thread calls them. Here the C
library starts the program with the GIL released.
"""

import asyncio
import contextlib
import ctypes
import os
import signal
import sys
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Final
lazy import shutil

from lvskeeper.kernel.system.older_kernels import open_exit_descriptor, open_memory_file

KILL_TIMEOUT: Final = 1.0
"""Seconds. Time that a killed program gets to end."""

SEARCH_PATH: Final = "/usr/local/sbin:/usr/sbin:/sbin"
"""The administrator's folders, which PATH may lack."""

RECENT_CHILDREN: Final[deque[int]] = deque(maxlen=32)
"""The process ids of the last programs that were started, also of those that have ended."""

_SET_DEFAULT_SIGNALS: Final = 0x04
_SET_PRIORITY: Final = 0x10
_SET_SESSION: Final = 0x80
"""``POSIX_SPAWN_SETSIGDEF``, ``SETSCHEDPARAM`` and ``SETSID`` of ``spawn.h``."""
_IGNORED: Final = (signal.SIGPIPE, signal.SIGXFSZ)
"""Signals that Python ignores; without a reset the program would ignore them, too."""
_ROOM: Final = 1024
"""Bytes. Buffer size for the C library's opaque structures, the largest of which has 336."""


def find_program(name: str) -> str | None:
    """Return the path of the program *name* in PATH or :data:`SEARCH_PATH`, if it is there."""
    return shutil.which(name, path=f"{os.environ.get('PATH', '')}:{SEARCH_PATH}")


def start_program(
    argv: Sequence[str],
    environment: Mapping[str, str],
    files: Sequence[int],
    *,
    session: bool = False,
    priority: int = 0,
) -> int:
    """Start the program at the path ``argv[0]``; return its process id, which the caller reaps.

    *files* become its descriptors 0, 1, 2 and so on. With *session* it gets its own session. With
    *priority* it gets this priority in the real-time class that it inherits. Only the calling
    thread blocks until the program runs. Raises ``OSError``.
    """
    sys.audit("os.posix_spawn", argv[0], argv, environment)  # as Python's own function does
    library = _library()
    actions, attributes, signals = (ctypes.create_string_buffer(_ROOM) for _ in range(3))
    library.posix_spawn_file_actions_init(actions)
    library.posix_spawnattr_init(attributes)
    try:
        for number, descriptor in enumerate(files):
            library.posix_spawn_file_actions_adddup2(actions, descriptor, number)
        library.sigemptyset(signals)
        for ignored in _IGNORED:
            library.sigaddset(signals, ignored)
        library.posix_spawnattr_setsigdefault(attributes, signals)
        flags = _SET_DEFAULT_SIGNALS | (_SET_SESSION if session else 0)
        if priority:
            flags |= _SET_PRIORITY
            library.posix_spawnattr_setschedparam(attributes, ctypes.byref(ctypes.c_int(priority)))
        library.posix_spawnattr_setflags(attributes, ctypes.c_short(flags))
        process = ctypes.c_int()
        failed = library.posix_spawn(
            ctypes.byref(process),
            os.fsencode(argv[0]),
            actions,
            attributes,
            _strings(argv),
            _strings(f"{name}={value}" for name, value in environment.items()),
        )
    finally:
        library.posix_spawnattr_destroy(attributes)
        library.posix_spawn_file_actions_destroy(actions)
    if failed:
        raise OSError(failed, os.strerror(failed), argv[0])
    RECENT_CHILDREN.append(process.value)
    return process.value


async def run_program(
    argv: Sequence[str], environment: Mapping[str, str], data: bytes, time_limit: float
) -> tuple[int, bytes, bytes]:
    """Run a program with *data* as its standard input; return its status, output and errors.

    The status is negative if a signal ended it. A program that takes longer than *time_limit*
    seconds is killed, also if the call is cancelled. Raises ``TimeoutError`` and ``OSError``.
    """
    with _memory_files(data) as files:
        # A new thread, because the loop's threads may be in another network namespace.
        thread = ThreadPoolExecutor(1)
        starting = asyncio.get_running_loop().run_in_executor(
            thread, start_program, argv, environment, files
        )
        thread.shutdown(wait=False)
        try:
            async with asyncio.timeout(time_limit):
                await _exit_of(await asyncio.shield(starting))
        finally:
            await asyncio.wait({starting})
            status = await _reap(starting.result()) if starting.exception() is None else 0
        return status, _content(files[1]), _content(files[2])


async def _reap(process: int) -> int:
    """Kill *process* unless it has ended; return its status."""
    os.kill(process, signal.SIGKILL)  # the pid stays valid until it is reaped
    # A process that is stuck in the kernel does not end even then.
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(KILL_TIMEOUT):
            await _exit_of(process)
    _, status = os.waitpid(process, os.WNOHANG)  # noqa: ASYNC222 - it does not block
    return os.waitstatus_to_exitcode(status)


async def _exit_of(process: int) -> None:
    """Wait until the child *process* has ended, without reaping it."""
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()
    descriptor = open_exit_descriptor(process)
    loop.add_reader(descriptor, ended.set)
    try:
        await ended.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)


@contextlib.contextmanager
def _memory_files(data: bytes) -> Iterator[tuple[int, ...]]:
    """Yield three descriptors: one to read *data* from, and two to write to."""
    with contextlib.ExitStack() as stack:
        files = []
        for name in ("input", "output", "errors"):
            files.append(open_memory_file(name))
            stack.callback(os.close, files[-1])
        with os.fdopen(os.dup(files[0]), "wb") as source:
            source.write(data)
        os.lseek(files[0], 0, os.SEEK_SET)
        yield tuple(files)


def _content(descriptor: int) -> bytes:
    with os.fdopen(os.dup(descriptor), "rb") as file:
        file.seek(0)
        return file.read()


def _strings(texts: Iterator[str] | Sequence[str]) -> ctypes.Array[ctypes.c_char_p]:
    encoded = [os.fsencode(text) for text in texts]
    return (ctypes.c_char_p * (len(encoded) + 1))(*encoded, None)


@cache
def _library() -> ctypes.CDLL:
    return ctypes.CDLL(None)
