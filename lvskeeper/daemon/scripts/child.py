"""Starts scripts and reads their output: shared by everything that runs them.

A child has its own session, so that its whole process group can get a signal. It starts without a
shell and, except for *tied* children, without Python code between fork and exec. Its end is read
from a file descriptor: that needs no signal handler, and no thread if the kernel has pidfds.
"""

import asyncio
import contextlib
import ctypes
import errno
import fcntl
import grp
import os
import pwd
import re
import resource
import signal
import subprocess
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, final
lazy import shutil

from msgspec import Struct

from lvskeeper.keepalived_rules import KeepalivedRules
from lvskeeper.kernel.system.accounts import Account
from lvskeeper.kernel.system.capabilities import effective, without_ambient
from lvskeeper.kernel.system.older_kernels import open_exit_descriptor, open_memory_file

MAX_OUTPUT: Final = 4096
"""Bytes of output to keep: the last ones."""
READ_SIZE: Final = 65536
PIPE_READS: Final = 16
"""Reads after a script's end: enough for the largest pipe of an unprivileged process."""
MAX_READS: Final = 64
"""Reads between two pauses. Each turn of the loop has one, so other scripts get theirs too."""
READ_DELAY: Final = 0.01
"""Seconds of such a pause, so that endless output cannot take a whole processor."""
KILL_DELAY: Final = 2.0
"""Seconds between SIGTERM and SIGKILL, as in keepalived."""
STALL_DELAY: Final = 0.1
"""Seconds. If a timeout fires later than this, this process was stalled, and the child gets more
time."""
PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where the program of a script is searched, as by `check`. The script gets more folders."""
OPEN_FILES: Final = 1024
"""Soft limit of open files for scripts. Programs that use select(2) fail with more."""
FACT_PREFIX: Final = "LVSKEEPER_"
_INHERITED: Final = "LVSKEEPER_FOR_SCRIPTS_"

_OF_SYSTEMD: Final = re.compile(
    r"NOTIFY_SOCKET|WATCHDOG_(PID|USEC)|LISTEN_(PID|PIDFDID|FDS|FDNAMES)|FDSTORE|INVOCATION_ID"
    r"|JOURNAL_STREAM|LOG_NAMESPACE|SYSTEMD_EXEC_PID|MAINPID|MANAGERPID|PIDFILE|SERVICE_RESULT"
    r"|EXIT_(CODE|STATUS)|MEMORY_PRESSURE_(WATCH|WRITE)"
    r"|(RUNTIME|STATE|CACHE|LOGS|CONFIGURATION|CREDENTIALS)_DIRECTORY"
)
"""The variables that systemd sets for the service itself, not for scripts (systemd.exec(5))."""


@final
class Identity(Struct, frozen=True):
    """User and groups of a child. ``None``: the same as this process."""

    user: int | None = None
    group: int | None = None
    extra_groups: tuple[int, ...] | None = None


OURSELVES: Final = Identity()


def account_of(who: Identity) -> Account:
    """Return the IDs that a child of this process has with *who*."""
    return Account(
        os.geteuid() if who.user is None else who.user,
        os.getegid() if who.group is None else who.group,
        os.getgroups() if who.extra_groups is None else who.extra_groups,
    )


def identity(user: str, group: str, *, all_groups: bool = True) -> Identity:
    """Return the IDs of *user* and *group*, with *all_groups* also the user's other groups.

    Empty names change nothing. If this process cannot become root, a script for root runs as the
    process's own user. That is enough for most scripts, and the others report a permission error
    themselves. Raises ``LookupError``. It may block while a directory service does not answer.
    """
    if not user and not group:
        drops_groups = not all_groups and {*os.getgroups()} - {os.getegid()} and os.geteuid() == 0
        return Identity(extra_groups=()) if drops_groups else OURSELVES
    if not user:
        return Identity(group=grp.getgrnam(group).gr_gid, extra_groups=())
    entry = pwd.getpwnam(user)
    may_change = os.geteuid() == 0 or "SETUID" in effective()
    if entry.pw_uid == 0 and not may_change:
        return OURSELVES
    gid = grp.getgrnam(group).gr_gid if group else entry.pw_gid
    if (entry.pw_uid, gid) == (os.geteuid(), os.getegid()) and not may_change:
        return OURSELVES
    groups = os.getgrouplist(user, gid) if all_groups else [gid]
    # If nothing changes, vfork is possible, and only vfork is cheap in a big process.
    if (entry.pw_uid, gid) == (os.geteuid(), os.getegid()) and set(groups) == {
        gid,
        *os.getgroups(),
    }:
        return OURSELVES
    return Identity(entry.pw_uid, gid, tuple(groups))


def for_scripts() -> dict[str, str]:
    """Return the daemon's environment under names that do not affect the script host itself."""
    variables = dict(os.environ)
    with contextlib.suppress(OSError):
        # Python sets this variable itself if the locale is C (PEP 538).
        first = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
        if variables.get("LC_CTYPE") == "C.UTF-8":
            del variables["LC_CTYPE"]
            variables.update(
                item.partition("=")[::2] for item in first if item.startswith("LC_CTYPE=")
            )
    names = (name for name in variables if not _OF_SYSTEMD.fullmatch(name))
    return {_INHERITED + name: variables[name] for name in names}


def environment(facts: Mapping[str, str], *, locale: bool = True) -> dict[str, str]:
    """Return the environment of a script: the daemon's, a path, the *facts*, perhaps a *locale*."""
    names = (name for name in os.environ if name.startswith(_INHERITED))
    env = {name.removeprefix(_INHERITED): os.environ[name] for name in names}
    if locale:
        env.setdefault("LANG", "C.UTF-8")
    env["PATH"] = with_system_folders(env.get("PATH", ""))
    env.update({FACT_PREFIX + name.upper(): value for name, value in facts.items()})
    return env


def with_system_folders(path: str) -> str:
    """Return the search path *path* with the folders of :data:`PATH` at its end."""
    return ":".join(dict.fromkeys(filter(None, f"{path}:{PATH}".split(":"))))


def signal_group(group: int, number: int) -> None:
    """Send a signal to a process group; do nothing if it has ended."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, number)


def explain(error: OSError | ValueError | LookupError) -> str:
    """Return the reason why a child could not be started, as text."""
    match error:
        case OSError(strerror=str(text)):
            return text.lower()
        case LookupError(args=(str(text),)):
            return text  # "getpwnam(): name not found: 'x'"
        case _:
            return str(error)


async def first_of[F: asyncio.Future[Any]](*awaited: F, limit: float | None) -> None:
    """Wait until the first of *awaited* is done, *limit* seconds at most.

    If the whole machine was stalled, the awaited work had no time to finish either, so the wait is
    extended once by the lost time.
    """
    first = asyncio.FIRST_COMPLETED
    if limit is None:
        await asyncio.wait(awaited, return_when=first)
        return
    loop = asyncio.get_running_loop()
    due = loop.time() + limit
    done, _ = await asyncio.wait(awaited, timeout=limit, return_when=first)
    late = loop.time() - due
    if not done and late > STALL_DELAY:
        await asyncio.wait(awaited, timeout=min(late, limit), return_when=first)


def _lift(descriptor: int) -> int:
    """Move *descriptor* above :data:`OPEN_FILES` if it is close to that limit.

    While a child starts, that limit applies to this process too, which then needs free descriptors
    below it.
    """
    if descriptor >= OPEN_FILES // 8:
        with contextlib.suppress(OSError):  # the hard limit is no higher
            lifted = fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, OPEN_FILES)
            os.close(descriptor)
            return lifted
    return descriptor


@contextlib.contextmanager
def _file_limit(soft: int) -> Iterator[None]:
    """Let children that start in the block inherit this limit of open files."""
    before, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = soft if hard == resource.RLIM_INFINITY else min(soft, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (before, hard))


@final
class ChildProcess:
    """A started process. Its exit status is always collected, so that no zombie remains."""

    __slots__ = ("_descriptor", "_loop", "_wait", "ended", "pid", "signal_for_rest")

    def __init__(self, pid: int, wait: Callable[[], int]) -> None:
        """Take the child *pid*; *wait* reaps it and returns its exit status or negative signal."""
        self.pid: Final = pid
        self._wait: Final = wait
        self._loop: Final = asyncio.get_running_loop()
        self.ended: Final[asyncio.Future[int]] = self._loop.create_future()
        """The exit status, or the negative number of the signal that ended it."""
        self.signal_for_rest: int | None = None
        """The signal that the rest of its process group gets when it ends."""
        try:
            self._descriptor: Final = _lift(open_exit_descriptor(pid))
        except OSError:
            os.kill(pid, signal.SIGKILL)
            wait()
            raise
        self._loop.add_reader(self._descriptor, self._on_end)

    def signal(self, number: int) -> None:
        """Send a signal to its process group; do nothing if it has ended."""
        if not self.ended.done():
            signal_group(self.pid, number)

    def _on_end(self) -> None:
        if self.signal_for_rest:
            # Signal the group before reaping the child, while no other process can reuse its ID.
            signal_group(self.pid, self.signal_for_rest)
        self._loop.remove_reader(self._descriptor)
        os.close(self._descriptor)
        code = self._wait()
        if not self.ended.done():
            self.ended.set_result(code)


_prctl: Final = ctypes.CDLL(None).prctl
_PR_SET_PDEATHSIG: Final = 1
"""``linux/prctl.h``"""


def _tie() -> None:
    _prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)


def start_child(
    argv: Sequence[str],
    environment: Mapping[str, str],
    *,
    who: Identity = OURSELVES,
    source: int = subprocess.DEVNULL,
    output: int | None = None,
    rights: Collection[str] = (),
    tied: bool = False,
    rules: KeepalivedRules | None = None,
    open_files: int = OPEN_FILES,
) -> ChildProcess:
    """Start *argv* in its own session; raise ``OSError`` or ``ValueError`` if that fails.

    *source* is the descriptor for standard input. *output* is the one for standard output and
    error; without it the child shares this process's. *rights* are the capabilities that the
    program inherits. With *tied* the kernel sends it SIGTERM when this process ends for any reason.
    With *rules* it starts as under keepalived, in the folder of this process.
    """
    # Ignore the script's own PATH: the program must be the one whose owner was checked.
    program = find_script(argv[0])
    if program is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    if rules is not None and not rules.keeps_links:
        program = _without_links(program)
        argv = (program, *argv[1:])
    # This does not wait for the program: Popen returns when it runs or could not be started.
    with without_ambient(keep=rights), _file_limit(open_files):
        process = subprocess.Popen(  # noqa: S603 - no shell
            argv,
            executable=program,
            stdin=source,
            stdout=output,
            stderr=output,
            cwd=None if rules else "/",
            umask=rules.umask if rules else -1,
            env=dict(environment),
            start_new_session=True,
            user=who.user,
            group=who.group,
            extra_groups=who.extra_groups,
            # preexec_fn runs after the change of user, which would clear the parent-death signal.
            # It makes only one call into libc.
            preexec_fn=_tie if tied else None,  # noqa: PLW1509 - see above
        )
    return ChildProcess(process.pid, process.wait)


def _without_links(program: str) -> str:
    """Return the real path of *program*; keep its name if the real folder has an alias of it.

    keepalived does so, because programs such as busybox act according to their name. A third user's
    alias does not count, because that user could redirect it after the check of the program.
    """
    real = Path(os.path.realpath(program))
    named = real.parent / Path(program).name
    with contextlib.suppress(OSError):
        if named.samefile(real) and named.lstat().st_uid in {0, real.stat().st_uid}:
            return str(named)
    return str(real)


@contextlib.contextmanager
def standard_input(text: str) -> Iterator[int]:
    """Yield a descriptor from which a child reads *text* of any length."""
    if not text:
        yield subprocess.DEVNULL
        return
    with os.fdopen(open_memory_file("input"), "w+b") as file:
        file.write(text.encode())
        file.seek(0)
        yield file.fileno()


@final
class Output:
    """A pipe that keeps the last bytes written to it.

    With asyncio's own pipes, the end of a script would only be noticed when its background
    processes have closed the pipe too.
    """

    def __init__(self) -> None:
        read_end, self.write_end = os.pipe2(os.O_CLOEXEC)
        self._read_end: Final = _lift(read_end)
        # Opening /dev/stderr checks this mode, also after a script has changed its user. Only
        # processes that may trace a holder of the pipe have a path to it.
        with contextlib.suppress(OSError):
            os.fchmod(self.write_end, 0o666)
        self._reads = 0
        self._has_writers = False
        os.set_blocking(self._read_end, False)
        self._tail = bytearray()
        self._loop = asyncio.get_running_loop()
        self._pause: asyncio.TimerHandle | None = None

    def __enter__(self) -> Output:
        return self

    def __exit__(self, *_: object) -> None:
        self._unpause()
        self._loop.remove_reader(self._read_end)
        if self._has_writers:
            self._discard_rest()
        os.close(self._read_end)
        if self.write_end >= 0:
            os.close(self.write_end)

    def listen(self) -> None:
        """Close this process's write end, and read what the script writes."""
        os.close(self.write_end)
        self.write_end = -1
        self._has_writers = True
        self._resume()

    def finish(self) -> str:
        """Read what is left in the pipe, and return the kept text."""
        self._unpause()
        # Not until the end of the pipe: a background process may write forever.
        for _ in range(PIPE_READS):
            if not self._read():
                break
        return self._tail.decode(errors="replace").strip()

    def _discard_rest(self) -> None:
        """Start a process that reads the pipe until its last writer has closed it.

        Without a reader, a program that the script has left in the background would die at its next
        output. That program may outlive the daemon, so this process cannot be the reader.
        """
        os.set_blocking(self._read_end, True)
        with contextlib.suppress(OSError):
            start_child(("cat",), {}, source=self._read_end, output=subprocess.DEVNULL)

    def _unpause(self) -> None:
        if self._pause is not None:
            self._pause.cancel()

    def _resume(self) -> None:
        self._loop.add_reader(self._read_end, self._on_readable)

    def _on_readable(self) -> None:
        size = self._read()
        self._reads = (self._reads + 1) % MAX_READS
        if not size or not self._reads:
            self._loop.remove_reader(self._read_end)
        if size and not self._reads:
            self._pause = self._loop.call_later(READ_DELAY, self._resume)

    def _read(self) -> int:
        try:
            data = os.read(self._read_end, READ_SIZE)
        except BlockingIOError:
            return 0
        self._has_writers = bool(data)
        self._tail += data[-MAX_OUTPUT:]
        del self._tail[:-MAX_OUTPUT]
        return len(data)


def find_script(name: str, folders: str = PATH) -> str | None:
    """Return *name* if it is a path, else the program of this name in *folders*."""
    if "/" in name:
        return name
    return shutil.which(name, path=folders)


def locate(name: str, rules: KeepalivedRules | None, daemon_path: str) -> str | None:
    """Return the absolute path of the program *name*; ``None`` if no folder has that name.

    keepalived searches *daemon_path*, the daemon's ``PATH``, and starts from the daemon's folder.
    """
    found = find_script(name, with_system_folders(daemon_path) if rules else PATH)
    if found is None or found.startswith("/"):
        return found
    return f"{str(Path.cwd()).rstrip('/') if rules else ''}/{found}"
