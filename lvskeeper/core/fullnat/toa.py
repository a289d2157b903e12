"""Which connections carry the client's address as a TCP option (TOA), and in which form."""

from collections.abc import Mapping
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.units import Address

OFF: Final = 0
USUAL: Final = 254
"""Kind of the option for IPv4, and for IPv6 as DPVS and lvskeeper have it."""
FORK: Final = 253
"""Kind for IPv6 as the FULLNAT kernels have it."""

type ServerPlace = tuple[ServiceKey, Address, int]
"""A real server of a virtual service: its address and port."""


@final
class ToaTables(Struct, frozen=True):
    """What the eBPF programs of a director need."""

    local: frozenset[Address] = frozenset()
    """All LIPs: clients must not send the option through any of them."""
    services: Mapping[ServiceKey, int] = field(default_factory=dict)
    """Kind of the option for IPv6 clients, by service."""
    exceptions: Mapping[ServerPlace, int] = field(default_factory=dict)
    """Kind of the option for real servers that differ from their service; ``OFF`` for none."""
