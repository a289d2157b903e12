"""The client's entries in the tables of IPVS and conntrack.

``ip_vs_conn_seq_show`` in the kernel's ip_vs_conn.c defines the format of the IPVS entries.
"""

import contextlib
from collections.abc import Iterable, Iterator
from typing import Final

from lvskeeper.core.ipvs.types import Family
from lvskeeper.core.trace.steps import Endpoint, IpvsConnection, TrackedConnection
from lvskeeper.kernel.conntrack.client import TUPLE_ORIGINAL, TUPLE_REPLY, ends_of
from lvskeeper.kernel.ipvs.proc import LISTING_TIMEOUT, connection_lines
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import FIRST, attributes, open_netfilter_socket, request
from lvskeeper.netlink import NLM_F_DUMP, NLMSG_DONE, NLMSG_ERROR, CodecError, messages
from lvskeeper.units import Address

PROTOCOLS: Final = {"TCP": 6, "UDP": 17, "SCTP": 132}
_GET: Final = 0x101
"""``IPCTNL_MSG_CT_GET``"""
_STATUS: Final = 3
_SEEN_REPLY, _ASSURED = 2, 4
"""``CTA_STATUS``, ``IPS_SEEN_REPLY`` and ``IPS_ASSURED``"""


def read_ipvs(client: Address) -> list[IpvsConnection]:
    """Return the entries of *client*; a long table is searched only in part."""
    return list(
        parse_ipvs((line.decode("latin-1") for line in connection_lines(LISTING_TIMEOUT)), client)
    )


def parse_ipvs(lines: Iterable[str], client: Address) -> Iterator[IpvsConnection]:
    """Yield the entries of *client* in *lines*; there may be a million others."""
    if len(client) == 4:
        needle = client.hex().upper()
    else:
        needle = ":".join(client.hex()[at : at + 4] for at in range(0, 32, 4))
    for line in lines:
        if needle not in line:
            continue
        words = line.split()
        if len(words) < 8 or words[0] not in PROTOCOLS or words[1].strip("[]") != needle:
            continue
        source, virtual, server = (
            Endpoint(_address(words[at]), int(words[at + 1], 16)) for at in (1, 3, 5)
        )
        yield IpvsConnection(PROTOCOLS[words[0]], source, virtual, server, words[7])


def _address(text: str) -> Address:
    return Address(bytes.fromhex(text.strip("[]").replace(":", "")))


def read_conntrack(client: Address) -> list[TrackedConnection]:
    """Return the entries of *client*; none without conntrack.

    The kernel sends its whole table, which takes some seconds per million entries.
    """
    channel = NetlinkChannel(open_netfilter_socket)
    found: list[TrackedConnection] = []
    with contextlib.suppress(NetlinkError, NetlinkLostError, CodecError, OSError):
        sequence = channel.sequence()
        family = Family.of(client)
        for data in channel.stream(request(_GET, NLM_F_DUMP, sequence, family), sequence):
            if bytes(client) in data:
                found += _parse_conntrack(data, client, family)
    channel.close()
    return found


def _parse_conntrack(data: bytes, client: Address, family: Family) -> Iterator[TrackedConnection]:
    for kind, _, start, end in messages(data):
        if kind in {NLMSG_DONE, NLMSG_ERROR}:
            continue
        entry = attributes(data, start + FIRST, end)
        source, service, protocol = ends_of(entry[TUPLE_ORIGINAL], family)
        server, back, _ = ends_of(entry[TUPLE_REPLY], family)
        if source.address == client:
            status = int.from_bytes(entry.get(_STATUS, b""), "big")
            yield TrackedConnection(
                protocol, Endpoint(*source), Endpoint(*service), Endpoint(*server), Endpoint(*back),
                bool(status & _SEEN_REPLY), bool(status & _ASSURED),
            )  # fmt: skip
