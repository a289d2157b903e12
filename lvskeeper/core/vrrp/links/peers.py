"""What the heartbeats of the other directors have said."""

from collections.abc import Iterator
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.links.heartbeat import Detail, Heartbeat, UnitReport
from lvskeeper.core.vrrp.links.numbers import Numbers
from lvskeeper.core.vrrp.links.spec import MIN_INTERVAL, MISSED

MAX_SESSIONS: Final = 256
"""Sessions that are remembered, so that their heartbeats cannot be replayed."""
REPORT_TIMEOUTS: Final = 2
"""A report lasts this many timeouts of its peer; then a reload has removed its instance there."""
FRESH_TIMEOUT: Final = 3.0
"""Seconds for which an echo proves that a session is running now."""


@final
class Arrival(NamedTuple):
    """The last heartbeat of a peer on one link."""

    serial: int
    sent: float
    received: float


@final
class Reported(NamedTuple):
    """What a peer has said of an instance, and when that arrived."""

    report: UnitReport
    detail: Detail
    received: float

    @property
    def passed_at(self) -> float:
        """When its links were last known to work, except the failed ones."""
        return self.received - self.report.age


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
        self.latest = -inf
        """When the last heartbeat was sent that it has received on any link."""
        self.datagrams: Final[dict[str, float]] = {}
        """By link, when its last heartbeat arrived there as UDP."""
        self.numbers: Final[dict[int, int]] = {}
        """The numbers of its instances by their second numbers."""
        self.has_news = False
        """Whether a report has changed since the reader last cleared this."""
        self._reports: dict[int, Reported] = {}
        self._serial = self._content_serial = -1

    @property
    def timeout(self) -> float:
        """Seconds without a heartbeat after which it is gone."""
        return (MISSED + 1) * max(self.interval, MIN_INTERVAL)

    @property
    def echoed(self) -> float:
        """When it last received a heartbeat of this director, or could first have done so."""
        return max([self.since, *self.echoes.values()])

    @property
    def last_sent(self) -> float:
        """When it sent the latest heartbeat that has arrived, on its own clock."""
        return max(last.sent for last in self.arrivals.values())

    def is_alive(self, now: float) -> bool:
        """Return whether its heartbeats arrive on any link."""
        return now - self.received <= self.timeout

    def is_fresh(self, now: float) -> bool:
        """Return whether it has echoed a recent heartbeat, which no replay of old ones can do."""
        return any(now - sent <= FRESH_TIMEOUT for sent in (self.latest, *self.echoes.values()))

    def report(self, own: Numbers, now: float) -> Reported | None:
        """Return its report on the instance that has one of the numbers *own*."""
        other = self.numbers.get(own.second, own.first) if own.second else own.first
        for number in (own.first, other):
            found = self._reports.get(number)
            if found and now - found.received <= REPORT_TIMEOUTS * self.timeout:
                return found
        return None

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

    def has_gone_back(self, link: str, heartbeat: Heartbeat, echo: float | None) -> bool:
        """Return whether a heartbeat has a used serial but a new *echo*, as after a VM's revert."""
        last = self.arrivals.get(link)
        if last is None or echo is None or heartbeat.serial >= last.serial:
            return False
        return echo > max(self.echoes.values(), default=inf)

    def take_content(self, heartbeat: Heartbeat, now: float) -> bool:
        """Note the reports in *heartbeat*; return whether it is the first copy with content."""
        if heartbeat.serial <= self._content_serial or not (heartbeat.reports or heartbeat.adverts):
            return False
        self._content_serial = heartbeat.serial
        for report, detail in zip(heartbeat.reports, heartbeat.details, strict=False):
            reported = Reported(report, detail, now)
            for number in report.instances:
                known = self._reports.get(number)
                if known is None or known.detail != detail:
                    self.has_news = True
                self._reports[number] = reported
            self.numbers.update(zip(detail.second_numbers, report.instances, strict=False))
        return True


@final
class Peers:
    """The present session of each other director."""

    def __init__(self) -> None:
        self._sessions: dict[int, Peer] = {}
        self.by_node: Final[dict[int, Peer]] = {}

    def on_heartbeat(
        self, link: str, heartbeat: Heartbeat, echo: float | None, now: float
    ) -> Peer | None:
        """Return the sender of *heartbeat*; ``None`` if it is a repetition, or may be a replay.

        *echo* is when this director sent the last heartbeat that the sender has received.
        """
        peer = self._sessions.pop(heartbeat.session, None)
        if peer is None or peer.has_gone_back(link, heartbeat, echo):
            peer = Peer(heartbeat.node, heartbeat.session, now)
        self._sessions[peer.session] = peer
        if len(self._sessions) > MAX_SESSIONS:
            del self._sessions[next(iter(self._sessions))]
        if not peer.on_heartbeat(link, heartbeat, now):
            return None
        if echo is not None:
            peer.echoes[link] = echo
        present = self.by_node.get(peer.node, peer)
        if present is not peer and present.is_alive(now) and not peer.is_fresh(now):
            return None
        self.by_node[peer.node] = peer
        return peer

    def alive(self, now: float) -> Iterator[Peer]:
        """Yield the directors whose heartbeats arrive."""
        return (peer for peer in self.by_node.values() if peer.is_alive(now))
