"""Forks the child processes of the supervisor, each with one end of a socket pair."""

import asyncio
import contextlib
import ctypes
import gc
import os
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Final, final

from msgspec import Struct

from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.older_kernels import open_exit_descriptor

_LEFT_TO_PARENT: Final = (signal.SIGINT, signal.SIGHUP, signal.SIGTERM)
"""The supervisor handles these signals and informs its children over their channels."""

PROCESS_PREFIX: Final = "lvs:"
"""How the names of the child processes begin."""

_names: Final[dict[str, str]] = {}
"""The processes that have a name without that prefix."""

_PR_SET_PDEATHSIG: Final = 1
"""``linux/prctl.h``"""

_private: Final[set[socket.socket]] = set()
"""Sockets of the supervisor, such as its ends of all channels: a later child must not keep them
open."""


def keep_private(sock: socket.socket) -> None:
    """Close *sock* in all children that are forked from now on."""
    _private.add(sock)


def share(sock: socket.socket) -> None:
    """Leave *sock* open in children."""
    _private.discard(sock)


@final
class ForkedChild(Struct, frozen=True):
    """A running child process, and the supervisor's end of its channel."""

    name: str
    pid: int
    sock: socket.socket

    def release(self) -> None:
        """Forget the supervisor's end, after its stream has closed it."""
        share(self.sock)


def fork_child(
    name: str, main: Callable[[socket.socket], int], *, die_with_parent: bool = False
) -> ForkedChild:
    """Fork a child that runs *main* with its end of a channel and exits with the returned status.

    The child shares the supervisor's memory pages and imports what else it needs. A role ends when
    its channel closes. Use *die_with_parent* for a child that may hang without reading its channel.
    Raises ``OSError`` if the machine or the control group allows no further process.
    """
    with contextlib.suppress(OSError):
        # Otherwise parent and child would both write the buffered text.
        sys.stdout.flush()
        sys.stderr.flush()
    parent_end, child_end = socket.socketpair()
    keep_private(parent_end)
    gc.collect()  # the freeze would keep garbage for ever
    gc.freeze()
    # Signals stay blocked over the fork: a handler of the parent must not run in the child.
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, _LEFT_TO_PARENT)
    try:
        pid = os.fork()
    except OSError:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        share(parent_end)
        parent_end.close()
        child_end.close()
        raise
    if pid == 0:
        try:
            name_process(name)
            os._exit(_run_child(main, child_end, blocked, die_with_parent=die_with_parent))
        finally:
            os._exit(ExitStatus.INTERNAL)
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    child_end.close()
    return ForkedChild(name, pid, parent_end)


def name_roles(name: str) -> None:
    """Give *name* to the processes of all roles that start later.

    Monitors count the processes named keepalived: a parent, and one for each role.
    """
    _names.update(dict.fromkeys(RoleName, name))


def name_process(name: str) -> None:
    """Set the name that ``ps -o comm`` and ``top`` show; the kernel keeps 15 characters."""
    with contextlib.suppress(OSError):
        shown = _names.get(name, f"{PROCESS_PREFIX}{name}")
        Path("/proc/self/comm").write_text(shown, encoding="ascii")


def _run_child(
    main: Callable[[socket.socket], int],
    sock: socket.socket,
    mask: set[int | signal.Signals],
    *,
    die_with_parent: bool,
) -> int:
    status: int = ExitStatus.INTERNAL
    try:
        if die_with_parent:
            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        signal.set_wakeup_fd(-1)
        for number in _LEFT_TO_PARENT:
            # Not SIG_IGN: programs that the child starts would inherit that.
            signal.signal(number, _leave_to_parent)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        for end in _private:
            with contextlib.suppress(OSError):
                os.close(end.detach())
        status = main(sock)
    except BaseException:  # noqa: BLE001 - the last frame of this process
        traceback.print_exc()
    with contextlib.suppress(OSError, ValueError):
        sys.stdout.flush()
        sys.stderr.flush()
    return status


def _leave_to_parent(_number: int, _frame: FrameType | None) -> None:
    """Ignore the signal: the supervisor gets it too, and sends its children a message."""


async def wait_for_exit(pid: int) -> int:
    """Wait until the child *pid* has ended, and return its ``waitpid`` status.

    No thread is used if the kernel has pidfds, because the supervisor forks, and a fork copies only
    the thread that calls it.
    """
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()
    descriptor = open_exit_descriptor(pid)
    try:
        loop.add_reader(descriptor, ended.set)
        await ended.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
    return os.waitpid(pid, 0)[1]  # noqa: ASYNC222 - it has ended


async def end_child(child: ForkedChild, time_limit: float) -> int:
    """Wait until *child* exits, kill it after *time_limit* seconds, and return its status.

    The caller has closed its channel, which makes it exit.
    """
    waiting = asyncio.ensure_future(wait_for_exit(child.pid))
    await asyncio.wait({waiting}, timeout=time_limit)
    if not waiting.done():
        os.kill(child.pid, signal.SIGKILL)
    return await waiting


def describe_status(status: int) -> str:
    """Return how a process ended, from its ``waitpid`` status."""
    code = os.waitstatus_to_exitcode(status)
    if code < 0:
        return f"killed by {signal.Signals(-code).name}"
    return f"exit status {code}"


def abort_on_unhandled_error(loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
    """Log *context* and end the process: the exception handler for a role's event loop.

    Otherwise the daemon would look healthy after a callback has failed, although a part of it no
    longer works. The supervisor starts a new role, which adopts the kernel's state.
    """
    loop.default_exception_handler(context)
    sys.stderr.flush()
    os._exit(ExitStatus.INTERNAL)
