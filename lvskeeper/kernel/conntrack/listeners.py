"""Counts the sockets in this network namespace that receive events of connection tracking."""

from pathlib import Path
from typing import Final

from lvskeeper.kernel.nft.nfnetlink import NETLINK_NETFILTER

_SOCKETS: Final = Path("/proc/thread-self/net/netlink")
NEW, UPDATE, DESTROY = 1 << 0, 1 << 1, 1 << 2
"""Multicast groups, from ``nfnetlink_compat.h``."""
UNCOUNTED: Final[set[int]] = set()
"""The inodes of this process's listeners that need no event of a packet."""


def count_listeners() -> int | None:
    """Return how many sockets receive beginnings or ends; ``None`` if that is unknown."""
    try:
        _, *rows = map(bytes.split, _SOCKETS.read_bytes().splitlines())
    except OSError:
        return None
    return sum(
        int(protocol) == NETLINK_NETFILTER and bool(int(groups, 16) & (NEW | DESTROY))
        for _, protocol, _, groups, *_, inode in rows
        if int(inode) not in UNCOUNTED
    )
