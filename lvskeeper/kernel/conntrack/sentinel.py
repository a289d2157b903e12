"""A conntrack entry that no packet matches; if it disappears, the table was flushed."""

import errno
from typing import Final, final

from lvskeeper.core.ipvs.types import Family, Protocol
from lvskeeper.core.sync.transfer.conntrackd import DEFAULT_PORT
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import LASTING, tuple_of
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import open_netfilter_socket, request
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.netlink import NLM_F_ACK, NLM_F_CREATE, attribute
from lvskeeper.units import parse_address

ENTRY_TIMEOUT: Final = 3600
"""Seconds for which the entry outlives the last call of :meth:`Sentinel.was_flushed`."""


def marker(address: str, timeout: int) -> tuple[bytes, bytes]:
    """Return the key and the whole of an entry for UDP from port 0 of a loopback *address*."""
    flow = Flow(parse_address(address), parse_address(address), Protocol.UDP, (0, DEFAULT_PORT))
    key, reply = tuple_of(ct.TUPLE_ORIGINAL, flow), tuple_of(ct.TUPLE_REPLY, flow.reply)
    return key, key + reply + attribute(ct.ENTRY_TIMEOUT, timeout.to_bytes(4))


_ORIGINAL, _ENTRY = marker("127.0.0.1", ENTRY_TIMEOUT)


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
