"""Turns on, for some seconds, the rules that hold packets after a take-over.

The switch is one element with a timeout per family, in the set ``hold`` of the director's table
(see :mod:`lvskeeper.fullnat.takeover_hold`). One netlink transaction of some 40 microseconds adds
the elements, and the kernel removes them when they expire. The numbers are from
``linux/netfilter/nf_tables.h`` and ``nfnetlink.h``.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Iterator
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.fullnat.nft_parts import SWITCH, TABLE
from lvskeeper.kernel.nft.nfnetlink import INET, NESTED, NETLINK_NETFILTER, NFTABLES, request
from lvskeeper.netlink import NLMSG_ERROR, attribute, error_of, messages

BATCH_BEGIN, BATCH_END = 16, 17
NEW_ELEMENT, DELETE_ELEMENT = NFTABLES << 8 | 12, NFTABLES << 8 | 14
NLM_F_CREATE: Final = 0x400
FAMILIES: Final = (2, 10)
"""``NFPROTO_IPV4`` and ``NFPROTO_IPV6``."""
LIST_TABLE, LIST_SET, LIST_ELEMENTS, LIST_ELEMENT = 1, 2, 3, 1
KEY, TIMEOUT, VALUE = 1, 4, 1
RECEIVE: Final = 8192


@final
class HoldSwitch:
    """Switches the hold in the network namespace of the thread that creates it."""

    def __init__(self) -> None:
        try:
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        except OSError as error:
            raise _refused(error) from error

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def turn_on(self, seconds: float) -> bool:
        """Hold packets for *seconds* from now on, also if they are already held.

        Returns false if the set does not exist: no virtual server of lvskeeper needs it, or no
        director has run. It blocks while the kernel handles another program's transaction. Raises
        :class:`OperatorError` if the kernel refuses.
        """
        try:
            self._socket.send(transaction(seconds))
            failed = set(self._answers())
        except OSError as error:
            raise _refused(error) from error
        for number in failed - {errno.ENOENT}:
            raise _refused(OSError(number, os.strerror(number)))
        return not failed

    def _answers(self) -> Iterator[int]:
        """Yield the error numbers; the kernel has already answered inside the send."""
        with contextlib.suppress(BlockingIOError):
            while True:
                data = self._socket.recv(RECEIVE, socket.MSG_DONTWAIT)
                for kind, _, start, end in messages(data):
                    if kind == NLMSG_ERROR:
                        yield error_of(data, start, end)


def transaction(seconds: float) -> bytes:
    """Return the messages; they delete an existing element first, because it keeps its timeout."""
    keys = [attribute(KEY | NESTED, attribute(VALUE, bytes((family,)))) for family in FAMILIES]
    timeout = attribute(TIMEOUT, round(seconds * 1000).to_bytes(8, "big"))
    lasting = [key + timeout for key in keys]
    return b"".join(
        (
            request(BATCH_BEGIN, 0, 1, resource=NFTABLES),
            _elements(NEW_ELEMENT, NLM_F_CREATE, lasting),
            _elements(DELETE_ELEMENT, 0, keys),
            _elements(NEW_ELEMENT, NLM_F_CREATE, lasting),
            request(BATCH_END, 0, 1, resource=NFTABLES),
        )
    )


def _elements(kind: int, flags: int, elements: list[bytes]) -> bytes:
    body = (
        attribute(LIST_TABLE, TABLE.encode() + b"\0"),
        attribute(LIST_SET, SWITCH.encode() + b"\0"),
        attribute(
            LIST_ELEMENTS | NESTED,
            b"".join(attribute(LIST_ELEMENT | NESTED, element) for element in elements),
        ),
    )
    # The length of every message is a multiple of four, so none needs padding.
    return request(kind, flags, 1, INET, b"".join(body))


def _refused(error: OSError) -> OperatorError:
    return OperatorError(
        f"cannot hold packets after a take-over: {error.strerror or error}",
        status=ExitStatus.KERNEL,
        hint="Clients may have to reconnect if their state had not arrived from the peer.",
    )
