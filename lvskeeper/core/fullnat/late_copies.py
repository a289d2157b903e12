"""Drops late copies of TCP segments, which reset FULLNAT connections before Linux 6.1.

Conntrack of these kernels calls a segment invalid if it was acknowledged long ago, and so does not
translate it. The director then answers a server's segment with a reset, and a server a client's.
"""

from typing import Final, final

from msgspec import Struct

from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    INPUT_PRIORITY,
    MEMBER,
    Chain,
    Container,
    Rule,
    Slot,
    address_slot,
)
from lvskeeper.units import Address

TRANSLATED_SINCE: Final = "6.1"
"""The first Linux that translates such segments (``NFCT_TCP_IGNORE``)."""

# The other invalid segments belong to no entry, and their reset tells the sender so.
_LATE: Final = "ct state invalid tcp flags & (fin | syn | rst) == 0"
_CHAIN: Final = Chain(
    "late",
    (
        Rule(f"{_LATE} ip daddr @late4 drop", ("@late4", "drop")),
        Rule(f"{_LATE} ip6 daddr @late6 drop", ("@late6", "drop")),
    ),
    f"filter input {INPUT_PRIORITY + 4}",  # after the hold, which counts what it drops
)


@final
class LateCopies(Struct, frozen=True):
    """The LIPs and VIPs to which late copies are dropped."""

    addresses: frozenset[Address] = frozenset()

    def containers(self) -> tuple[Container, ...]:
        """Return the sets."""
        return (CONTAINERS["late4"], CONTAINERS["late6"]) if self.addresses else ()

    def chains(self) -> tuple[Chain, ...]:
        """Return the chain."""
        return (_CHAIN,) if self.addresses else ()

    def elements(self) -> dict[Slot, str]:
        """Return the elements of the sets."""
        return {address_slot("late", address): MEMBER for address in self.addresses}
