"""Finds the entries of IPVS that may belong to connections whose end this director has missed.

Sent to the peer, they would count for its limits. They stay in this kernel, because a sync message
can be lost.
"""

import time
from collections.abc import Iterable
from typing import Final, final

from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.kernel.ipvs.proc import ListedConnection

IDLE_TIMEOUT: Final = 900.0
"""Seconds in which a connection sends a packet or expires, with the default timeout."""
ROUNDING: Final = 1.5
"""Seconds by which two listings may differ for the same entry."""


def last_use(entry: ListedConnection, timeouts: Timeouts) -> float:
    """Return when *entry*, which was just listed, had its last packet or message; rounded down."""
    lifetimes = {Protocol.TCP: timeouts.tcp, Protocol.UDP: timeouts.udp}
    return _expiry(entry) - lifetimes.get(entry.protocol, IDLE_TIMEOUT)


def _expiry(entry: ListedConnection) -> float:
    return time.monotonic() + entry.left


@final
class OutdatedEntries:
    """The entries that a transfer of all connections has left out, while they stay unused."""

    def __init__(self) -> None:
        self._expiries: dict[tuple[Protocol, DestKey, DestKey], float] = {}

    def find(self, listed: Iterable[ListedConnection], timeouts: Timeouts, since: float) -> None:
        """Note the entries without a message *since* a time; call it right after the transfer.

        Later messages bring the peer's timeouts, which may differ.
        """
        self._expiries = {
            entry[:3]: _expiry(entry)
            for entry in listed
            if last_use(entry, timeouts) + ROUNDING < since
        }

    def __contains__(self, entry: ListedConnection) -> bool:
        expiry = self._expiries.get(entry[:3])
        return expiry is not None and abs(expiry - _expiry(entry)) < ROUNDING
