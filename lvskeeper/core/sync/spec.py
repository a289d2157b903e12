"""The settings of state sync."""

from typing import final

from msgspec import Struct

from lvskeeper.units import Address


@final
class StateSyncSpec(Struct, frozen=True, omit_defaults=True):
    """``state_sync``: conntrackd copies connections to the peer.

    lvskeeper runs conntrackd itself, with an interface, an address, and a peer or a group. Or it
    uses an external conntrackd, of which it only knows the socket.
    """

    interface: str = ""
    address: Address | None = None
    peer: Address | None = None
    group: Address | None = None
    several: bool = False
    """Whether the group may have more than one peer."""
    port: int = 3780
    external: bool = False
    socket: str = ""
    hold: float = 3.0
    """Seconds after a take-over in which packets without a connection are queued; 0 for none."""
    copy_after: float = 0.0
    """Seconds that a TCP connection must last before it is copied."""
    tracks: bool = True
    """Whether any service needs conntrackd; DR and TUN services need only IPVS's sync daemon."""
    direct: bool = False
    """Whether any service has DR or TUN."""
    may_split: bool = False
    """Whether each director of a pair can be master of some instances."""
    by_vrrp: bool = False
    """Whether this director serves only while it is master of a VRRP instance."""

    @property
    def is_pair(self) -> bool:
        """Whether conntrackd copies connections between directors that share addresses by VRRP."""
        return self.tracks and self.by_vrrp

    @property
    def is_managed_pair(self) -> bool:
        """The same with lvskeeper's conntrackd; an external one also sends a backup's deletions."""
        return self.is_pair and not self.external
