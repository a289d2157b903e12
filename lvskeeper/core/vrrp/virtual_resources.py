"""The addresses, routes and rules of a master, as plain values.

Numbers are the kernel's (``linux/if_addr.h``, ``linux/rtnetlink.h``, ``linux/fib_rules.h``). The
caller resolves names, such as routing table names, before it creates these objects.
"""

from typing import Final, final

from msgspec import Struct

from lvskeeper.units import NO_ADDRESS, Address, format_address

PROTOCOL: Final = 18
"""``RTPROT_KEEPALIVED``: marks lvskeeper's routes and rules, so that other programs ignore them."""
MAIN_TABLE: Final = 254
UNICAST: Final = 1
"""``RTN_UNICAST``."""
TO_TABLE: Final = 1
"""``FR_ACT_TO_TBL``."""


@final
class HeldAddress(Struct, frozen=True):
    """An address with its prefix length on a device."""

    address: Address
    prefix: int
    device: str
    scope: int = 0
    broadcast: Address = NO_ADDRESS
    label: str = ""
    peer: Address = NO_ADDRESS
    """Remote end of a point-to-point address; *prefix* is then the peer's."""
    flags: int = 0
    """``IFA_F_*`` in addition to the flags that lvskeeper always sets."""
    preferred: int | None = None
    """Seconds as a source of new connections: ``None`` is for ever, 0 never (deprecated)."""
    watched: bool = True
    """Whether to restore the address if another program removes it (not ``no_track``)."""

    @property
    def name(self) -> tuple[Address, int, str]:
        """The values by which the kernel distinguishes addresses."""
        return self.address, self.prefix, self.device

    @property
    def text(self) -> str:
        """The address with its prefix length, which is left out if it covers the whole address."""
        whole = self.prefix == len(self.address) * 8
        return format_address(self.address) + ("" if whole else f"/{self.prefix}")

    def __str__(self) -> str:
        return f"{format_address(self.address)}/{self.prefix} dev {self.device}"


@final
class Route(Struct, frozen=True):
    """A route with one next hop, or none."""

    destination: Address
    """All zeros with *prefix* 0 is the default route of its family."""
    prefix: int
    kind: int = UNICAST
    """``RTN_*``."""
    gateway: Address = NO_ADDRESS
    device: str = ""
    source: Address = NO_ADDRESS
    """Preferred source address (``src``)."""
    table: int = MAIN_TABLE
    metric: int = 0
    scope: int | None = None
    """``RT_SCOPE_*``; with ``None`` the next hop decides, as in ``ip``."""
    protocol: int = PROTOCOL
    tos: int = 0
    onlink: bool = False
    mtu: int = 0
    advmss: int = 0
    watched: bool = True

    def __str__(self) -> str:
        there = (
            "default" if not self.prefix else f"{format_address(self.destination)}/{self.prefix}"
        )
        via = f" via {format_address(self.gateway)}" if self.gateway else ""
        device = f" dev {self.device}" if self.device else ""
        table = f" table {self.table}" if self.table != MAIN_TABLE else ""
        return f"{there}{via}{device}{table}"


@final
class Rule(Struct, frozen=True):
    """A policy routing rule."""

    family: int
    """4 or 6."""
    priority: int
    source: Address = NO_ADDRESS
    source_prefix: int = 0
    destination: Address = NO_ADDRESS
    destination_prefix: int = 0
    iif: str = ""
    oif: str = ""
    fwmark: int | None = None
    fwmask: int = 0xFFFFFFFF
    tos: int = 0
    action: int = TO_TABLE
    """``FR_ACT_*``."""
    table: int = MAIN_TABLE
    watched: bool = True

    def __str__(self) -> str:
        source = f"{format_address(self.source)}/{self.source_prefix}" if self.source else "all"
        there = (
            f" to {format_address(self.destination)}/{self.destination_prefix}"
            if self.destination
            else ""
        )
        return f"{self.priority}: from {source}{there} lookup {self.table}"
