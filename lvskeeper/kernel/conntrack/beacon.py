"""A conntrack entry that no packet matches, and that conntrackd sends with all the others.

:mod:`lvskeeper.core.sync.ownership.missed_ends` says what its arrival proves.
"""

import contextlib
import secrets
from typing import Final, final

from lvskeeper.core.ipvs.types import Family
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import LASTING
from lvskeeper.kernel.conntrack.sentinel import marker
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError
from lvskeeper.netlink import attribute

ENTRY_TIMEOUT: Final = 86_400
"""Seconds until a new entry is needed. It is never renewed, because conntrackd would send that."""

_MARK: Final = 8
"""``CTA_MARK``, which holds the number."""
_KEY, _ENTRY = marker("127.0.0.2", ENTRY_TIMEOUT)  # conntrackd ignores 127.0.0.1
_FAILURES: Final = NetlinkError, NetlinkLostError, OperatorError


@final
class Beacon:
    """The entry, in the namespace of the first call. A failure only means that no beacon passes."""

    def __init__(self) -> None:
        self._conntrack: Final = ct.ConntrackClient()
        self.placed = False

    def place(self) -> None:
        """Create the entry with a new number, unless it exists."""
        with contextlib.suppress(*_FAILURES):
            if not self._conntrack.get(_KEY, Family.INET):
                number = attribute(_MARK, secrets.token_bytes(4))
                self._conntrack.try_to_create(_ENTRY + LASTING + number, Family.INET)
            self.placed = True

    def take(self) -> int | None:
        """Remove the entry, and return its number; ``None`` if there was none."""
        self.placed = False
        with contextlib.suppress(*_FAILURES):
            found = self._conntrack.get(_KEY, Family.INET)
            if found and self._conntrack.change(ct.CT_DELETE, _KEY, Family.INET):
                return int.from_bytes(found.get(_MARK, b"")) or None
        return None

    def close(self) -> None:
        """Remove an entry that this object has placed, and close the socket."""
        if self.placed:
            self.take()
        self._conntrack.close()
