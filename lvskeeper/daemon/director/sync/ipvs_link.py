"""Proves that IPVS's sync messages reach the peer, and sends a new peer the open connections."""

import asyncio
import contextlib
import os
import time
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import takewhile
from math import inf
from typing import Final, final

from lvskeeper.core.ipvs.kernel_info import SyncDaemon
from lvskeeper.core.ipvs.sync_messages import (
    OpenConnection,
    decode_beat,
    encode_beat,
    encode_connections,
)
from lvskeeper.core.ipvs.sync_peers import PEER_TIMEOUT, SyncPeers
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Protocol
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.ipvs.proc import open_connections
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
        self._met: set[int] = set()
        """The peers that last got the connections; a restarted one has a new id."""
        self._worked_at = -inf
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
        self._peers.on_beats(filter(None, beats), time.monotonic())
        if self.works:
            self._worked_at = time.monotonic()
        with contextlib.suppress(OSError):  # link down or firewalled; missing beats show it
            self._socket.send(encode_beat(sync_id, self._peers.beat(ready=ready)))

    async def fill_peers(
        self, spec: DirectorSpec, *, serving: bool, nat_timeout: float = 0, split_since: float = inf
    ) -> None:
        """Send the connections to peers that lack them, unless this backup has only copies.

        *nat_timeout* is IPVS's timeout for TCP, if only IPVS knows the connections through NAT.
        Since *split_since*, this director has been master of the same part of the instances.

        An outdated entry would revive a closed connection at the peer, which counts for its limits.
        """
        if not (nodes := self._peers.unfilled()):
            return
        began, was_cut_off = time.monotonic(), self._met.issuperset(nodes)
        if serving:
            # A peer that was only cut off may have served the same VIPs, and know better.
            nat_from = inf if was_cut_off or not nat_timeout else self._informed_since + nat_timeout
            # The link still counts as working for a while after it has failed.
            only_held = was_cut_off and split_since < self._worked_at - 2 * PEER_TIMEOUT
            listed = takewhile(lambda _: not self._closed, open_connections(FILL_TIMEOUT))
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

    def close(self) -> None:
        """Close the socket."""
        self._closed = True
        self._socket.close()


def _uncopied_connections(
    spec: DirectorSpec,
    listed: Iterable[tuple[Protocol, DestKey, DestKey, DestKey, int]],
    *,
    nat_from: float = inf,
    only_held: bool = False,
) -> Iterator[OpenConnection]:
    """Yield the *listed* connections that conntrackd does not copy.

    One through NAT must expire after *nat_from*, and this director must have its VIP. With
    *only_held*, it must have that of DR and TUN too, except for a mark, which needs no address.
    """
    services, is_held = ServiceLookup(spec), cache(is_own_address)
    for protocol, client, virtual, server, left in listed:
        if (connection := services.connection(protocol, client, virtual, server)) is None:
            continue
        if connection.forward in TRANSLATING:
            is_recent = time.monotonic() + left + 1 > nat_from  # the kernel rounds down
            if is_recent and _can_be_sent(connection) and is_held(virtual.address):
                yield connection
        elif not only_held or connection.fwmark or is_held(virtual.address):
            yield connection


def _can_be_sent(connection: OpenConnection) -> bool:
    """Return false for a connection through NAT that must follow with its next packet.

    The listing has no firewall mark, and a wrong guess binds the entry to another service. A UDP
    flow would never leave a server that enters the peer's IPVS later than its entry.
    """
    return not connection.fwmark and connection.protocol is not Protocol.UDP
