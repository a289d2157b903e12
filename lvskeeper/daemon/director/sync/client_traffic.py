"""Notices clients, here and on the peer. The counters of IPVS miss copied connections."""

import asyncio
import contextlib
from typing import final

from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.copy_events import WrittenCopies
from lvskeeper.kernel.ipvs.proc import count_packets
from lvskeeper.kernel.network.ip_signs import MAX_WATCHED, TrafficTap
from lvskeeper.units import Address


def _virtual_addresses(spec: DirectorSpec) -> tuple[set[Address], bool]:
    """Return the addresses that clients call, and whether firewall marks may cover more."""
    keys = [key for virtual in spec.virtual_servers for key in virtual.keys]
    addresses = {key.address for key in keys if not key.fwmark}
    if has_marks := any(key.fwmark for key in keys):
        addresses.update(spec.moving)
    return addresses, has_marks


@final
class ClientTraffic:
    """Watches the traffic to the virtual servers, which costs time for each packet."""

    def __init__(self) -> None:
        self.spec: DirectorSpec | None = None
        """The configuration that it watches."""
        self._tap: TrafficTap | None = None
        self._packets: int | None = None

    def start(self, spec: DirectorSpec) -> None:
        """Watch from now on, unless it already does."""
        if self.spec is not None:
            return
        self.spec = spec
        addresses, has_marks = _virtual_addresses(spec)
        # IPVS counts this machine's own requests too, so it only stands in for the tap.
        self._packets = count_packets() if has_marks or len(addresses) > MAX_WATCHED else None
        with contextlib.suppress(OSError):
            self._tap = TrafficTap(None, addresses)

    def has_arrived(self) -> bool:
        """Return whether a packet has come; without a tap, a master counts as serving."""
        if self.spec is None:
            return False
        if self._tap is None or any(self._tap.read()):
            return True
        return self._packets is not None and count_packets() != self._packets

    async def stop(self) -> None:
        """Close the tap, which blocks for some milliseconds."""
        tap, self._tap, self.spec = self._tap, None, None
        if tap is not None:
            await asyncio.to_thread(tap.close)


@final
class PeerClients:
    """Finds clients among the peer's entries; any master sends its own DNS queries and logs too."""

    def __init__(self) -> None:
        self._listener: WrittenCopies | None = None

    def start(self) -> None:
        """Listen from now on. If that fails, the peer counts as having no clients."""
        with contextlib.suppress(OSError):
            self._listener = self._listener or WrittenCopies()

    def take(self, spec: DirectorSpec, *, has_entries: bool) -> bool:
        """Return whether a client's entry has come since the last call.

        *has_entries* says whether conntrackd has received any entry in that time.
        """
        destinations = self._listener.take() if self._listener else ()
        if not has_entries:  # lvskeeper changes copies too
            return False
        addresses, has_marks = _virtual_addresses(spec)
        return any(has_marks or address in addresses for address in destinations)

    def stop(self) -> None:
        """Stop listening."""
        listener, self._listener = self._listener, None
        if listener is not None:
            listener.close()
