"""Decides which director sends a connection while each is master of some instances.

conntrackd sends the end of each entry that it owns. So only the director with the address may own
it: on the other, the entry gets no packets, and its expiry would end a connection that is in use.
conntrackd can only list the whole table. So for a *claim* it forgets everything, and the kernel
reports the right entries.
"""

from typing import Final, final

from msgspec import Struct

from lvskeeper.units import Address

TRANSFER_TIME: Final = 5.0
"""Seconds without a backlog, in which a returning peer gets the connections of its addresses."""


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


@final
class Claim:
    """This director's part, from a move or a listing at the time *since* until the next one."""

    def __init__(self, since: float, *, owes_all: bool = False) -> None:
        self.due_at, self.owes_all = since + TRANSFER_TIME, owes_all
        """True while the peer may lack the connections of an instance taken from this director."""
        self.split: Split | None = None
        self.sent: Split | None = None

    def postpone(self, now: float) -> None:
        """Note that the peer is not up to date."""
        self.due_at = max(self.due_at, now + TRANSFER_TIME)

    def reports(self, serves: bool | None, *, is_own: bool, has_ended: bool) -> bool:
        """Return whether to report an entry: at first all of its part, later as a refresh."""
        if self.split == self.sent:
            return bool(serves) and not has_ended
        return is_own if serves is None else serves
