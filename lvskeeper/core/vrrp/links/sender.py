"""Makes the heartbeats of this director: which parts go over which links."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import count
from typing import Final, NamedTuple, final
from zlib import crc32

from msgspec.structs import replace

from lvskeeper.core.vrrp.links import heartbeat as wire
from lvskeeper.core.vrrp.links.comparison import passed_at
from lvskeeper.core.vrrp.links.evidence import Evidence
from lvskeeper.core.vrrp.links.heartbeat import CopiedAdvert, Detail, Heartbeat, UnitReport
from lvskeeper.core.vrrp.links.ip_test import LATE_ANSWER
from lvskeeper.core.vrrp.links.link import Link
from lvskeeper.core.vrrp.links.numbers import Numbers
from lvskeeper.core.vrrp.links.peers import Peers
from lvskeeper.core.vrrp.links.spec import MAX_INTERVAL, MISSED, WatchSpec
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.types import InstanceKey

OTHER_WAYS: Final = ""
"""Stands for all ways to the peers that are no link of an instance. They are not tested."""
MAX_CARRIERS: Final = 3
"""Links that carry the reports and adverts. With hundreds of VLANs, the others only get echoes."""
MAX_ELSEWHERE: Final = 4
"""Links whose neighbours one heartbeat names for them; more of them take turns."""


@final
class Send(NamedTuple):
    """Send *heartbeat* over *link*."""

    link: str
    heartbeat: Heartbeat


class _Alike(NamedTuple):
    """Instances that share a report."""

    links: tuple[str, ...]
    numbers: tuple[int, ...]
    detail: Detail


@final
class Sender:
    """The heartbeats of one session."""

    def __init__(self, session: int, peers: Peers) -> None:
        self._session: Final = session
        self._peers: Final = peers
        self._serials: Final = count()
        self._turn = 0

    def configure(self, spec: WatchSpec, numbers: Mapping[InstanceKey, Numbers]) -> None:
        """Continue with *spec*; *numbers* names each instance."""
        self._spec, self._numbers = spec, numbers
        self._parts: list[list[_Alike]] = [[]]
        # The directors may have other names for a link, but not other addresses on it.
        self._networks = {name: crc32(name.encode()) for unit in spec.units for name in unit.links}
        for key in sorted(numbers, key=numbers.__getitem__, reverse=True):
            self._networks[key.interface] = numbers[key].first
        self._known_networks = set(self._networks.values())

    def is_for(self, link: str, heartbeat: Heartbeat) -> bool:
        """Return False if *heartbeat* was made for another link of this director than *link*."""
        network = heartbeat.network
        return network == self._networks.get(link) or network not in self._known_networks

    def publish(
        self, own: Mapping[InstanceKey, Condition], evidence: Mapping[InstanceKey, Evidence]
    ) -> None:
        """Report the *own* conditions from now on, in parts that fit into a heartbeat."""
        groups: dict[tuple[tuple[str, ...], Detail], list[tuple[int, int]]] = {}
        for key, found in evidence.items():
            if not (named := self._numbers[key]).has_reports:
                continue
            tested = found.ip_test is not None and found.ip_test.has_result
            arrivals = found.has_adverts, found.has_mac_frames
            detail = Detail((), own[key], found.vouches, found.doubts, tested, *arrivals)
            groups.setdefault((found.unit.links, detail), []).append((named.first, named.second))
        self._parts, size, step = [[]], 0, wire.MAX_REPORTED - wire.REPORT_SIZE
        for (links, detail), members in groups.items():
            for at in range(0, len(members), step):
                numbers, seconds = zip(*members[at : at + step], strict=True)
                if (size := size + len(numbers) + wire.REPORT_SIZE) > wire.MAX_REPORTED:
                    self._parts.append([])
                    size = len(numbers) + wire.REPORT_SIZE
                whole = replace(detail, second_numbers=seconds)
                self._parts[-1].append(_Alike(links, numbers, whole))

    def reports(self, links: Mapping[str, Link], now: float) -> Iterator[Send]:
        """Yield the regular heartbeats."""
        self._turn += 1
        for number, part in enumerate(self._parts):
            reports = tuple(_report(alike, links, now) for alike in part)
            content = {"reports": reports, "details": tuple(alike.detail for alike in part)}
            yield from self._send(links, now, content, everywhere=not number)
        silent = [link for link in links.values() if not link.is_shared and link.known.hosts]
        if silent and any(self._peers.alive(now)):
            named = {link.name: link.known for link in self._in_turn(silent, MAX_ELSEWHERE)}
            yield from self._send(links, now, {"elsewhere": named})

    def copies(
        self, copies: Sequence[CopiedAdvert], links: Mapping[str, Link], now: float
    ) -> Iterator[Send]:
        """Yield the heartbeats with *copies*."""
        for at in range(0, len(copies), wire.MAX_ADVERTS):
            yield from self._send(
                links, now, {"adverts": tuple(copies[at : at + wire.MAX_ADVERTS])}
            )

    def from_virtual_mac(self, key: InstanceKey, device: str, now: float) -> Send:
        """Return a frame that shows whether the MAC address of the instance *key* passes."""
        empty = Heartbeat(self._spec.node, self._session, 0, now, self._spec.timing.interval)
        return Send(device, replace(empty, virtual_mac=self._numbers[key].first))

    def _send(
        self,
        links: Mapping[str, Link],
        now: float,
        content: Mapping[str, object],
        *,
        everywhere: bool = False,
    ) -> Iterator[Send]:
        """Yield one heartbeat for the carriers; with *everywhere*, an empty one for the others."""
        spec, peers = self._spec, [*self._peers.alive(now)]
        empty = Heartbeat(spec.node, self._session, next(self._serials), now, spec.timing.interval)
        latest = {peer.session: peer.last_sent for peer in peers}
        full = replace(empty, latest=latest, **content)
        up = [link for link in links.values() if link.up]
        carriers = {OTHER_WAYS: None, **{link.name: link for link in self._carriers(up, now)}}
        ways = {**carriers, **{link.name: link for link in up}} if everywhere else carriers
        for name, link in ways.items():
            hosts, gateways = link.known if link and everywhere else ((), ())
            heartbeat = replace(
                full if name in carriers else empty,
                echoes={
                    peer.session: last.sent for peer in peers if (last := peer.arrivals.get(name))
                },
                neighbours=hosts,
                gateways=gateways,
                network=self._networks[name] if link else 0,
                datagrams=tuple(
                    peer.session
                    for peer in peers
                    if name in peer.datagrams and now - peer.datagrams[name] <= LATE_ANSWER
                ),
            )
            yield Send(name, heartbeat)

    def _carriers(self, up: Sequence[Link], now: float) -> Sequence[Link]:
        """Return the links that work; if they are too few, the others take turns."""
        if len(up) <= MAX_CARRIERS:
            return up
        working = [link for link in up if now - link.echoed <= (MISSED + 1) * MAX_INTERVAL]
        return [*dict.fromkeys((*working, *self._in_turn(up, MAX_CARRIERS)))][:MAX_CARRIERS]

    def _in_turn(self, links: Sequence[Link], limit: int) -> Iterable[Link]:
        start = self._turn * limit % len(links)
        return [*links[start:], *links[:start]][:limit]


def _report(alike: _Alike, links: Mapping[str, Link], now: float) -> UnitReport:
    own, condition = [links[name] for name in alike.links if name in links], alike.detail.condition
    state = condition.master, condition.able, condition.impaired
    return UnitReport(alike.numbers, *state, unused=0, age=now - passed_at(own, now))
