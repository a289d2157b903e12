"""Notices clients, and changes of copies. The counters of IPVS miss copied connections."""

import asyncio
import contextlib
from typing import final

from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.copy_events import DeletedCopies, WrittenCopies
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
class CopyEvents:
    """Listens for changes of copies. A listener that cannot be opened notices nothing."""

    def __init__(self) -> None:
        self._written: WrittenCopies | None = None
        self._deleted: DeletedCopies | None = None

    def follow(self, *, written: bool, deleted: bool) -> None:
        """Open the wanted listeners, and close the others."""
        self._written = _follow(self._written, WrittenCopies if written else None)
        self._deleted = _follow(self._deleted, DeletedCopies if deleted else None)

    def take_written(self, spec: DirectorSpec) -> bool:
        """Return whether a client's copy has come; any master also sends its own DNS queries."""
        if not (self._written and (destinations := set(self._written.take()))):
            return False
        addresses, has_marks = _virtual_addresses(spec)
        return has_marks or not addresses.isdisjoint(destinations)

    def take_deleted(self) -> bool:
        """Return whether the kernel has deleted the copy of an open connection."""
        return self._deleted is not None and self._deleted.take()


def _follow[Listener: (WrittenCopies, DeletedCopies)](
    listener: Listener | None, wanted: type[Listener] | None
) -> Listener | None:
    if wanted is not None:
        with contextlib.suppress(OSError):
            return listener or wanted()
    elif listener is not None:
        listener.close()
    return None
