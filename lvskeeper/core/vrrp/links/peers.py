"""What the heartbeats of the other directors have said."""

from collections.abc import Iterator
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.links.heartbeat import Heartbeat, Report
from lvskeeper.core.vrrp.links.spec import MIN_INTERVAL, MISSED

MAX_SESSIONS: Final = 256
"""Sessions that are remembered, so that their heartbeats cannot be replayed."""
REPORT_TIMEOUTS: Final = 2
"""A report lasts this many timeouts of its peer; then a reload has removed its instance there."""


@final
class Arrival(NamedTuple):
    """The last heartbeat of a peer on one link."""

    serial: int
    sent: float
    received: float


@final
class Peer:
    """Another director, from its start to its stop."""

    def __init__(self, node: int, session: int, now: float) -> None:
        self.node: Final = node
        self.session: Final = session
        self.since = now
        """When its heartbeats began, or came back."""
        self.received = -inf
        self.interval = MIN_INTERVAL
        self.arrivals: Final[dict[str, Arrival]] = {}
        self.echoes: Final[dict[str, float]] = {}
        """By link, when the last heartbeat was sent that it has echoed there."""
        self._reports: dict[int, tuple[Report, float]] = {}
        self._serial = self._content_serial = -1

    @property
    def timeout(self) -> float:
        """Seconds without a heartbeat after which it is gone."""
        return (MISSED + 1) * max(self.interval, MIN_INTERVAL)

    @property
    def echoed(self) -> float:
        """When it last received a heartbeat of this director, or could first have done so."""
        return max([self.since, *self.echoes.values()])

    def is_alive(self, now: float) -> bool:
        """Return whether its heartbeats arrive on any link."""
        return now - self.received <= self.timeout

    def report(self, instance: int, now: float) -> tuple[Report, float] | None:
        """Return its report on *instance*, and when that arrived."""
        found = self._reports.get(instance)
        return found if found and now - found[1] <= REPORT_TIMEOUTS * self.timeout else None

    def on_heartbeat(self, link: str, heartbeat: Heartbeat, now: float) -> bool:
        """Note the arrival of *heartbeat*; return False if it has arrived on *link* before."""
        last = self.arrivals.get(link)
        if last is not None and heartbeat.serial <= last.serial:
            return False
        self.arrivals[link] = Arrival(heartbeat.serial, heartbeat.sent, now)
        if heartbeat.serial > self._serial:
            if not self.is_alive(now):
                self.since, self._reports = now, {}
            self._serial, self.received, self.interval = heartbeat.serial, now, heartbeat.interval
        return True

    def take_content(self, heartbeat: Heartbeat, now: float) -> bool:
        """Note the reports in *heartbeat*; return whether it is the first copy with content."""
        if heartbeat.serial <= self._content_serial or not (heartbeat.reports or heartbeat.adverts):
            return False
        self._content_serial = heartbeat.serial
        for report in heartbeat.reports:
            self._reports.update(dict.fromkeys(report.instances, (report, now)))
        return True


@final
class Peers:
    """The present session of each other director."""

    def __init__(self) -> None:
        self._sessions: dict[int, Peer] = {}
        self.by_node: Final[dict[int, Peer]] = {}

    def on_heartbeat(self, link: str, heartbeat: Heartbeat, now: float) -> Peer | None:
        """Return the sender of *heartbeat*; ``None`` if it is a repetition."""
        peer = self._sessions.pop(heartbeat.session, None)
        peer = peer or Peer(heartbeat.node, heartbeat.session, now)
        self._sessions[peer.session] = peer
        if len(self._sessions) > MAX_SESSIONS:
            del self._sessions[next(iter(self._sessions))]
        if not peer.on_heartbeat(link, heartbeat, now):
            return None
        if peer.received >= self.by_node.get(peer.node, peer).received:
            self.by_node[peer.node] = peer
        return peer

    def alive(self, now: float) -> Iterator[Peer]:
        """Yield the directors whose heartbeats arrive."""
        return (peer for peer in self.by_node.values() if peer.is_alive(now))
