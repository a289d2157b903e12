"""Decides which director sends a connection while each is master of some instances.

conntrackd sends the end of each entry that it owns. So only the director with the address may own
it: on the other, the entry gets no packets, and its expiry would end a connection that is in use.
"""

from typing import final

from msgspec import Struct

from lvskeeper.units import Address


@final
class Split(Struct, frozen=True):
    """Where the virtual addresses of VRRP are."""

    here: frozenset[Address]
    elsewhere: frozenset[Address]

    def serves(self, destination: Address, reply_destination: Address) -> bool | None:
        """Return whether a connection passes this director; ``None`` if no address shows that."""
        for address in (destination, reply_destination):
            if address in self.here or address in self.elsewhere:
                return address in self.here
        return None
