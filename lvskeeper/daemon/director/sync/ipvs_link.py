"""Proves that IPVS's sync messages reach the peer, and sends a new peer the open connections."""

import asyncio
import contextlib
import os
import time
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import filterfalse, takewhile
from math import inf
from typing import Final, final

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, Timeouts
from lvskeeper.core.ipvs.sync_messages import (
    OpenConnection,
    decode_beat,
    encode_beat,
    encode_connections,
)
from lvskeeper.core.ipvs.sync_peers import SyncPeers
from lvskeeper.core.ipvs.types import TRANSLATING, Protocol
from lvskeeper.daemon.director.sync.outdated_entries import (
    IDLE_TIMEOUT,
    ROUNDING,
    OutdatedEntries,
    last_use,
)
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.ipvs.proc import (
    LISTING_TIMEOUT,
    ListedConnection,
    count_packets,
    open_connections,
)
from lvskeeper.kernel.ipvs.sync_socket import SyncSocket
from lvskeeper.kernel.netlink.rtnetlink import is_own_address
from lvskeeper.units import Address

FILL_TIMEOUT: Final = 60.0
"""Timeout in seconds for listing the connections; a stop does not wait for the listing."""
NEXT_BEAT: Final = 1.5
"""Seconds after a beat in which the link may still have worked."""


@final
class IpvsLink:
    """The link of one sync daemon. Raises ``OSError`` if its interface is missing."""

    def __init__(self, daemon: SyncDaemon) -> None:
        self.daemon = daemon
        self._socket = SyncSocket(daemon)
        self._peers = SyncPeers(int.from_bytes(os.urandom(8)), time.monotonic())
        self._met: set[int] = set()
        """The peers that last got the connections; a restarted one has a new id."""
        self._failed_at, self._packets_then = time.monotonic(), count_packets()
        """When the link has failed at the latest, and IPVS's counter at that time."""
        self._informed_since = time.monotonic()
        """This director may have missed the end of a connection without a packet since then."""
        self._outdated = OutdatedEntries()
        self._transfer_since: float | None = None
        """After a full transfer: an entry without a message since this time is outdated."""
        self._peers_vips = set[Address]()
        """The addresses of VRRP that the peer had well before the link failed."""
        self._vips_since = inf
        self._closed = False
        self._cut_at = -inf

    @property
    def is_partial(self) -> bool:
        """Whether a peer may lack idle connections, because their listing took too long."""
        return time.monotonic() < self._cut_at + IDLE_TIMEOUT

    @property
    def works(self) -> bool | None:
        """Whether this director and a peer have each other's connections; ``None`` if unknown."""
        return self._peers.are_in_step(time.monotonic())

    def exchange_beats(self, *, ready: bool, complete_since: float = inf) -> None:
        """Read the peers' beats, and send one; *ready* is whether the sync daemons run.

        If this director serves in a pair, *complete_since* is when IPVS last dropped connections.
        """
        sync_id, now = self.daemon.sync_id, time.monotonic()
        beats = (decode_beat(sync_id, data) for data in self._socket.receive())
        self._peers.on_beats(filter(None, beats), now)
        if self._peers.follow_transfer(serves=complete_since < inf):
            self._transfer_since = self._failed_at
        if now < self._peers.in_step_at + NEXT_BEAT:
            self._failed_at, self._packets_then = now, count_packets()
        beat = self._peers.beat(ready=ready, complete_since=complete_since)
        with contextlib.suppress(OSError):  # link down or firewalled; missing beats show it
            self._socket.send(encode_beat(sync_id, beat))

    async def fill_peers(
        self,
        spec: DirectorSpec,
        timeouts: Timeouts,
        *,
        serving: bool,
        carries_nat: bool = False,
        split_since: float = inf,
    ) -> None:
        """Send the connections to peers that lack them, unless this backup has only copies.

        *carries_nat* is whether only IPVS knows the connections through NAT. Since *split_since*,
        this director has been master of the same part of the instances; ``inf`` if of all.

        An outdated entry would revive a closed connection at the peer, which counts for its limits.
        """
        await self._find_outdated(timeouts)
        await self._note_peers_vips(spec, split_since)
        if not (nodes := self._peers.unfilled()):
            return
        began, was_cut_off = time.monotonic(), self._met.issuperset(nodes)
        if serving:
            entries = takewhile(lambda _: not self._closed, open_connections(FILL_TIMEOUT))
            listed = (entry for entry in entries if entry not in self._outdated)
            if self._peers.are_complete(nodes):
                if split_since == inf and self._has_no_clients():
                    return  # a second master that is still cut off; VRRP will end that
                listed = (entry for entry in listed if self._is_news(entry, timeouts))
            # A peer that was only cut off may have served the same VIPs, and know better.
            sends_nat = carries_nat and not was_cut_off
            nat_from = self._informed_since + timeouts.tcp if sends_nat else inf
            only_held = was_cut_off and self._peers.is_before_failure(split_since)
            uncopied = _uncopied_connections(spec, listed, nat_from=nat_from, only_held=only_held)
            found = await asyncio.to_thread(list, uncopied)
            if self._closed:
                return
            self._cut_at = began if time.monotonic() - began >= FILL_TIMEOUT else -inf
            messages = encode_connections(self.daemon.sync_id, found)
            await asyncio.to_thread(self._socket.send_slowly, messages)
        elif was_cut_off:
            self._informed_since = began
        self._met = set(nodes)
        self._peers.on_filled(nodes, time.monotonic())

    async def _find_outdated(self, timeouts: Timeouts) -> None:
        since, self._transfer_since = self._transfer_since, None
        if since is not None:
            listed = open_connections(LISTING_TIMEOUT)
            await asyncio.to_thread(self._outdated.find, listed, timeouts, since)

    async def _note_peers_vips(self, spec: DirectorSpec, split_since: float) -> None:
        if time.monotonic() >= self._peers.in_step_at + NEXT_BEAT:
            return
        if not self._peers.is_before_failure(split_since):
            self._peers_vips, self._vips_since = set(), inf
        elif split_since != self._vips_since:
            vips = await asyncio.to_thread(lambda: set(filterfalse(is_own_address, spec.moving)))
            self._peers_vips, self._vips_since = vips, split_since

    def _is_news(self, entry: ListedConnection, timeouts: Timeouts) -> bool:
        """Return false if the peer has had *entry*, and no packet has come since the failure."""
        used_at = last_use(entry, timeouts)
        if entry.is_synced:
            return used_at > self._failed_at
        # With fast adverts, this connection may have begun within a second of the failure.
        return entry.virtual.address not in self._peers_vips or used_at + ROUNDING > self._failed_at

    def _has_no_clients(self) -> bool:
        return self._packets_then is not None and count_packets() == self._packets_then

    def close(self) -> None:
        """Close the socket."""
        self._closed = True
        self._socket.close()


def _uncopied_connections(
    spec: DirectorSpec,
    listed: Iterable[ListedConnection],
    *,
    nat_from: float = inf,
    only_held: bool = False,
) -> Iterator[OpenConnection]:
    """Yield the *listed* connections that conntrackd does not copy.

    One through NAT must expire after *nat_from*, and this director must have its VIP. With
    *only_held*, it must have that of DR and TUN too, unless a mark routes it without VRRP.
    """
    services, is_held, moving = ServiceLookup(spec), cache(is_own_address), set(spec.moving)
    for protocol, client, virtual, server, left, _ in listed:
        if (connection := services.connection(protocol, client, virtual, server)) is None:
            continue
        if connection.forward in TRANSLATING:
            is_recent = time.monotonic() + left + 1 > nat_from  # the kernel rounds down
            if is_recent and _can_be_sent(connection) and is_held(virtual.address):
                yield connection
        elif (
            not only_held
            or is_held(virtual.address)
            or (connection.fwmark and virtual.address not in moving)
        ):
            yield connection


def _can_be_sent(connection: OpenConnection) -> bool:
    """Return false for a connection through NAT that must follow with its next packet.

    The listing has no firewall mark, and a wrong guess binds the entry to another service. A UDP
    flow would never leave a server that enters the peer's IPVS later than its entry.
    """
    return not connection.fwmark and connection.protocol is not Protocol.UDP
