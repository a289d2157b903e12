"""Finds the FULLNAT connections whose real server has not answered the SYN."""

from contextlib import closing, suppress
from itertools import islice
from typing import Final

from lvskeeper.core.ipvs.types import DestKey, Family, Protocol
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError

MAX_READ: Final = 500
"""Entries of one search. Before Linux 5.15 the kernel returns the answered ones too."""

_MASK: Final = ct.SOURCE_NAT | ct.SEEN_REPLY


def unanswered_syns(family: Family) -> set[tuple[DestKey, DestKey]]:
    """Return the server and the local end of each; none if the kernel does not say.

    An ICMP error is no answer, and a reset removes the entry. It walks the whole table.
    """
    found = set()
    only = ct.protocol_filter(Protocol.TCP) + ct.status_filter(ct.SOURCE_NAT, _MASK)
    with suppress(NetlinkError, NetlinkLostError), closing(ct.ConntrackClient()) as conntrack:
        for entry in islice(conntrack.dump(only, family), MAX_READ):
            is_unanswered = int.from_bytes(entry[ct.ENTRY_STATUS]) & _MASK == ct.SOURCE_NAT
            if is_unanswered and ct.tcp_info(entry).get(ct.TCP_STATE) in ct.TCP_OPENING:
                found.add(ct.ends_of(entry[ct.TUPLE_REPLY], family)[:2])
    return found
