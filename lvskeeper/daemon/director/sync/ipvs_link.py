"""Proves that IPVS's sync messages reach the peer, and sends a new peer the open connections."""

import asyncio
import contextlib
import os
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import starmap, takewhile
from math import inf
from typing import Final, final

from lvskeeper.core.ipvs.kernel_info import SyncDaemon
from lvskeeper.core.ipvs.sync_messages import (
    OpenConnection,
    decode_beat,
    encode_beat,
    encode_connections,
)
from lvskeeper.core.ipvs.sync_peers import SyncPeers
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
        self._peers = SyncPeers(int.from_bytes(os.urandom(8)), _now())
        self._met: set[int] = set()
        """The peers that last got the connections; a restarted one has a new id."""
        self._closed = False
        self._cut_at = -inf

    @property
    def is_partial(self) -> bool:
        """Whether a peer may lack idle connections, because their listing took too long."""
        return _now() < self._cut_at + IDLE_TIMEOUT

    @property
    def works(self) -> bool | None:
        """Whether this director and a peer have each other's connections; ``None`` if unknown."""
        return self._peers.are_in_step(_now())

    def exchange_beats(self, *, ready: bool) -> None:
        """Read the peers' beats, and send one; *ready* is whether the sync daemons run."""
        sync_id = self.daemon.sync_id
        beats = (decode_beat(sync_id, data) for data in self._socket.receive())
        self._peers.on_beats(filter(None, beats), _now())
        with contextlib.suppress(OSError):  # link down or firewalled; missing beats show it
            self._socket.send(encode_beat(sync_id, self._peers.beat(ready=ready)))

    async def fill_peers(self, spec: DirectorSpec, *, serving: bool, with_nat: bool) -> None:
        """Send the connections to peers that lack them, unless this backup has only copies."""
        if not (nodes := self._peers.unfilled()):
            return
        if serving:
            # A peer that was only cut off may have served the same VIPs, and know better.
            with_nat &= not self._met.issuperset(nodes)
            began = _now()
            listed = takewhile(lambda _: not self._closed, open_connections(FILL_TIMEOUT))
            uncopied = _uncopied_connections(spec, listed, with_nat=with_nat)
            found = await asyncio.to_thread(list, uncopied)
            if self._closed:
                return
            self._cut_at = began if _now() - began >= FILL_TIMEOUT else -inf
            messages = encode_connections(self.daemon.sync_id, found)
            await asyncio.to_thread(self._socket.send_slowly, messages)
        self._met = set(nodes)
        self._peers.on_filled(nodes, _now())

    def close(self) -> None:
        """Close the socket."""
        self._closed = True
        self._socket.close()


def _uncopied_connections(
    spec: DirectorSpec,
    listed: Iterable[tuple[Protocol, DestKey, DestKey, DestKey]],
    *,
    with_nat: bool,
) -> Iterator[OpenConnection]:
    """Yield the *listed* connections through DR and TUN, and *with_nat* some through NAT."""
    services = ServiceLookup(spec)
    # The entries of the peer's VIPs may be outdated here, and would replace its own.
    is_held = cache(is_own_address)
    for connection in filter(None, starmap(services.connection, listed)):
        if connection.forward not in TRANSLATING or (
            with_nat and _can_be_sent(connection) and is_held(connection.virtual.address)
        ):
            yield connection


def _can_be_sent(connection: OpenConnection) -> bool:
    """Return false for a connection through NAT that must follow with its next packet.

    The listing has no firewall mark, and a wrong guess binds the entry to another service. A UDP
    flow would never leave a server that enters the peer's IPVS later than its entry.
    """
    return not connection.fwmark and connection.protocol is not Protocol.UDP


def _now() -> float:
    return asyncio.get_running_loop().time()
