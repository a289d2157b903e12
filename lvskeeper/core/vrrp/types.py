"""Types that all VRRP modules share: the key of an instance, and an advertisement as a value."""

from typing import NamedTuple, final

from msgspec import Struct

from lvskeeper.units import Address


@final
class InstanceKey(NamedTuple):
    """Identifies an instance on the network: interface, family and VRID."""

    interface: str
    family: int
    """4 or 6."""
    vrid: int

    def __str__(self) -> str:
        return f"{self.interface} vrid {self.vrid}" + (" inet6" if self.family == 6 else "")


@final
class Advert(Struct, frozen=True):
    """A VRRP advertisement: the data that one router sends (RFC 3768 5.1, RFC 5798 5.2)."""

    version: int
    vrid: int
    priority: int
    """1 to 255; 255 for the address owner. 0 means that the master resigns."""
    interval: float
    """Advertisement interval in seconds: whole ones in version 2, hundredths in version 3."""
    addresses: tuple[Address, ...]
