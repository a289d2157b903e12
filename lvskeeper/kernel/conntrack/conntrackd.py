"""Controls a conntrackd on this machine: its process, and requests to its control socket.

A request is one ``int`` in host byte order. The reply is text up to the end of the stream. The
numbers are from conntrack-tools 1.4.7 (``conntrackd.h``).
"""

import asyncio
import contextlib
import os
import socket
from pathlib import Path
from struct import Struct, pack
from typing import Final, final

from lvskeeper.core.sync.transfer.conntrackd import (
    PROTOCOLS,
    Figures,
    Request,
    parse_figures,
    takes_path,
)
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.programs import find_program, start_program
from lvskeeper.kernel.system.safe_paths import open_file

PROGRAM: Final = "conntrackd"
WRAPPER: Final = "setpriv"
"""From util-linux; makes the kernel end a program with its parent, then runs that program."""
ANSWER_TIMEOUT: Final = 5.0
"""Seconds. Time limit of a reply."""
WALK_TIMEOUT: Final = 10.0
"""Seconds. Time limit of a request that walks a whole table first.

Registering a million entries as own takes almost as long, and a stop of the IPVS process has to
wait for it.
"""
ANSWER_LIMIT: Final = 1 << 20
TIMEOUTS: Final = Path("/proc/sys/net/netfilter")
RENEWED: Final = ("nf_conntrack_udp_timeout_stream", "nf_conntrack_tcp_timeout_established")
"""The timeouts of established flows, which every packet renews."""

_CREDENTIALS: Final = Struct("=iII")


_WALKS: Final = frozenset({Request.SEND_BULK, Request.FLUSH_OWN, Request.RESYNC})


@final
class Conntrackd:
    """A client for the control socket *path* of a conntrackd, which may not be running."""

    def __init__(self, path: Path) -> None:
        self.path: Final = path

    async def query(self, request: Request) -> str:
        """Send *request* and return the reply. Raises :class:`OperatorError`."""
        loop = asyncio.get_running_loop()
        stream = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        answer = b""
        try:
            # Not an asyncio stream: if it is cancelled while it connects, it stays open.
            async with asyncio.timeout(WALK_TIMEOUT if request in _WALKS else ANSWER_TIMEOUT):
                await loop.sock_connect(stream, str(self.path))
                await loop.sock_sendall(stream, pack("=i", request))
                while len(answer) < ANSWER_LIMIT:
                    data = await loop.sock_recv(stream, 1 << 16)
                    if not data:
                        break
                    answer += data
        except (OSError, TimeoutError) as error:
            reason = getattr(error, "strerror", None) or "it does not answer"
            raise OperatorError(
                f"conntrackd at {self.path}: {reason}", status=ExitStatus.KERNEL
            ) from error
        finally:
            stream.close()
        return answer.decode(errors="replace")

    async def figures(self) -> Figures:
        """Return conntrackd's counters. Raises :class:`OperatorError`."""
        wanted = (Request.STATS, Request.STATS_QUEUE, Request.STATS_RUNTIME)
        return parse_figures("\n".join([await self.query(request) for request in wanted]))

    def process(self) -> int:
        """Return the pid of the process that listens, 0 if there is none; does not block."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
            try:
                probe.connect(str(self.path))
                size = _CREDENTIALS.size
                data = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size)
            except OSError:
                return 0
        return int(_CREDENTIALS.unpack(data)[0])


def start(config: Path, log: Path) -> int:
    """Start conntrackd with the file *config*, in its own session; return its process id.

    The kernel stops conntrackd when the calling thread ends, for whatever reason. An orphaned
    conntrackd would report the expiry of connections on a director that no longer serves, and the
    peer would delete connections that it still carries.

    The caller reaps it with :func:`ended`. Its output goes to *log*, which is emptied first and may
    be truncated at any time. Raises :class:`OperatorError` if the program is missing.
    """
    program = find_program(PROGRAM)
    if program is None:
        raise OperatorError(
            "the program conntrackd is missing",
            hint="Install the package conntrackd.",
            status=ExitStatus.KERNEL,
        )
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND
    arguments = [program, "-C", str(config)]
    if not takes_path(str(config)):  # then the file uses paths relative to its own directory
        arguments = [find_program("env") or "env", f"--chdir={config.parent}", *arguments]
    if (wrapper := find_program(WRAPPER)) is not None:
        arguments = [wrapper, "--pdeathsig", "TERM", *arguments]
    try:
        with (
            Path(os.devnull).open("rb") as nothing,
            os.fdopen(open_file(log, flags, 0o600), "wb") as output,
        ):
            files = (nothing.fileno(), output.fileno(), output.fileno())
            return start_program(arguments, os.environ, files, session=True)
    except OSError as error:
        message = f"cannot start {program}: {error.strerror}"
        raise OperatorError(message, status=ExitStatus.KERNEL) from error


def filtered_protocols() -> tuple[str, ...]:
    """Return the protocols for conntrackd's filter; none if /etc/protocols lacks one.

    conntrackd takes only names. If it knows none of them, it drops every entry of a listing.
    """
    try:
        for name in PROTOCOLS:
            socket.getprotobyname(name)
    except OSError:
        return ()
    return PROTOCOLS


def ended(process: int) -> bool:
    """Return whether the child *process* has ended, and reap it; does not block."""
    try:
        return os.waitpid(process, os.WNOHANG)[0] == process
    except ChildProcessError:
        return True


def lower_priority(process: int) -> None:
    """Take *process* out of the real-time class that conntrackd always chooses.

    In that class it would delay adverts on a busy machine. As a batch job it handles several events
    at each wake-up there, which saves a seventh of its cost. A refusal by the kernel is ignored.
    """
    with contextlib.suppress(OSError):
        os.sched_setscheduler(process, os.SCHED_BATCH, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, process, -10)


def shortest_timeout(root: Path = TIMEOUTS) -> float:
    """Return the shortest of the timeouts that packets renew, in seconds; 120 if none is known.

    120 is the kernel's default for UDP.
    """
    found = []
    for name in RENEWED:
        with contextlib.suppress(OSError, ValueError):
            found.append(float((root / name).read_text(encoding="ascii")))
    return min(found, default=120.0)
