"""Notices that the kernel has deleted the copy of an open connection before its timeout.

Before Linux 5.11 the event has neither timeout nor state, and nothing is noticed.
"""

import contextlib
import socket
from typing import Final, final

from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.listeners import DESTROY
from lvskeeper.kernel.netlink.channel import SOL_NETLINK
from lvskeeper.kernel.nft.nfnetlink import FIRST, NETLINK_NETFILTER
from lvskeeper.kernel.system.sockets import AND, EQUAL, LOAD, RETURN, Instruction, attach_filter
from lvskeeper.netlink import ATTRIBUTE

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


def _filter() -> list[Instruction]:
    program = [(LOAD, 0, 0, _SENDER), (EQUAL, 1, 0, 0), _DROP]
    program += _find(ct.ENTRY_TIMEOUT, otherwise=_DROP)
    program += _find(ct.ENTRY_STATUS, otherwise=_DROP)
    program += (_LOAD_AT_X, 0, 0, ATTRIBUTE.size), (AND, 0, 0, ct.DESTINATION_NAT)
    program += (EQUAL, 0, 1, 0), _DROP
    program += _find(ct.PROTOCOL_INFO, ct.INFO_TCP, ct.TCP_STATE, otherwise=_PASS)
    program.append((_LOAD_BYTE_AT_X, 0, 0, ATTRIBUTE.size))
    for (state,) in sorted(ct.TCP_OPENING | ct.TCP_ENDED):
        program += (EQUAL, 0, 1, state), _DROP
    return [*program, _PASS]


@final
class DeletedCopies:
    """A listener in the namespace of the thread that creates it. Raises ``OSError``."""

    def __init__(self) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
        self._socket: Final = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
        try:
            self._socket.setsockopt(SOL_NETLINK, _NO_ENOBUFS, 1)
            attach_filter(self._socket, _filter())
            self._socket.bind((0, DESTROY))
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        """Stop listening."""
        self._socket.close()

    def take(self) -> bool:
        """Return whether a copy was deleted since the last call."""
        has_any = False
        with contextlib.suppress(BlockingIOError):
            while self._socket.recv(FIRST):
                has_any = True
        return has_any
