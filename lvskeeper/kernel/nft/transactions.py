"""Sends nftables transactions as netlink messages, without nft."""

import contextlib
import errno
import os
import socket
from collections.abc import Iterable, Iterator
from typing import Final, final

from lvskeeper.kernel.nft.nfnetlink import NETLINK_NETFILTER, NFTABLES, request
from lvskeeper.netlink import NLMSG_ERROR, error_of, messages

_BEGIN: Final = request(16, 0, 1, resource=NFTABLES)
_END: Final = request(17, 0, 1, resource=NFTABLES)
"""``NFNL_MSG_BATCH_BEGIN`` and ``NFNL_MSG_BATCH_END``."""
_RECEIVE: Final = 8192


@final
class TransactionSocket:
    """A socket in the network namespace of the thread that creates it. Raises ``OSError``."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def run(self, requests: Iterable[bytes]) -> None:
        """Execute all *requests* or none. It blocks during another program's transaction."""
        self._socket.send(b"".join((_BEGIN, *requests, _END)))
        if errors := list(self._errors()):
            raise OSError(errors[0], os.strerror(errors[0]))

    def finds(self, question: bytes) -> bool:
        """Return whether the kernel has the object that *question* asks for; it does not block."""
        self._socket.send(question)
        return errno.ENOENT not in list(self._errors())

    def _errors(self) -> Iterator[int]:
        """Yield the error numbers; the kernel has already answered inside the send."""
        with contextlib.suppress(BlockingIOError):
            while True:
                data = self._socket.recv(_RECEIVE, socket.MSG_DONTWAIT)
                for kind, _, start, end in messages(data):
                    if kind == NLMSG_ERROR:
                        yield error_of(data, start, end)
