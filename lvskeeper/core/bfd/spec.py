"""The settings of BFD sessions, as the bfd role receives them."""

from typing import Final, final

from msgspec import Struct

from lvskeeper.core.bfd.packet import LOCAL_TTL
from lvskeeper.units import NO_ADDRESS, Address

KEEPALIVED_TTL6: Final = 64
"""The hop limit of keepalived's IPv6 packets, unless ``hoplimit`` is set."""


@final
class SessionSpec(Struct, frozen=True):
    """One ``bfd_instance``. Times are in seconds; the defaults are keepalived's."""

    name: str
    neighbour: Address
    source: Address = NO_ADDRESS
    """The source of sent packets; without one the kernel chooses it."""
    min_rx: float = 0.01
    """The shortest interval between received packets that this side can handle."""
    min_tx: float = 0.01
    """The interval at which this side wants to send while the session is up."""
    idle_tx: float = 1.0
    """The interval at which this side sends while the session is down."""
    multiplier: int = 5
    """After this many missing packets the neighbour takes the session down."""
    passive: bool = False
    """Whether to wait for the neighbour's first packet."""
    ttl: int = 0
    """A TTL or hop limit that the neighbour may send instead of 255; 0 for keepalived's default."""
    max_hops: int = 0
    """How many hops a received packet may have lost; -1 disables the check."""
    multihop: bool = False
    """Whether routers may be between the neighbours (RFC 5883, port 4784)."""
    interface: str = ""
    """The only interface for its packets; empty for any."""

    @property
    def other_ttl(self) -> int:
        """The TTL or hop limit that the neighbour may send instead of 255."""
        return self.ttl or (KEEPALIVED_TTL6 if len(self.neighbour) == 16 else LOCAL_TTL)
