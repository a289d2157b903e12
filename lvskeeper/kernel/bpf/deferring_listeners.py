"""Finds the listening sockets of a real server that can miss the client's address of TOA.

With ``TCP_DEFER_ACCEPT``, the first data completes the handshake, and that may have no room for
the option. The programs then read the SYN, which a socket saves only since they were attached;
before Linux 5.15, it must also have begun to listen after that. With IPv6, the SYN of some clients
has no room either.

Only the standard library is imported, as in the whole package for real servers.
"""

import contextlib
import ctypes
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_PIDFD_OPEN, _PIDFD_GETFD = 434, 438
"""The numbers of these system calls, for which older C libraries have no functions."""
_TCP_SAVE_SYN: Final = 27
_LISTEN: Final = "0A"


def deferring_listeners() -> list[str]:
    """Return the program and port of each such socket in this network namespace; it needs root."""
    found, listeners = set(), set(_listeners())
    for link in _descriptors():
        with contextlib.suppress(OSError):  # its process has ended
            if (name := str(link.readlink())) in listeners:
                if port := _port_if_deferring(int(link.parts[2]), int(link.name)):
                    program = (link.parents[1] / "comm").read_text(errors="replace").strip()
                    found.add((program, port))
                listeners.remove(name)
    return [f"{program} on port {port}" for program, port in sorted(found)]


def _listeners() -> Iterator[str]:
    for table in Path("/proc/net").glob("tcp*"):
        with table.open(encoding="ascii") as lines:
            next(lines)
            for row in map(str.split, lines):
                if row[3] != _LISTEN:  # the kernel lists them first
                    break
                yield f"socket:[{row[9]}]"


def _descriptors() -> Iterator[Path]:
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            yield from (process / "fd").iterdir()


def _port_if_deferring(pid: int, number: int) -> int:
    process = _call(_PIDFD_OPEN, pid, 0)
    try:
        with socket.socket(fileno=_call(_PIDFD_GETFD, process, number, 0)) as copy:
            defers, saves = (
                copy.getsockopt(socket.IPPROTO_TCP, option)
                for option in (socket.TCP_DEFER_ACCEPT, _TCP_SAVE_SYN)
            )
            can_miss = not saves or copy.family is socket.AF_INET6
            return int(copy.getsockname()[1]) if defers and can_miss else 0
    finally:
        os.close(process)


def _call(*numbers: int) -> int:
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, numbers))
    if result < 0:
        raise OSError(ctypes.get_errno(), "cannot copy a socket")
    return result
