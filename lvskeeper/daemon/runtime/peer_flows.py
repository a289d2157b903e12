"""What the directors send each other, as the firewalls of this machine see it."""

import socket
from collections.abc import Iterator, Sequence
from itertools import product

from lvskeeper.core.firewall.peers import PeerFlow
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.kernel.netlink.rtnetlink import index_of, ways_out
from lvskeeper.units import Address


def flows_of(packets: Sequence[OwnPackets]) -> Iterator[PeerFlow]:
    """Yield what must arrive here, and leave; flows without a known interface are left out."""
    for kind in packets:
        sizes = {len(kind.address)} - {0}  # an external conntrackd has its own link
        if kind.on_link:  # BFD has the families of the adverts there
            link = {(kind.device, 4), (kind.device, 6)}
            sizes = {len(other.address) for other in packets if other.adverts_of in link}
        if device := kind.device or device_to(kind.address):
            for size, is_sent in product(sizes, (False, True)):
                yield PeerFlow(
                    kind.purpose,
                    kind.protocol,
                    kind.port,
                    size,
                    kind.address,
                    device,
                    is_sent,
                    kind.adverts_of,
                )


def device_to(address: Address) -> str:
    """Return the interface that leads to another machine's *address*; empty if none does."""
    index = ways_out([address])[address] if any(address) else 0
    return "" if index in {0, index_of("lo")} else socket.if_indextoname(index)
