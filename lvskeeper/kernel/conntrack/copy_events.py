"""Listens for the arrival and the deletion of copies, which are entries with destination NAT.

Each listener belongs to the namespace of the thread that creates it, and raises ``OSError``.
"""

import contextlib
import os
import socket
from collections.abc import Iterator
from typing import Final, final

from lvskeeper.core.ipvs.types import Family
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.listeners import DESTROY, NEW, UNCOUNTED, UPDATE
from lvskeeper.kernel.netlink.channel import SOL_NETLINK
from lvskeeper.kernel.nft.nfnetlink import FIRST, NETLINK_NETFILTER, attributes
from lvskeeper.kernel.system.sockets import AND, EQUAL, LOAD, RETURN, Instruction, attach_filter
from lvskeeper.netlink import ATTRIBUTE
from lvskeeper.units import Address

MAX_EVENTS: Final = 1000
"""Events of one reading, which must end although more keep coming."""
_BUFFER, _MAX_EVENT_SIZE = 1 << 16, 4096

_SET_A, _SET_X, _A_TO_X, _LOAD_AT_X, _LOAD_BYTE_AT_X = 0x00, 0x01, 0x07, 0x40, 0x50
_FIND, _FIND_NESTED = 0xFFFFF00C, 0xFFFFF010
"""``SKF_AD_NLATTR`` and ``SKF_AD_NLATTR_NEST`` load the offset of the attribute X, or 0."""
_SENDER: Final = 12
"""The offset of ``nlmsg_pid``, which is 0 for the kernel."""
_NO_ENOBUFS: Final = 5
_DROP, _PASS = (RETURN, 0, 0, 0), (RETURN, 0, 0, 0xFFFFFFFF)
"""A smaller length would also cut the event for the other listeners, which share it."""


def _find(kind: int, *inner: int, otherwise: Instruction) -> list[Instruction]:
    """Return instructions that put the offset of an attribute into X."""
    program = [(_SET_A, 0, 0, FIRST)]
    for wanted, search in ((kind, _FIND), *((nested, _FIND_NESTED) for nested in inner)):
        program += (_SET_X, 0, 0, wanted), (LOAD, 0, 0, search), (EQUAL, 0, 1, 0), otherwise
    return [*program, (_A_TO_X, 0, 0, 0)]


def _only_copies() -> list[Instruction]:
    program = _find(ct.ENTRY_STATUS, otherwise=_DROP)
    program += (_LOAD_AT_X, 0, 0, ATTRIBUTE.size), (AND, 0, 0, ct.DESTINATION_NAT)
    return [*program, (EQUAL, 0, 1, 0), _DROP]


def _early_deletions() -> list[Instruction]:
    program = [(LOAD, 0, 0, _SENDER), (EQUAL, 1, 0, 0), _DROP]
    program += _find(ct.ENTRY_TIMEOUT, otherwise=_DROP)
    program += _only_copies()
    program += _find(ct.PROTOCOL_INFO, ct.INFO_TCP, ct.TCP_STATE, otherwise=_PASS)
    program.append((_LOAD_BYTE_AT_X, 0, 0, ATTRIBUTE.size))
    for (state,) in sorted(ct.TCP_OPENING | ct.TCP_ENDED):
        program += (EQUAL, 0, 1, state), _DROP
    return [*program, _PASS]


def _listen(groups: int, program: list[Instruction]) -> socket.socket:
    made = socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER
    )
    try:
        made.setsockopt(SOL_NETLINK, _NO_ENOBUFS, 1)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER)
        attach_filter(made, program)
        made.bind((0, groups))
    except OSError:
        made.close()
        raise
    return made


def _read(listener: socket.socket) -> list[bytes]:
    found: list[bytes] = []
    with contextlib.suppress(BlockingIOError):
        while len(found) < MAX_EVENTS:
            found.append(listener.recv(_MAX_EVENT_SIZE))
    return found


@final
class DeletedCopies:
    """Notices that the kernel has deleted the copy of an open connection before its timeout.

    Before Linux 5.11 the event has neither timeout nor state, and nothing is noticed.
    """

    def __init__(self) -> None:
        self._socket: Final = _listen(DESTROY, _early_deletions())

    def close(self) -> None:
        """Stop listening."""
        self._socket.close()

    def take(self) -> bool:
        """Return whether a copy was deleted since the last call."""
        return bool(_read(self._socket))


@final
class WrittenCopies:
    """Notices that a program has created or changed a copy."""

    def __init__(self) -> None:
        program = [(LOAD, 0, 0, _SENDER), (EQUAL, 0, 1, 0), _DROP, *_only_copies(), _PASS]
        self._socket: Final = _listen(NEW | UPDATE, program)
        self._inode: Final = os.fstat(self._socket.fileno()).st_ino
        UNCOUNTED.add(self._inode)

    def close(self) -> None:
        """Stop listening."""
        self._socket.close()
        UNCOUNTED.discard(self._inode)

    def take(self) -> Iterator[Address]:
        """Return the destinations of the first copies since the last call, about a hundred."""
        return map(_destination, _read(self._socket))


def _destination(event: bytes) -> Address:
    return ct.destinations_of(attributes(event, FIRST, len(event)), Family(event[FIRST - 4]))[0]
