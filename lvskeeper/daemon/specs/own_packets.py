"""The packets that the daemon exchanges with its peers, to protect when a kernel table is full."""

from typing import NamedTuple

from lvskeeper.units import NO_ADDRESS, Address


class OwnPackets(NamedTuple):
    """One kind of packets, in both directions."""

    protocol: int
    port: int = 0
    address: Address = NO_ADDRESS
    """Their source or destination; empty for any."""
    on_link: bool = False
    """Whether their TTL is 255."""
