"""Processes of this machine: their names, and the kernel's reports on starts and ends.

The reports come from the proc connector (linux/cn_proc.h). It exists only in the first network and
PID namespace, and needs CAP_NET_ADMIN. A report may be out of date when it is read.
"""

import contextlib
import errno
import os
import socket
from enum import IntEnum
from struct import Struct
from typing import Final, Self, final

import msgspec

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.sockets import Instruction, attach_filter, set_receive_buffer

MAX_COMMAND: Final = 4096
"""Bytes. Read limit for a command line."""
NAME_SIZE: Final = 15
"""Bytes. Length of a process's short name (TASK_COMM_LEN without the final zero)."""
BUFFER: Final = 4 << 20
"""Bytes. Size of the socket's buffer, enough for about 5,000 events."""
ACK_READS: Final = 4096
"""Datagrams that are searched for the kernel's acknowledgement."""

_NETLINK_CONNECTOR: Final = 11
_CN_IDX_PROC: Final = 1
_CN_VAL_PROC: Final = 1
_MCAST_LISTEN: Final = 1
_MCAST_IGNORE: Final = 2
_NLMSG_DONE: Final = 3

_REQUEST: Final = Struct("=IHHII IIIIHH I")
"""``struct nlmsghdr``, ``struct cn_msg``, ``enum proc_cn_mcast_op``."""
_ANSWER: Final = Struct("=16x II 4x I 4x I 12x 4I")
"""Connector id, acknowledgement, kind of event, first words of its data."""
_WHAT_AT: Final = 36
"""Offset of the kind of event."""
_DATA_AT: Final = 52
"""Offset of the data: a pair of pid and tgid, or two (parent and child of a fork)."""


@final
class Kind(IntEnum):
    """The kinds of events that are requested."""

    FORK = 0x1
    EXEC = 0x2
    COMM = 0x200
    EXIT = 0x80000000


_PAIR_AT: Final = {
    Kind.FORK: _DATA_AT + 8,
    Kind.EXEC: _DATA_AT,
    Kind.COMM: _DATA_AT,
    Kind.EXIT: _DATA_AT,
}


@final
class Forked(msgspec.Struct, frozen=True):
    """A process has started a child, which keeps the parent's name until it runs a program."""

    parent: int
    pid: int


@final
class Renamed(msgspec.Struct, frozen=True):
    """A process runs another program, or has changed its name."""

    pid: int


@final
class Exited(msgspec.Struct, frozen=True):
    """A process has ended; its pid may still belong to a zombie."""

    pid: int


type ProcessEvent = Forked | Renamed | Exited


@final
class ProcessEventsLostError(Exception):
    """More events came than the socket could hold: check all processes again."""


@final
class ProcessEvents:
    """A socket that reports starts, ends and new names of processes, not of threads.

    Raises :class:`OperatorError` if the kernel refuses.
    """

    def __init__(self) -> None:
        kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
        try:
            self._socket: Final = socket.socket(socket.AF_NETLINK, kind, _NETLINK_CONNECTOR)
        except OSError as error:
            raise _refused(error) from error
        try:
            self._open()
        except OSError as error:
            self._socket.close()
            raise _refused(error) from error
        except BaseException:
            self._socket.close()
            raise

    def fileno(self) -> int:
        """Return the descriptor to wait on."""
        return self._socket.fileno()

    def read(self, limit: int) -> list[ProcessEvent]:
        """Return the waiting events, *limit* of them at most.

        Raises :class:`ProcessEventsLostError`. After that the kernel silently drops further events
        until all waiting ones have been read.
        """
        events: list[ProcessEvent] = []
        while len(events) < limit:
            try:
                data = self._socket.recv(256)
            except BlockingIOError:
                break
            except OSError as error:
                raise ProcessEventsLostError(error.strerror) from error
            event = _event(data)
            if event is not None:
                events.append(event)
        return events

    def close(self) -> None:
        """Close the socket; a second call does nothing."""
        if self._socket.fileno() >= 0:
            # Kernels before 6.6 count listeners, and go on creating events for a closed one
            with contextlib.suppress(OSError):
                self._socket.send(self._request(_MCAST_IGNORE, 0))
            self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _open(self) -> None:
        set_receive_buffer(self._socket, BUFFER)
        # The kernel drops events of threads and of kinds that were not requested.
        attach_filter(self._socket, _program())
        self._socket.bind((0, _CN_IDX_PROC))
        token = int.from_bytes(os.urandom(3), "little")
        self._socket.send(self._request(_MCAST_LISTEN, token))
        # The kernel sends its acknowledgement, if any, before send returns. Every listener receives
        # all acknowledgements; the number identifies the one for this request.
        for _ in range(ACK_READS):
            try:
                data = self._socket.recv(256)
            except BlockingIOError:
                break
            if len(data) < _ANSWER.size:
                continue
            _, _, acknowledged, what, refused, *_rest = _ANSWER.unpack_from(data)
            if what == 0 and acknowledged == token + 1:
                if refused:
                    raise OSError(refused, os.strerror(refused))
                return
        raise OSError(errno.ENOTCONN, "the kernel does not answer")

    def _request(self, operation: int, token: int) -> bytes:
        return _REQUEST.pack(
            _REQUEST.size, _NLMSG_DONE, 0, 0, 0,
            _CN_IDX_PROC, _CN_VAL_PROC, 0, token, 4, 0,
            operation,
        )  # fmt: skip


_LOAD: Final = 0x20  # BPF_LD | BPF_W | BPF_ABS
_LOAD_X: Final = 0x07  # BPF_MISC | BPF_TAX
_EQUAL: Final = 0x15  # BPF_JMP | BPF_JEQ | BPF_K
_EQUAL_X: Final = 0x1D  # BPF_JMP | BPF_JEQ | BPF_X
_RETURN: Final = 0x06  # BPF_RET | BPF_K


def _program() -> list[Instruction]:
    # The filter loads words in network byte order, so constants are converted, too
    steps = [(_LOAD, 0, 0, _WHAT_AT), (_EQUAL, 0, 1, 0), (_RETURN, 0, 0, 0xFFFFFFFF)]
    for kind, at in _PAIR_AT.items():
        steps += [
            (_EQUAL, 0, 5, socket.htonl(kind)),
            (_LOAD, 0, 0, at),
            (_LOAD_X, 0, 0, 0),
            (_LOAD, 0, 0, at + 4),
            (_EQUAL_X, 0, 1, 0),
            (_RETURN, 0, 0, 0xFFFFFFFF),
            # Both other kinds and threads continue here. A thread arrives with its tgid loaded,
            # which the next comparison could mistake for a kind. So load the kind again.
            (_LOAD, 0, 0, _WHAT_AT),
        ]
    steps.append((_RETURN, 0, 0, 0))
    return steps


def _event(data: bytes) -> ProcessEvent | None:
    if len(data) < _ANSWER.size:
        return None
    index, value, _, what, *words = _ANSWER.unpack_from(data)
    if (index, value) != (_CN_IDX_PROC, _CN_VAL_PROC):
        return None
    match what:
        case Kind.FORK:
            return Forked(words[1], words[3]) if words[2] == words[3] else None
        case Kind.EXEC | Kind.COMM:
            return Renamed(words[1]) if words[0] == words[1] else None
        case Kind.EXIT:
            return Exited(words[1]) if words[0] == words[1] else None
        case _:
            return None


def _refused(error: OSError) -> OperatorError:
    match error.errno:
        case errno.ECONNREFUSED:
            reason = "the kernel reports processes only in the first network namespace"
        case errno.ENOTCONN:
            reason = "the kernel reports processes only in the first PID namespace"
        case errno.EPERM | errno.EACCES:
            reason = "reports on processes need CAP_NET_ADMIN"
        case errno.EPROTONOSUPPORT:
            reason = "the kernel has no proc connector (CONFIG_PROC_EVENTS)"
        case _:
            reason = f"the kernel does not report processes: {error.strerror}"
    return OperatorError(reason, status=ExitStatus.UNSUPPORTED)


def processes() -> list[int]:
    """Return the pids of all processes."""
    return [int(name) for name in os.listdir("/proc") if name.isdecimal()]  # noqa: PTH208 - names will do


def short_name(pid: int) -> str | None:
    """Return the kernel's name of a process; ``None`` if it has ended, also for a zombie."""
    # The name may contain spaces and parentheses, so search for the last parenthesis
    head, _, rest = _read(pid, "stat", 512).rpartition(b") ")
    if not head or rest[:1] in b"ZX":
        return None
    return os.fsdecode(head[head.find(b"(") + 1 :])


def command(pid: int) -> tuple[str, ...]:
    """Return the program and arguments of a process; none for kernel threads and zombies."""
    data = _read(pid, "cmdline", MAX_COMMAND)
    return tuple(os.fsdecode(data.removesuffix(b"\0")).split("\0")) if data else ()


def _read(pid: int, name: str, size: int) -> bytes:
    try:
        descriptor = os.open(f"/proc/{pid}/{name}", os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return b""
    try:
        return os.read(descriptor, size)
    except OSError:  # the process has ended
        return b""
    finally:
        os.close(descriptor)
