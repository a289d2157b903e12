"""Decides which entries of IPVS a new or returning peer gets; IPVS sends one only on a packet.

A director misses the ends of connections while it is stopped or cut off. Such an entry would revive
its connection at the peer, where it counts for the server's limit. It stays in this kernel, because
a sync message can be lost.
"""

from collections.abc import Callable, Container, Iterable
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.sync_messages import Beat, ListedConnection, OpenConnection
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Protocol
from lvskeeper.core.sync.transfer.ipvs_peers import SyncPeers
from lvskeeper.units import Address

SCTP_TIMEOUT: Final = 900
"""Seconds for which IPVS keeps a silent association; no setting changes that."""
ROUNDING: Final = 1.5
"""Seconds by which two listings may differ for the same entry."""
NEXT_BEAT: Final = 1.5
"""Seconds after a beat in which the link may still have worked."""


@final
class Selection(NamedTuple):
    """What the peers *nodes* get."""

    nodes: set[int]
    only_news: bool
    """They serve, and still have what they had before the link failed."""
    only_held: bool
    """They may have served the VIPs that this director lacks, and know better."""
    nat_since: float
    """A connection through NAT needs a packet after this time; infinite if none is sent."""

    def has(
        self,
        connection: OpenConnection,
        used_at: float,
        is_held: Callable[[Address], bool],
        moving: Container[Address],
    ) -> bool:
        """Return whether they get *connection*; VRRP has the *moving* addresses."""
        vip, mark = connection.virtual.address, connection.fwmark
        if connection.forward not in TRANSLATING:
            return not self.only_held or is_held(vip) or bool(mark and vip not in moving)
        # The listing has no firewall mark, and a wrong guess binds the entry to another service.
        # A UDP flow would never leave a server that enters the peer's IPVS later than its entry.
        can_be_sent = not mark and connection.protocol is not Protocol.UDP
        return can_be_sent and used_at + 1 > self.nat_since and is_held(vip)


def last_use(entry: ListedConnection, timeouts: Timeouts, now: float) -> float:
    """Return when *entry*, which was just listed, had its last packet or message; rounded down."""
    lifetimes = {Protocol.TCP: timeouts.tcp, Protocol.UDP: timeouts.udp}
    return now + entry.left - lifetimes.get(entry.protocol, SCTP_TIMEOUT)


@final
class IpvsTransfer:
    """What the director *node* knows of its link. *packets* always is IPVS's counter, if known."""

    def __init__(self, node: int, packets: int | None, now: float) -> None:
        self.peers: Final = SyncPeers(node, now)
        self._peers_vips = set[Address]()
        """The addresses of VRRP that the peer had well before the link failed."""
        self.unused_since: float | None = None
        """Set after a transfer from the master, until :meth:`on_listing`."""
        self._met = set[int]()
        """The peers that last got the connections; a restarted one has a new id."""
        self._failed_at, self._packets_then = now, packets
        self._informed_since, self._vips_since = now, inf
        self._left_out: dict[tuple[Protocol, DestKey, DestKey], float] = {}

    def on_beats(
        self, beats: Iterable[Beat], packets: int | None, now: float, *, serves: bool
    ) -> None:
        """Note the *beats* since the last call."""
        self.peers.on_beats(beats, now)
        if self.peers.follow_transfer(serves=serves):
            self.unused_since = self._failed_at
        if now < self.peers.in_step_at + NEXT_BEAT:
            self._failed_at, self._packets_then = now, packets

    def on_listing(self, listed: Iterable[tuple[ListedConnection, float]]) -> None:
        """Note which entries, each with its :func:`last_use`, the master's transfer left out."""
        since, self.unused_since = self.unused_since or -inf, None
        self._left_out = {entry[:3]: used for entry, used in listed if used + ROUNDING < since}

    def needs_vips(self, split_since: float, now: float) -> bool:
        """Return true once when :meth:`on_peers_vips` must be called."""
        before = self._vips_since
        if now < self.peers.in_step_at + NEXT_BEAT:
            self._vips_since = split_since if self.peers.is_before_failure(split_since) else inf
        if self._vips_since == inf:
            self._peers_vips = set()
        return self._vips_since not in {before, inf}

    def on_peers_vips(self, addresses: Iterable[Address]) -> None:
        """Note the *addresses* of VRRP that this director lacks."""
        self._peers_vips = set(addresses)

    def select(
        self, split_since: float, packets: int | None, now: float, *, serves: bool, with_nat: bool
    ) -> Selection | None:
        """Return what to send now, and then to give to :meth:`on_sent`.

        Since *split_since*, this director has been master of the same part of the instances; it is
        infinite for all. *with_nat* is whether only IPVS knows the connections through NAT.
        """
        if not (nodes := self.peers.unfilled()):
            return None
        was_cut_off, only_news = self._met.issuperset(nodes), self.peers.are_complete(nodes)
        if not serves:
            self._informed_since = now if was_cut_off else self._informed_since
            self.on_sent(nodes, now)
            return None
        has_no_clients = packets is not None and packets == self._packets_then
        if only_news and split_since == inf and has_no_clients:
            return None  # a second master that is still cut off; VRRP will end that
        only_held = was_cut_off and self.peers.is_before_failure(split_since)
        nat_since = self._informed_since if with_nat and not was_cut_off else inf
        return Selection(nodes, only_news, only_held, nat_since)

    def is_current(self, entry: ListedConnection, used_at: float, *, only_news: bool) -> bool:
        """Return false if *entry* may have ended unnoticed; it has had no packet since then."""
        if abs(self._left_out.get(entry[:3], inf) - used_at) < ROUNDING:
            return False
        if not only_news or not (entry.is_synced or entry.virtual.address in self._peers_vips):
            return True
        # With fast adverts, an own connection may have begun within a second of the failure.
        return used_at + (0 if entry.is_synced else ROUNDING) > self._failed_at

    def on_sent(self, nodes: set[int], now: float) -> None:
        """Note that *nodes* have got all that they need."""
        self._met = nodes
        self.peers.on_filled(nodes, now)
