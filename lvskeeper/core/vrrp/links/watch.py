"""The logic of ``watch_links`` for one director, without input and output.

The router process uses it like this::

    apply(watch.on_timer(router, links, now))          # at each heartbeat interval
    apply(watch.on_sent(adverts, now))                 # the router has sent adverts
    watch.on_advert(key, source, priority, now)        # the router has received one
    apply(watch.on_heartbeat(link, heartbeat, now))
    watch.on_answer(link, neighbour, now)
    watch.postpone(instance, now)                      # a take-over is due
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import count
from math import inf
from typing import Final, NamedTuple, TypeAlias, final

from lvskeeper.core.vrrp.links import heartbeat as wire
from lvskeeper.core.vrrp.links.comparison import Comparison, Condition, Rival
from lvskeeper.core.vrrp.links.copies import AdvertCopies
from lvskeeper.core.vrrp.links.heartbeat import CopiedAdvert, Heartbeat, Report
from lvskeeper.core.vrrp.links.link import MAX_NEIGHBOURS, Link
from lvskeeper.core.vrrp.links.peers import Peers
from lvskeeper.core.vrrp.links.spec import MAX_INTERVAL, MIN_INTERVAL, MISSED, Unit, WatchSpec
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.restraint import FIRST_ADVERT, Wait
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import Cause, Fault
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import Address

OTHER_WAYS: Final = ""
"""Stands for all ways to the peers that are no link of an instance. They are not tested."""
MAX_CARRIERS: Final = 3
"""Links that carry the reports and adverts. With hundreds of VLANs, the others only get echoes."""


@final
class Send(NamedTuple):
    """Send *heartbeat* over *link*."""

    link: str
    heartbeat: Heartbeat


@final
class Probe(NamedTuple):
    """Ask for the MAC addresses of *neighbours* on *link*."""

    link: str
    neighbours: tuple[Address, ...]


@final
class Apply(NamedTuple):
    """Give *event* to the instance *key*."""

    key: InstanceKey
    event: ev.Faulted | ev.Healed


@final
class Deliver(NamedTuple):
    """Give the instance *key* an advert whose original has not arrived."""

    key: InstanceKey
    advert: Advert
    source: Address


Effect: TypeAlias = Send | Probe | Apply | Deliver


@final
class LinkWatch:
    """The links of this director, its peers, and the decisions that follow from both."""

    def __init__(self, spec: WatchSpec, instances: Iterable[InstanceSpec], session: int) -> None:
        self._session: Final = session
        self._serials: Final = count()
        self.links: dict[str, Link] = {}
        self.peers: Final = Peers()
        self.copies: Final = AdvertCopies()
        self.comparisons: dict[Unit, Comparison] = {}
        self.faults: dict[InstanceKey, Fault] = {}
        """The faults that instances have because of their links."""
        self._turn = 0
        self.configure(spec, instances)

    def configure(self, spec: WatchSpec, instances: Iterable[InstanceSpec]) -> None:
        """Continue with another configuration."""
        self.spec = spec
        self._specs = {instance.key: instance for instance in instances}
        self.numbers = {key: instance.number for key, instance in self._specs.items()}
        keys: dict[int, list[InstanceKey]] = {}
        for key, number in self.numbers.items():
            keys.setdefault(number, []).append(key)
        # Instances that differ only in their interface cannot be found in a heartbeat.
        self._keys = {number: same[0] for number, same in keys.items() if len(same) == 1}
        self.units = {key: unit for unit in spec.units for key in unit.members}
        self.comparisons = {unit: self.comparisons.get(unit) or Comparison() for unit in spec.units}
        self._conditions: dict[Unit, Condition] = {}
        self._alike: dict[tuple[tuple[str, ...], Condition], tuple[int, ...]] = {}
        self._surveyed = -inf

    # -- inputs

    def on_advert(self, key: InstanceKey, source: Address, priority: int, now: float) -> None:
        """Note an advert that has arrived in the usual way."""
        self.copies.on_original(key, source, priority, now)
        if (link := self.links.get(key.interface)) is not None:
            link.has_adverts = True

    def on_answer(self, name: str, neighbour: Address, now: float) -> None:
        """Note an answer to ARP or neighbour discovery."""
        if (link := self.links.get(name)) is not None:
            link.on_answer(neighbour, now)

    def on_heartbeat(self, name: str, heartbeat: Heartbeat, now: float) -> list[Effect]:
        """Handle a signed heartbeat that has arrived on the link *name*."""
        link = self.links.get(name)
        way = name if link else OTHER_WAYS
        if heartbeat.node not in self.spec.names:
            return []
        if (peer := self.peers.on_heartbeat(way, heartbeat, now)) is None:
            return []
        if (echo := heartbeat.echoes.get(self._session)) is not None:
            peer.echoes[way] = echo
            if link is not None:
                link.on_echo(echo, now)
        if link is not None and heartbeat.neighbours:
            link.named = tuple(map(Address, heartbeat.neighbours[:MAX_NEIGHBOURS]))
        if not peer.take_content(heartbeat, now):
            return []
        return [
            Deliver(key, self._advert(key, copy), Address(copy.source))
            for copy in heartbeat.adverts
            if (key := self._keys.get(copy.instance))
            and self.copies.is_news(key, peer.node, copy, now)
        ]

    def _advert(self, key: InstanceKey, copy: CopiedAdvert) -> Advert:
        spec = self._specs[key]
        return Advert(spec.version, key.vrid, copy.priority, copy.interval, spec.addresses)

    def on_sent(
        self, adverts: Iterable[tuple[InstanceKey, int, Address]], now: float
    ) -> list[Send]:
        """Return the heartbeats with copies of *adverts*: their instance, priority and source."""
        copies = [
            CopiedAdvert(self.numbers[key], priority, self._specs[key].interval, source)
            for key, priority, source in adverts
            if key in self._specs
        ]
        return [
            send
            for at in range(0, len(copies), wire.MAX_ADVERTS)
            for send in self._send(now, adverts=tuple(copies[at : at + wire.MAX_ADVERTS]))
        ]

    def on_timer(self, router: Router, links: Mapping[str, bool], now: float) -> list[Effect]:
        """Test, decide and send. *links* has the links that can be tested, and which are up."""
        self.follow(links, now)
        self._turn += 1
        if now - self._surveyed > MAX_INTERVAL or self.spec.timing.interval >= MIN_INTERVAL:
            self._survey(router, now)
        return [*self._test(now), *self._decide(router, now), *self._send_reports(now)]

    def leave(self, now: float) -> list[Send]:
        """Return the last heartbeats of a director that stops."""
        gone = Condition(master=False, able=False, impaired=False)
        self._alike = {((), gone): tuple(self.numbers.values())}
        return [*self._send_reports(now)]

    def follow(self, links: Mapping[str, bool], now: float) -> None:
        """Note which *links* exist and are up; a link that has changed is tested again."""
        before, self.links = self.links, {}
        for name, up in links.items():
            link = known = before.get(name)
            if link is None or link.up is not up:
                link = Link(name, now, up=up)
                if known is not None:
                    link.neighbours, link.named = known.neighbours, known.named
            self.links[name] = link

    def _survey(self, router: Router, now: float) -> None:
        """Read the conditions of the units; with ``fast_failover``, not at each heartbeat."""
        self._surveyed = now
        alike: dict[tuple[tuple[str, ...], Condition], list[int]] = {}
        for unit in self.spec.units:
            members = [router.instances[key] for key in unit.members]
            condition = self._conditions[unit] = Condition.of(members)
            alike.setdefault((unit.links, condition), []).extend(
                self.numbers[key] for key in unit.members
            )
        self._alike = {same: tuple(numbers) for same, numbers in alike.items()}

    def _test(self, now: float) -> Iterator[Probe]:
        intervals = [peer.interval for peer in self.peers.alive(now)]
        # An echo waits for the next heartbeat of the peer.
        timeout = (MISSED - 0.5) * max([self.spec.timing.interval, *intervals])
        for link in self.links.values():
            if neighbours := link.test(now, timeout, self.spec.timing.probes, alone=not intervals):
                yield Probe(link.name, neighbours)

    # -- decisions

    def links_of(self, names: Iterable[str]) -> list[Link]:
        """Return the links among *names* that can be tested."""
        return [self.links[name] for name in names if name in self.links]

    def rivals(self, unit: Unit, now: float) -> list[Rival]:
        """Return the peers that could have the addresses of *unit*."""
        number = min(self.numbers[key] for key in unit.members)
        found = ((peer, peer.report(number, now)) for peer in self.peers.alive(now))
        return [Rival(peer, *report) for peer, report in found if report and report[0].able]

    def _decide(self, router: Router, now: float) -> Iterator[Apply]:
        suspicious = any(link.failed for link in self.links.values()) or any(
            peer.received - peer.echoed > peer.timeout for peer in self.peers.alive(now)
        )
        before, self.faults = self.faults, {}
        for unit, comparison in self.comparisons.items():
            if suspicious or not comparison.is_idle:
                key = unit.members[0]  # its sync group passes the fault on
                rivals = self.rivals(unit, now) if self._conditions[unit].able else []
                comparison.decide(router.instances[key], self.links_of(unit.links), rivals, now)
                if comparison.fault is not None:
                    self.faults[key] = comparison.fault
        for key, fault in self.faults.items():
            if fault not in router.instances[key].faults:
                yield Apply(key, ev.Faulted(fault))
        for key, fault in before.items():
            if self.faults.get(key) != fault and key in router.instances:
                yield Apply(key, ev.Healed(fault))

    def postpone(self, instance: Instance, now: float) -> Wait | None:
        """Return how long the take-over of *instance*, which is due, must wait for its links."""
        unit, own = self.units[instance.key], self.links.get(instance.key.interface)
        masters = [rival.peer for rival in self.rivals(unit, now) if rival.report.master]
        if own is not None and instance.due_cause is Cause.NO_BFD:
            for peer in masters:
                # Its heartbeats go on, except on this link: the test must show whose end it is.
                until, last = peer.received + MISSED * peer.interval, peer.arrivals.get(own.name)
                if until > now and (last is None or now - last.received > MISSED * peer.interval):
                    return Wait(until)
        for link in self.links_of(unit.links if masters else [instance.key.interface]):
            if link.has_adverts:
                continue
            if link.is_young(now) and (masters or self._can_test(link)):
                reason = f"nothing has answered on {link.name} since it came up" * link.failed
                return Wait(now + self.spec.timing.interval, reason)
            if now < (until := link.opened + FIRST_ADVERT * instance.spec.interval):
                return Wait(until)
        return None

    def _can_test(self, link: Link) -> bool:
        """Return False if *link* has no known neighbour, and another shows that no peer runs."""
        works = any(other.answered > -inf for other in self.links.values())
        return bool(link.neighbours or link.named) or not works

    # -- heartbeats

    def _send_reports(self, now: float) -> Iterator[Send]:
        for part, reports in enumerate(self._reports(now)):
            yield from self._send(now, reports=reports, everywhere=not part)

    def _reports(self, now: float) -> Iterator[tuple[Report, ...]]:
        """Yield the reports on all units, in parts that fit into a heartbeat; at least one."""
        part: list[Report] = []
        size, step = 0, wire.MAX_REPORTED - wire.REPORT_SIZE
        for (names, condition), numbers in self._alike.items():
            links = self.links_of(names)
            working = [link.answered for link in links if not link.failed]
            age = now - min(working, default=now)
            for at in range(0, len(numbers), step):
                report = Report(numbers[at : at + step], *condition, len(links) - len(working), age)
                if (size := size + len(report.instances) + wire.REPORT_SIZE) > wire.MAX_REPORTED:
                    yield tuple(part)
                    part, size = [], len(report.instances) + wire.REPORT_SIZE
                part.append(report)
        yield tuple(part)

    def _send(
        self,
        now: float,
        *,
        reports: tuple[Report, ...] = (),
        adverts: tuple[CopiedAdvert, ...] = (),
        everywhere: bool = False,
    ) -> Iterator[Send]:
        """Yield one heartbeat for the carriers; with *everywhere*, an empty one for the others."""
        spec, peers = self.spec, [*self.peers.alive(now)]
        head = spec.node, self._session, next(self._serials), now, spec.timing.interval
        up = [link for link in self.links.values() if link.up]
        carriers = {OTHER_WAYS: None, **{link.name: link for link in self._carriers(up, now)}}
        ways = {**carriers, **{link.name: link for link in up}} if everywhere else carriers
        for name, link in ways.items():
            echoes = {
                peer.session: last.sent for peer in peers if (last := peer.arrivals.get(name))
            }
            neighbours = link.neighbours if link and everywhere else ()
            content = (reports, adverts) if name in carriers else ((), ())
            yield Send(name, Heartbeat(*head, echoes, neighbours, *content))

    def _carriers(self, up: Sequence[Link], now: float) -> Sequence[Link]:
        """Return the links that work; if they are too few, the others take turns."""
        if len(up) <= MAX_CARRIERS:
            return up
        working = [link for link in up if now - link.echoed <= (MISSED + 1) * MAX_INTERVAL]
        start = self._turn % len(up)
        return [*dict.fromkeys((*working, *up[start:], *up))][:MAX_CARRIERS]
