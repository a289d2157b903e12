"""A conntrack entry that no packet matches; if it disappears, the table was flushed."""

import errno
from typing import Final, final

from lvskeeper.core.ipvs.types import Family, Protocol
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import LASTING, tuple_of
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import open_netfilter_socket, request
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.netlink import NLM_F_ACK, NLM_F_CREATE, attribute
from lvskeeper.units import parse_address

ENTRY_TIMEOUT: Final = 3600
"""Seconds for which the entry outlives the last call of :meth:`Sentinel.was_flushed`."""

_LOOPBACK: Final = parse_address("127.0.0.1")
_FLOW: Final = Flow(_LOOPBACK, _LOOPBACK, Protocol.UDP, (0, 3780))
_ORIGINAL: Final = tuple_of(ct.TUPLE_ORIGINAL, _FLOW)
_ENTRY: Final = (
    _ORIGINAL
    + tuple_of(ct.TUPLE_REPLY, _FLOW.reply)
    + attribute(ct.ENTRY_TIMEOUT, ENTRY_TIMEOUT.to_bytes(4))
)


@final
class Sentinel:
    """The entry, in the network namespace of the thread that makes the first call."""

    def __init__(self) -> None:
        self._channel = NetlinkChannel(open_netfilter_socket)
        self.placed = False

    def was_flushed(self) -> bool:
        """Place or renew the entry; return whether it has vanished since the last call."""
        if self.placed and self._send(ct.CT_NEW, 0, _ENTRY) != errno.ENOENT:
            return False
        before, self.placed = self.placed, not self._send(ct.CT_NEW, NLM_F_CREATE, _ENTRY + LASTING)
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
