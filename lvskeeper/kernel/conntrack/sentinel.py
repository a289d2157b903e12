"""An entry of connection tracking that no packet has; if it is gone, the table was flushed."""

import errno
from typing import Final, final

from lvskeeper.ipvs.types import Family, Protocol
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.network.netlink import NetlinkChannel, NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import NESTED, open_netfilter_socket, request
from lvskeeper.netlink import NLM_F_ACK, attribute

LIFE: Final = 3600
"""Seconds that it outlives the last check."""

_CT_NEW: Final = 0x100
_CREATE: Final = 0x400
"""``NLM_F_CREATE``"""


def _tuple(kind: int, source: int, destination: int) -> bytes:
    """Return a tuple of UDP between two ports of 127.0.0.1."""
    loopback = bytes((127, 0, 0, 1))
    ends = (ct.IP_SOURCE[Family.INET], ct.IP_DESTINATION[Family.INET])
    hosts = b"".join(attribute(end, loopback) for end in ends)
    ports = attribute(ct.PROTOCOL_NUMBER, bytes([Protocol.UDP]))
    ports += attribute(ct.SOURCE_PORT, source.to_bytes(2))
    ports += attribute(ct.DESTINATION_PORT, destination.to_bytes(2))
    parts = attribute(ct.TUPLE_IP | NESTED, hosts) + attribute(ct.TUPLE_PROTOCOL | NESTED, ports)
    return attribute(kind | NESTED, parts)


_ORIGINAL: Final = _tuple(ct.TUPLE_ORIGINAL, 0, 3780)
_ENTRY: Final = (
    _ORIGINAL + _tuple(ct.TUPLE_REPLY, 3780, 0) + attribute(ct.ENTRY_TIMEOUT, LIFE.to_bytes(4))
)


@final
class Sentinel:
    """The entry, in the network namespace of the thread that makes the first call."""

    def __init__(self) -> None:
        self._channel = NetlinkChannel(open_netfilter_socket)
        self.placed = False

    def was_flushed(self) -> bool:
        """Place or renew the entry; return whether it has vanished since the last call."""
        if self.placed and self._send(_CT_NEW, 0, _ENTRY) != errno.ENOENT:
            return False
        before, self.placed = self.placed, not self._send(_CT_NEW, _CREATE, _ENTRY)
        return before

    def remove(self) -> None:
        """Remove the entry, and close the socket."""
        if self.placed:
            self._send(ct.CT_DELETE, 0, _ORIGINAL)
        self.placed = False
        self._channel.close()

    def _send(self, kind: int, flags: int, body: bytes) -> int:
        """Return the number of the kernel's error, 0 for none."""
        sequence = self._channel.sequence()
        message = request(kind, NLM_F_ACK | flags, sequence, Family.INET, body)
        try:
            self._channel.call(message, sequence)
        except NetlinkError as error:
            return error.number
        except NetlinkLostError:
            return errno.ETIMEDOUT
        return 0
