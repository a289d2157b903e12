"""Proves that IPVS's sync messages reach the peer, and sends a new peer the open connections."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Iterator
from functools import cache
from itertools import takewhile
from math import inf
from typing import Final, final

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, Timeouts
from lvskeeper.core.ipvs.sync_messages import (
    ListedConnection,
    OpenConnection,
    decode_beat,
    encode_beat,
    encode_connections,
)
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey
from lvskeeper.core.sync.ownership.ipvs_transfer import IpvsTransfer, Selection, last_use
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.director.sync.tracked_connections import read_split
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.ipvs.proc import (
    LISTING_TIMEOUT,
    count_packets,
    open_connections,
    recent_entries,
)
from lvskeeper.kernel.ipvs.sync_socket import SyncSocket
from lvskeeper.kernel.netlink.rtnetlink import is_own_address

FILL_TIMEOUT: Final = 60.0
"""Timeout in seconds for listing the connections; a stop does not wait for the listing."""
BUFFER_TIME: Final = 4.0
"""Seconds; the kernel collects its messages for up to 3, and the listing rounds."""


@final
class IpvsLink:
    """The link of one sync daemon. Raises ``OSError`` if its interface is missing."""

    def __init__(self, daemon: SyncDaemon) -> None:
        self.daemon = daemon
        self._socket = SyncSocket(daemon)
        self._transfer = IpvsTransfer(secrets.randbits(64), count_packets(), time.monotonic())
        self._closed = False
        self._partial_until = -inf

    @property
    def is_partial(self) -> bool:
        """Whether a peer may lack idle connections, because their listing took too long."""
        return time.monotonic() < self._partial_until

    @property
    def works(self) -> bool | None:
        """Whether this director and a peer have each other's connections; ``None`` if unknown."""
        return self._transfer.peers.are_in_step(time.monotonic())

    def exchange_beats(self, *, ready: bool, complete_since: float = inf) -> None:
        """Read the peers' beats, and send one; *ready* is whether the sync daemons run.

        If this director serves in a pair, *complete_since* is when IPVS last dropped connections.
        """
        sync_id, now = self.daemon.sync_id, time.monotonic()
        beats = (decode_beat(sync_id, data) for data in self._socket.receive())
        serves = complete_since < inf
        self._transfer.on_beats(filter(None, beats), count_packets(), now, serves=serves)
        beat = self._transfer.peers.beat(ready=ready, complete_since=complete_since)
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
        """Send the connections to peers that lack them; see :meth:`IpvsTransfer.select`."""
        transfer = self._transfer
        if transfer.unused_since is not None:
            await asyncio.to_thread(transfer.on_listing, self._listed(timeouts, LISTING_TIMEOUT))
        if transfer.needs_vips(split_since, time.monotonic()):
            split = await asyncio.to_thread(read_split, spec)
            transfer.on_peers_vips(split.elsewhere)
        began = time.monotonic()
        selection = transfer.select(
            split_since, count_packets(), began, serves=serving, with_nat=carries_nat
        )
        if selection is None:
            return
        found = await asyncio.to_thread(list, self._selected(selection, spec, timeouts))
        if not self._closed:
            is_cut = time.monotonic() - began >= FILL_TIMEOUT
            # By then, each connection has sent a packet, or has expired.
            self._partial_until = began + timeouts.tcp if is_cut else -inf
            messages = encode_connections(self.daemon.sync_id, found)
            await asyncio.to_thread(self._socket.send_slowly, messages)
            transfer.on_sent(selection.nodes, time.monotonic())

    def send_young(
        self,
        spec: DirectorSpec,
        timeouts: Timeouts,
        sent: set[tuple[DestKey, DestKey]],
        *,
        carries_nat: bool,
    ) -> None:
        """Send the connections that the kernel may not have sent yet, if their VIP has left.

        It blocks. It skips those in *sent*, and adds the others: a second message would reset the
        state that they have reached on the peer.
        """
        services = ServiceLookup(spec)
        is_held = cache(is_own_address)
        moving = set(spec.moving)
        found = []
        for is_handshake, entry in recent_entries(timeouts.tcp, BUFFER_TIME):
            vip = entry.virtual.address
            has_left = vip in moving and not is_held(vip)
            key = entry.client, entry.virtual
            if not has_left or key in sent:
                continue
            young = services.connection(entry.protocol, entry.client, entry.virtual, entry.server)
            if young is None:
                continue
            is_direct = young.forward not in TRANSLATING
            # The listing has no firewall mark, and a wrong guess binds NAT to another service.
            can_send_nat = carries_nat and not young.fwmark
            if is_direct or can_send_nat:
                found.append(young._replace(is_handshake=is_handshake))
                sent.add(key)
        with contextlib.suppress(OSError):  # link down or firewalled; missing beats show it
            self._socket.send_slowly(encode_connections(self.daemon.sync_id, found))

    def _listed(self, timeouts: Timeouts, limit: float) -> Iterator[tuple[ListedConnection, float]]:
        for entry in takewhile(lambda _: not self._closed, open_connections(limit)):
            yield entry, last_use(entry, timeouts, time.monotonic())

    def _selected(
        self, selection: Selection, spec: DirectorSpec, timeouts: Timeouts
    ) -> Iterator[OpenConnection]:
        services, is_held, moving = ServiceLookup(spec), cache(is_own_address), set(spec.moving)
        for entry, used_at in self._listed(timeouts, FILL_TIMEOUT):
            if self._transfer.is_current(entry, used_at, only_news=selection.only_news):
                connection = services.connection(*entry[:4])
                if connection and selection.has(connection, used_at, is_held, moving):
                    yield connection

    def close(self) -> None:
        """Close the socket."""
        self._closed = True
        self._socket.close()
