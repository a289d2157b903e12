"""Receives reports on nftables transactions, with the process that made each."""

import socket
import sys
from collections.abc import Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.kernel.netlink.monitor import Monitor
from lvskeeper.kernel.nft.nfnetlink import FIRST, NETLINK_NETFILTER, NFTABLES, attributes
from lvskeeper.kernel.system.sockets import attach_filter
from lvskeeper.netlink import messages

_GROUP: Final = 7
"""``NFNLGRP_NFTABLES`` (nfnetlink.h)."""
_NEW_GENERATION: Final = NFTABLES << 8 | 15
"""``NFT_MSG_NEWGEN`` (nf_tables.h)."""
_GENERATION, _PROCESS, _NAME = 1, 2, 3
"""``NFTA_GEN_ID``, ``NFTA_GEN_PROC_PID``, ``NFTA_GEN_PROC_NAME`` (kernel 4.10)."""
_MAX_DATAGRAM_SIZE: Final = 256
"""Bytes. Longest datagram."""
_LOAD_HALF, _JUMP_EQUAL, _RETURN = 0x28, 0x15, 0x06


@final
class Commit(Struct, frozen=True):
    """A transaction that the kernel has committed."""

    generation: int
    process: int = 0
    """Id of the thread that made it; 0 if the kernel does not report it."""
    name: str = ""
    """Name of that thread, usually the program's name, 15 bytes at most."""

    def __str__(self) -> str:
        return f"{self.name or '?'}[{self.process}]"


@final
class NftMonitor(Monitor[Commit]):
    """Receives nftables transactions in the network namespace of the thread that creates it.

    Each transaction is one short datagram, whatever its size. The kernel filters out the other
    messages, of which there is one for every element, perhaps 100,000. Raises as :class:`Monitor`
    does.
    """

    def __init__(self) -> None:
        super().__init__("nftables", NETLINK_NETFILTER, (_GROUP,), _accept_commits_only)

    def _read(self, data: bytes) -> Iterator[Commit]:
        for _, _, start, end in messages(data):
            found = attributes(data, start + FIRST, end)
            yield Commit(
                int.from_bytes(found[_GENERATION], "big"),
                int.from_bytes(found.get(_PROCESS, b""), "big"),
                found.get(_NAME, b"").rstrip(b"\0").decode(errors="replace"),
            )


def _accept_commits_only(receiver: socket.socket) -> None:
    """Make the kernel drop all messages but new generations, which have their own datagrams."""
    # The message type is in host byte order, but the filter loads it in network byte order.
    kind = int.from_bytes(_NEW_GENERATION.to_bytes(2, sys.byteorder), "big")
    attach_filter(
        receiver,
        [
            (_LOAD_HALF, 0, 0, 4),
            (_JUMP_EQUAL, 0, 1, kind),
            (_RETURN, 0, 0, _MAX_DATAGRAM_SIZE),
            (_RETURN, 0, 0, 0),
        ],
    )
