"""Finds out whether a machine that has claimed an address of this master still has it.

A second master claims its addresses only after it has taken them, and then stays quiet.
"""

import contextlib
from collections.abc import Iterable
from math import inf
from typing import Final, final

from lvskeeper.core.vrrp.announce import Place
from lvskeeper.kernel.network.address_probe import AddressProbe
from lvskeeper.units import format_address

INTERVAL: Final = 2.0
"""Seconds between two requests for an address."""
TRIES: Final = 3
"""Requests in a row without an answer, after which the other machine has given it up."""
MAX_PLACES: Final = 8
"""Addresses that are watched at a time; a second master has all of them."""


@final
class OtherHolders:
    """Asks for each claimed address by ARP or ND, until no other machine answers."""

    def __init__(self) -> None:
        self._tries: dict[Place, int] = {}
        self._probes: dict[Place, AddressProbe] = {}
        self._suspects: dict[Place, str] = {}
        """Only their answers count, because some routers answer for every address."""
        self._confirmed: set[Place] = set()
        self._polled_at = -inf

    def suspect(self, place: Place, mac: str) -> None:
        """Begin to ask for *place*, which the machine with *mac* has claimed."""
        if place in self._tries or len(self._tries) < MAX_PLACES:
            self._tries[place], self._suspects[place] = TRIES, mac

    def forget(self, place: Place) -> None:
        """Stop asking for *place*."""
        self._tries.pop(place, None)
        self._suspects.pop(place, None)
        self._confirmed.discard(place)
        if (probe := self._probes.pop(place, None)) is not None:
            probe.close()

    def poll(self, now: float) -> None:
        """Read the answers, and send the next requests when they are due."""
        if now - self._polled_at < INTERVAL:
            return
        self._polled_at = now
        for place in list(self._tries):
            self._read(place)
            if not self._tries[place]:
                self.forget(place)
                continue
            self._tries[place] -= 1
            with contextlib.suppress(OSError):  # the instance reports a missing interface
                self._probes[place] = AddressProbe(place.interface, place.address)

    def of(self, places: Iterable[Place]) -> tuple[str, ...]:
        """Return the *places* for which another machine answers, each with its MAC address."""
        return tuple(
            f"{format_address(place.address)} at MAC {self._suspects[place]}"
            for place in places
            if place in self._confirmed
        )

    def close(self) -> None:
        """Close all sockets."""
        for place in list(self._tries):
            self.forget(place)

    def _read(self, place: Place) -> None:
        if (probe := self._probes.pop(place, None)) is not None:
            with contextlib.closing(probe):
                if self._suspects[place] in {mac.hex(":") for mac in probe.holders()}:
                    self._tries[place] = TRIES
                    self._confirmed.add(place)
