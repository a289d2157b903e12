"""The script host: the process that runs the scripts of a role, so that the role never forks.

Even vfork blocks the parent until the child runs its program. The child of a role with SCHED_RR has
normal priority, so on a busy machine the role would wait for it. Looking up users and files may
block, too. So the role sends a packet, and this process, which has normal priority, does the rest.

The host ends when the role closes the socket, and ends its scripts. Only scripts that report a
transition go on, because no other process would report it again.
"""

import asyncio
import contextlib
import errno
import os
import signal
import socket
import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence
from types import FrameType
from typing import Final, assert_never, final

import msgspec

from lvskeeper.daemon.ipc.packets import PacketSocket
from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.daemon.scripts.child import (
    KILL_DELAY,
    OPEN_FILES,
    OURSELVES,
    ChildProcess,
    Identity,
    Output,
    account_of,
    environment,
    explain,
    first_of,
    identity,
    locate,
    standard_input,
    start_child,
)
from lvskeeper.daemon.scripts.security import refusal, weak_command
from lvskeeper.keepalived_rules import KeepalivedRules
from lvskeeper.kernel.system.capabilities import inherited
from lvskeeper.kernel.system.scheduling import drop_oom_protection
lazy from lvskeeper.daemon.scripts.startable import file_problem

ACCOUNT_CACHE_TIMEOUT: Final = 60.0
"""Seconds until a user and group are looked up again."""
LOOKUP_TIMEOUT: Final = 5.0
"""Seconds to wait for a lookup. It must be less than the time after which the role gives up this
process and with it all other scripts."""
REPEATED_LOOKUP_TIMEOUT: Final = 0.2
"""Seconds to wait for a lookup with a cached answer, because a script's time limit may be short."""
NICE: Final = -10
"""Nice value of this process, so that scripts start in time on a busy machine."""
EXAMINING: Final = frozenset({"KILL", "NET_RAW"})
"""Capabilities that ``killall -0`` needs for processes of other users, and ``ping`` if ICMP sockets
are not open to all users. Only commands that root alone can change get them."""
STOP_KILL_DELAY: Final = 0.5
"""Seconds from SIGTERM to SIGKILL for scripts that still run when the role ends."""


@final
class Input(msgspec.Struct, frozen=True, tag=True):
    """Role to host: a part of the standard input of a run that follows."""

    id: int
    text: str


@final
class RunOptions(msgspec.Struct, frozen=True):
    """The rights and the lifetime of a program."""

    secure: bool = False
    """Refuse to run it with root's rights if another user could change it."""
    stays: float = 0.0
    """Seconds that it may continue if the role dies."""
    alone: bool = False
    """It must never run twice: end it with the host in any case, and end the rest of its process
    group when it ends."""
    trusted: bool = False
    """Give it the capabilities of the role: it is a program of the system, not a script."""
    examines: bool = False
    """It checks whether something works, and gets the capabilities for that."""
    detached: bool = False
    """It is never killed, and may outlive the host. To end it, only the program gets SIGTERM."""


PLAIN: Final = RunOptions()


@final
class Run(msgspec.Struct, frozen=True, tag=True):
    """Role to host: start a program. *id* identifies this run."""

    id: int
    argv: tuple[str, ...]
    user: str
    group: str
    facts: dict[str, str] = msgspec.field(default_factory=dict)
    """Environment variables for it."""
    options: RunOptions = PLAIN
    rules: KeepalivedRules | None = None
    open_files: int = OPEN_FILES
    """Its soft limit of open files."""


@final
class Signal(msgspec.Struct, frozen=True, tag=True):
    """Role to host: send a signal to a run's process group."""

    id: int
    number: int


@final
class Abandon(msgspec.Struct, frozen=True, tag=True):
    """Role to host: end a run. The role does not wait for its result."""

    id: int


@final
class Ready(msgspec.Struct, frozen=True, tag=True):
    """Host to role: the host is ready and starts programs at once."""


@final
class Started(msgspec.Struct, frozen=True, tag=True):
    """Host to role: a run has started."""

    id: int
    pid: int


@final
class Unstarted(msgspec.Struct, frozen=True, tag=True):
    """Host to role: a run could not be started."""

    id: int
    reason: str


@final
class Ended(msgspec.Struct, frozen=True, tag=True):
    """Host to role: a run has ended; *code* is the exit status, or the negative signal number."""

    id: int
    code: int
    seconds: float
    output: str


type _Name = tuple[str, str, bool]
"""A user, a group, and whether the user's other groups count too."""
type ToHost = Input | Run | Signal | Abandon
type ToRole = Ready | Started | Unstarted | Ended


@final
class _Host:
    def __init__(self, end: socket.socket) -> None:
        self._loop: Final = asyncio.get_running_loop()
        self._packets: Final = PacketSocket(self._loop, end, self._on_packet, self._on_end)
        self._decoder: Final[msgspec.json.Decoder[ToHost]] = msgspec.json.Decoder(ToHost)
        self._encoder: Final = msgspec.json.Encoder()
        self._runs: Final[dict[int, asyncio.Task[None]]] = {}
        self._children: Final[dict[int, ChildProcess]] = {}
        self._inputs: Final[defaultdict[int, list[str]]] = defaultdict(list)
        self._known: Final[dict[_Name, tuple[float, Identity]]] = {}
        self._lookups: Final[dict[_Name, asyncio.Task[Identity]]] = {}
        """Lookups in progress, by user and group."""
        self._staying: Final[dict[int, float]] = {}
        """Runs that may continue after the role has ended, and for how many seconds."""
        self._detached: Final[set[int]] = set()
        self._role_gone: Final = asyncio.Event()

    async def serve(self) -> None:
        """Work until the role is gone, then end the remaining programs."""
        self._send(Ready())
        await self._role_gone.wait()
        for what in (signal.SIGTERM, signal.SIGKILL):
            ending = self._runs.keys() - self._staying.keys() - self._detached
            for number in ending & self._children.keys():
                self._signal(number, what)
            if what is signal.SIGTERM:
                await self._wait(ending, STOP_KILL_DELAY)
        await self._wait(self._staying.keys(), max(self._staying.values(), default=0.0))
        for number in [*self._children]:
            self._signal(number, signal.SIGKILL)
        runs = list(self._runs.values())
        for run in runs:
            run.cancel()
        await asyncio.gather(*runs, return_exceptions=True)

    async def _wait(self, numbers: Iterable[int], limit: float) -> None:
        runs = [self._runs[number] for number in numbers]
        if runs:
            await asyncio.wait(runs, timeout=limit)

    def _on_end(self) -> None:
        self._role_gone.set()

    def _on_packet(self, packet: bytes) -> None:
        message = self._decoder.decode(packet)
        match message:
            case Input():
                self._inputs[message.id].append(message.text)
            case Run():
                run = self._loop.create_task(self._run(message))
                self._runs[message.id] = run
                run.add_done_callback(lambda _: self._runs.pop(message.id, None))
            case Signal():
                self._signal(message.id, message.number)
            case Abandon():
                self._signal(message.id, signal.SIGTERM)
                self._loop.call_later(KILL_DELAY, self._signal, message.id, signal.SIGKILL)
            case _:
                assert_never(message)

    def _signal(self, number: int, what: int) -> None:
        child = self._children.get(number)
        if number in self._detached:
            if child and what == signal.SIGTERM and not child.ended.done():
                os.kill(child.pid, what)
        elif child:
            child.signal_for_rest = child.signal_for_rest or signal.SIGKILL
            child.signal(what)
        elif task := self._runs.get(number):
            task.cancel()  # the run is still waiting for the lookup of its user

    async def _run(self, run: Run) -> None:
        start = self._loop.time()
        text = "".join(self._inputs.pop(run.id, ()))
        argv = run.argv
        try:
            all_groups = run.rules is None or run.rules.supplementary_groups
            who = await self._identity((run.user, run.group, all_groups))
            variables = environment(run.facts, locale=run.rules is None)
            if run.rules is not None:
                argv = (locate(argv[0], run.rules, variables["PATH"]) or argv[0], *argv[1:])
            rights = await self._rights(argv, run.options, who)
            with Output() as output, standard_input(text) as source:
                child = start_child(
                    argv,
                    variables,
                    who=who,
                    source=source,
                    output=output.write_end,
                    rights=rights,
                    tied=run.options.alone,
                    rules=run.rules,
                    open_files=run.open_files,
                )
                if run.options.alone:
                    # keepalived's readers may start work that ignores SIGTERM, to survive a reload.
                    child.signal_for_rest = signal.SIGKILL if run.rules is None else signal.SIGTERM
                self._children[run.id] = child
                if run.options.stays:
                    self._staying[run.id] = run.options.stays
                if run.options.detached:
                    self._detached.add(run.id)
                self._send(Started(run.id, child.pid))
                output.listen()
                code = await asyncio.shield(child.ended)
                written = output.finish()
        except (OSError, ValueError, LookupError) as error:
            self._send(Unstarted(run.id, _why_unstarted(error, argv[0])))
        except asyncio.CancelledError:
            self._send(Unstarted(run.id, "the lookup of its user and group timed out"))
        else:
            self._send(Ended(run.id, code, self._loop.time() - start, written))
        finally:
            self._children.pop(run.id, None)
            self._staying.pop(run.id, None)
            self._detached.discard(run.id)

    async def _rights(
        self, argv: Sequence[str], options: RunOptions, who: Identity
    ) -> frozenset[str]:
        """Return the capabilities that the program of *argv* inherits from this process.

        Raises ``ValueError`` if it must not run.
        """
        # In threads, because the file system may hang
        if options.secure or account_of(who).user == 0:
            await asyncio.to_thread(_require_safe, argv[0], who, secure=options.secure)
        if options.trusted:
            return inherited()
        rights = inherited() & EXAMINING
        if not (options.examines and rights and who == OURSELVES):
            return frozenset()
        weak = await asyncio.to_thread(weak_command, argv)
        return frozenset() if weak else rights

    async def _identity(self, name: _Name) -> Identity:
        """Return the IDs of *name*; raise ``LookupError``, also if that takes too long.

        If a directory service does not answer, use its last answer, if there is one.
        """
        user, group, all_groups = name
        if not user and not group:
            return identity(user, group, all_groups=all_groups)
        known = self._known.get(name)
        if known is not None and self._loop.time() <= known[0]:
            return known[1]
        if (lookup := self._lookups.get(name)) is None:
            lookup = self._lookups[name] = self._loop.create_task(self._resolve_account(name))
            # Read the exception, so that asyncio does not log it if no run waits for it any more.
            lookup.add_done_callback(lambda task: task.cancelled() or task.exception())
        await first_of(lookup, limit=REPEATED_LOOKUP_TIMEOUT if known else LOOKUP_TIMEOUT)
        if lookup.done():
            return lookup.result()
        if known is None:
            raise LookupError("the lookup of its user and group timed out")
        self._known[name] = self._loop.time() + ACCOUNT_CACHE_TIMEOUT, known[1]
        return known[1]

    async def _resolve_account(self, name: _Name) -> Identity:
        """Look up *name* in a thread, because the lookup may hang; never twice at the same time."""
        try:
            found = await asyncio.to_thread(identity, *name[:2], all_groups=name[2])
        finally:
            del self._lookups[name]
        self._known[name] = self._loop.time() + ACCOUNT_CACHE_TIMEOUT, found
        return found

    def _send(self, message: ToRole) -> None:
        self._packets.send(self._encoder.encode(message))


def _require_safe(program: str, who: Identity, *, secure: bool) -> None:
    """Raise ``ValueError`` with the cause and the fix if *who* must not run *program*."""
    path, is_root = locate(program, None, ""), os.geteuid() == 0
    if path and (problem := refusal(path, account_of(who), secure=secure, daemon_is_root=is_root)):
        raise ValueError(f"{problem.reason}. {problem.hint.removesuffix('.')}")


def _why_unstarted(error: OSError | ValueError | LookupError, program: str) -> str:
    """Return the reason for *error*; the kernel may call a file missing although it exists."""
    if isinstance(error, OSError) and error.errno in {errno.ENOENT, errno.ENOEXEC}:
        path = locate(program, None, "")
        problem = path and file_problem(path, "", lambda *_: True, lambda name: name)
        if problem and not problem.missing:
            return problem.reason
    return explain(error)


def _use_normal_scheduling() -> None:
    """Use normal scheduling with a higher priority. Scripts inherit neither."""
    with contextlib.suppress(OSError):
        kind = os.SCHED_OTHER | os.SCHED_RESET_ON_FORK
        os.sched_setscheduler(0, kind, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    drop_oom_protection()


def _ignore_signal(_number: int, _frame: FrameType | None) -> None:
    """Ignore the signal: this process ends with the role. Scripts would inherit SIG_IGN."""


def main() -> None:
    """Serve the socket whose descriptor is the only argument."""
    _use_normal_scheduling()
    allow_open_files()
    ignored = {
        number for number in signal.valid_signals() if signal.getsignal(number) == signal.SIG_IGN
    }
    for number in {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, *ignored}:
        signal.signal(number, _ignore_signal)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    end = socket.socket(fileno=int(sys.argv[1]))
    end.setblocking(False)
    # Scripts must not inherit it, because the role would not notice the end of the host.
    end.set_inheritable(False)

    async def serve() -> None:
        await _Host(end).serve()

    asyncio.new_event_loop().run_until_complete(serve())
    os._exit(0)  # do not wait for a thread that waits for a directory service
