"""Proves that IPVS's sync messages reach the peer, and sends a new peer the open connections."""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from itertools import takewhile
from math import inf
from typing import Final, final

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, Timeouts
from lvskeeper.core.ipvs.sync_messages import (
    OpenConnection,
    decode_beat,
    encode_beat,
    encode_connections,
)
from lvskeeper.core.ipvs.sync_peers import Gap, SyncPeers
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Protocol
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.ipvs.proc import count_packets, open_connections
from lvskeeper.kernel.ipvs.sync_socket import SyncSocket
from lvskeeper.kernel.netlink.rtnetlink import is_own_address

FILL_TIMEOUT: Final = 60.0
"""Timeout in seconds for listing the connections; a stop does not wait for the listing."""
IDLE_TIMEOUT: Final = 900.0
"""Seconds in which a connection sends a packet or expires, with the default timeout."""


@final
class IpvsLink:
    """The link of one sync daemon. Raises ``OSError`` if its interface is missing."""

    def __init__(self, daemon: SyncDaemon) -> None:
        self.daemon = daemon
        self._socket = SyncSocket(daemon)
        self._peers = SyncPeers(int.from_bytes(os.urandom(8)), time.monotonic())
        self._packets = count_packets()
        self._informed_since = time.monotonic()
        """This director may have missed the end of a connection without a packet since then."""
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

    def exchange_beats(self, *, ready: bool) -> None:
        """Read the peers' beats, and send one; *ready* is whether the sync daemons run."""
        sync_id = self.daemon.sync_id
        beats = (decode_beat(sync_id, data) for data in self._socket.receive())
        now, before, self._packets = time.monotonic(), self._packets, count_packets()
        self._peers.on_beats(filter(None, beats), now)
        if self._packets != before:
            self._peers.on_forwarded(now)
        with contextlib.suppress(OSError):  # link down or firewalled; missing beats show it
            self._socket.send(encode_beat(sync_id, self._peers.beat(ready=ready)))

    async def fill_peers(
        self,
        spec: DirectorSpec,
        timeouts: Callable[[], Timeouts],
        *,
        serving: bool,
        carries_nat: bool = False,
        split_since: float = inf,
    ) -> None:
        """Send the connections to peers that lack them, unless this backup has only copies.

        With *carries_nat*, only IPVS knows the connections through NAT.
        Since *split_since*, this director has been master of the same part of the instances.

        An outdated entry would revive a closed connection at the peer, which counts for its limits.
        """
        if not (nodes := self._peers.unfilled()):
            return
        began, gap = time.monotonic(), self._peers.gap_of(nodes)
        if serving:
            # A peer that was only cut off may have served the same VIPs, and know better.
            nat_since = self._informed_since if carries_nat and not gap else inf
            listed = takewhile(lambda _: not self._closed, open_connections(FILL_TIMEOUT))
            uncopied = _uncopied_connections(
                spec, listed, timeouts(), gap=gap, nat_since=nat_since, split_since=split_since
            )
            found = await asyncio.to_thread(list, uncopied)
            if self._closed:
                return
            self._cut_at = began if time.monotonic() - began >= FILL_TIMEOUT else -inf
            messages = encode_connections(self.daemon.sync_id, found)
            await asyncio.to_thread(self._socket.send_slowly, messages)
        elif gap:
            self._informed_since = began
        self._peers.on_filled(nodes, time.monotonic())

    def close(self) -> None:
        """Close the socket."""
        self._closed = True
        self._socket.close()


def _uncopied_connections(
    spec: DirectorSpec,
    listed: Iterable[tuple[Protocol, DestKey, DestKey, DestKey, int]],
    timeouts: Timeouts,
    *,
    gap: Gap | None,
    nat_since: float,
    split_since: float,
) -> Iterator[OpenConnection]:
    """Yield the *listed* connections that conntrackd does not copy.

    One through NAT must have been used after *nat_since*, and this director must have its VIP.
    """
    services, is_held = ServiceLookup(spec), cache(is_own_address)
    lifetimes = {Protocol.TCP: timeouts.tcp, Protocol.UDP: timeouts.udp}
    for protocol, client, virtual, server, left in listed:
        if (connection := services.connection(protocol, client, virtual, server)) is None:
            continue
        used_at = time.monotonic() + left - lifetimes.get(protocol, IDLE_TIMEOUT)
        if connection.forward in TRANSLATING:
            is_recent = used_at + 1 > nat_since  # the kernel rounds down
            if is_recent and _can_be_sent(connection) and is_held(virtual.address):
                yield connection
        elif gap is None or gap.needs_sending(
            used_at,
            is_held=bool(connection.fwmark) or is_held(virtual.address),  # a mark needs no address
            split_since=split_since,
        ):
            yield connection


def _can_be_sent(connection: OpenConnection) -> bool:
    """Return false for a connection through NAT that must follow with its next packet.

    The listing has no firewall mark, and a wrong guess binds the entry to another service. A UDP
    flow would never leave a server that enters the peer's IPVS later than its entry.
    """
    return not connection.fwmark and connection.protocol is not Protocol.UDP
