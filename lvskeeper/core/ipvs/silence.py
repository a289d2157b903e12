"""Decide from the kernel's counters which real servers leave their clients without a reply.

A kernel acknowledges the first packet of a TCP connection and each request at once, whatever its
program does. So packets without any reply mean that the server is not reached, or that something
drops its replies. If replies pass, and clients repeat their first packet anyway, the replies are
lost between IPVS and the client.

UDP needs no reply. With UDP, only a server that has answered before can fall silent.
"""

from collections.abc import Collection, Hashable, Iterator
from enum import Enum
from typing import Final, NamedTuple, final

from msgspec import Struct

UPDATES: Final = 2
"""How many updates of the counters must show new packets and no sign of life.

A single update may fall between a packet and its reply.
"""
SILENT_TIMEOUT: Final = 3.0
"""Seconds from the first unanswered packet; the kernel updates its counters every 2 s."""
HANDSHAKE_TIMEOUT: Final = 6.0
"""Seconds. A client repeats its first packet after 1, 3 and 7 s."""
UDP_TIMEOUT: Final = 10.0
"""Seconds that a program may need for its reply."""
VERDICT_TIMEOUT: Final = 30.0
"""Seconds without a packet after which a server is no longer called silent."""
BARE: Final = 84
"""Bytes. Longest packet of a handshake: 60 with IPv4, 80 with IPv6."""
BARE_IPV4_REPLY: Final = 64
"""Bytes. A short answer with its four bare packets stays below :data:`BARE` on average."""
UDP_SHARE: Final = 4
"""A UDP service expects replies if a server has sent one for this many packets."""


@final
class Traffic(NamedTuple):
    """Totals of a real server since it was added to the kernel."""

    connections: int = 0
    packets_in: int = 0
    packets_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0


@final
class Symptom(Enum):
    """What happens to the clients of a real server."""

    SILENT = "it receives packets, and no reply comes back"
    UNFINISHED = "it replies, but no connection is completed: the replies do not reach the clients"


@final
class UnansweredTraffic(Struct):
    """The traffic of a real server since its last sign of life."""

    base: Traffic
    """The totals at the last sign of life."""
    since: float
    """When the first packet arrived after the last sign of life."""
    replied: bool
    """Whether replies were seen, but no completed connection."""
    streams: bool
    """Whether the protocol acknowledges every packet, as TCP and SCTP do."""
    total: Traffic = Traffic()
    updates: int = 0
    last: float = 0.0
    several: bool = False
    """Whether the packets are known to be of more than one client."""

    @property
    def new(self) -> Traffic:
        """The traffic since the last sign of life."""
        return _difference(self.base, self.total)

    def symptom(self, now: float) -> Symptom | None:
        """Return what the counters alone show at the time *now*."""
        new, lasted = self.new, now - self.since
        if self.updates < UPDATES:
            return None
        if self.replied:
            # Rule out three other causes. A server that refuses connections also sends one reply
            # per packet, but its clients do not repeat their SYN. A SYN flood does not repeat its
            # SYNs either. And a client that only tests the port acknowledges the reply, so it sends
            # more packets than the server.
            repeated = new.packets_in >= 2 * new.connections > 2
            lost = self.streams and repeated and new.packets_out >= new.packets_in
            return Symptom.UNFINISHED if lost and lasted >= HANDSHAKE_TIMEOUT else None
        if self.streams:
            # Packets that end a connection need no reply.
            has_requests = new.connections > 0 or not _is_bare(new.packets_in, new.bytes_in)
            return Symptom.SILENT if has_requests and lasted >= SILENT_TIMEOUT else None
        answers = self.base.packets_out * UDP_SHARE >= self.base.packets_in > 0
        return Symptom.SILENT if answers and lasted >= UDP_TIMEOUT else None

    @property
    def needs_clients(self) -> bool:
        """Whether a single client could be the cause, by ignoring replies or sending nonsense.

        Unlike a real client, a port scan does not repeat its first packets.
        """
        new = self.new
        return self.replied or not self.streams or new.packets_in <= new.connections


class Found(NamedTuple):
    """A real server that leaves its clients without a reply."""

    symptom: Symptom
    since: float
    new: Traffic


@final
class SilenceDetector[K: Hashable]:
    """Follows the counters of real servers; only those under suspicion take memory."""

    def __init__(self) -> None:
        self._suspects: dict[K, UnansweredTraffic] = {}

    @property
    def suspects(self) -> Collection[K]:
        """The real servers without a sign of life since their last packets."""
        return self._suspects

    def on_change(
        self,
        key: K,
        before: Traffic,
        after: Traffic,
        now: float,
        *,
        active: int,
        streams: bool,
        ipv4: bool = False,
    ) -> bool:
        """Handle changed totals of a real server; return whether it serves clients.

        *active* is the number of its open connections.
        """
        new = _difference(before, after)
        replied = new.packets_out > 0
        bare_reply = BARE_IPV4_REPLY if ipv4 else BARE
        are_requests_bare = _is_bare(new.packets_in, new.bytes_in)
        bare = are_requests_bare and _is_bare(new.packets_out, new.bytes_out, bare_reply)
        if min(new) < 0 or (replied and (active or not bare or not streams)):
            # The server's counters were zeroed, or it is healthy.
            self._suspects.pop(key, None)
            return replied
        if new.packets_in == 0:
            return False
        found = self._suspects.get(key)
        if found is None or replied != found.replied:
            found = self._suspects[key] = UnansweredTraffic(before, now, replied, streams)
        found.total, found.last = after, now
        found.updates += 1
        return False

    def forget(self, key: K) -> None:
        """Drop what is known of a real server, because it has left the table meanwhile."""
        self._suspects.pop(key, None)

    def candidates(self, now: float) -> Iterator[tuple[K, UnansweredTraffic]]:
        """Yield the real servers for which :meth:`on_clients` must decide."""
        for key, unanswered in self._suspects.items():
            if unanswered.needs_clients and not unanswered.several and unanswered.symptom(now):
                yield key, unanswered

    def on_clients(self, key: K, *, several: bool) -> None:
        """Handle whether *several* clients send packets to a real server in vain."""
        if not several:
            self._suspects.pop(key, None)
        elif (found := self._suspects.get(key)) is not None:
            found.several = True

    def poll(self, now: float) -> dict[K, Found]:
        """Return all real servers that leave their clients without a reply."""
        for key in [
            key
            for key, unanswered in self._suspects.items()
            if now - unanswered.last > VERDICT_TIMEOUT
        ]:
            del self._suspects[key]
        return {
            key: Found(symptom, unanswered.since, unanswered.new)
            for key, unanswered in self._suspects.items()
            if (unanswered.several or not unanswered.needs_clients)
            and (symptom := unanswered.symptom(now))
        }


def _difference(before: Traffic, after: Traffic) -> Traffic:
    return Traffic(*[new - old for old, new in zip(before, after, strict=True)])


def _is_bare(packets: int, size: int, longest: int = BARE) -> bool:
    """Return whether *packets* have no content: they only open, confirm or end connections."""
    return size <= packets * longest
