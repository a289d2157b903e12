"""The netlink message format that all parts of netfilter share (``nfnetlink.h``)."""

from struct import Struct
from typing import Final

from lvskeeper.kernel.netlink.channel import KernelSocket, NetlinkSocket
from lvskeeper.netlink import HEADER_SIZE, NLM_F_REQUEST, attribute, message, walk

NETLINK_NETFILTER: Final = 12
NFTABLES: Final = 10
"""``NFNL_SUBSYS_NFTABLES``; the high byte of a message type is its subsystem."""
INET: Final = 1
"""``NFPROTO_INET``."""
NESTED: Final = 0x8000
"""``NLA_F_NESTED``."""

GET_TABLE: Final = NFTABLES << 8 | 1
"""``NFT_MSG_GETTABLE``."""
TABLE_NAME: Final = 1
"""``NFTA_TABLE_NAME`` and ``NFTA_OBJ_TABLE``, a string with a final zero byte."""

_HEADER: Final = Struct("!BBH")
"""``struct nfgenmsg``: family, version, resource."""
FIRST: Final = HEADER_SIZE + _HEADER.size
"""Offset of the first attribute of a message."""


def open_netfilter_socket() -> NetlinkSocket:
    """Return a netlink socket to this kernel's netfilter."""
    return KernelSocket(protocol=NETLINK_NETFILTER)


def request(
    kind: int, flags: int, sequence: int, family: int = 0, body: bytes = b"", *, resource: int = 0
) -> bytes:
    """Return a message to the kernel with the attributes *body*."""
    header = _HEADER.pack(family, 0, resource)
    return message(kind, flags | NLM_F_REQUEST, sequence, header + body)


def table_request(name: str, sequence: int) -> bytes:
    """Return the request for the table *name* of the inet family."""
    return request(GET_TABLE, 0, sequence, INET, attribute(TABLE_NAME, name.encode() + b"\0"))


def attributes(data: bytes, start: int, end: int) -> dict[int, bytes]:
    """Return the values of the attributes in a range by their types.

    Raises :class:`~lvskeeper.netlink.CodecError`.
    """
    return {kind: data[at:stop] for kind, at, stop in walk(data, start, end)}
