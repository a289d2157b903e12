"""The logic of ``watch_links`` for one director, without input and output.

It gathers the evidence for the :class:`~lvskeeper.core.election.election.Election`, which calls
:meth:`LinkWatch.test` and :meth:`LinkWatch.report` at each heartbeat. The router process calls the
methods for what arrives and what it has sent.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.links.comparison import Rival
from lvskeeper.core.vrrp.links.copies import AdvertCopies
from lvskeeper.core.vrrp.links.evidence import Evidence, Situation, unanswered
from lvskeeper.core.vrrp.links.heartbeat import CopiedAdvert, Heartbeat, Neighbours
from lvskeeper.core.vrrp.links.ip_test import ANSWER_TIMEOUT, IpSigns
from lvskeeper.core.vrrp.links.link import Link
from lvskeeper.core.vrrp.links.numbers import numbers_of
from lvskeeper.core.vrrp.links.peers import Peer, Peers
from lvskeeper.core.vrrp.links.sender import OTHER_WAYS, Send, Sender
from lvskeeper.core.vrrp.links.spec import ANY_FAMILY, MISSED, Unit, WatchSpec, family_of
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.router import Apply, Router
from lvskeeper.core.vrrp.machine.timers import FIRST_ADVERT
from lvskeeper.core.vrrp.order import Condition, Proof
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import Cause, Occasion, State
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import Address

SURVEY_INTERVAL: Final = 2.0
"""Seconds between two comparisons of all units while nothing changes."""


@final
class Probe(NamedTuple):
    """Ask for the MAC addresses of *neighbours* on *link*."""

    link: str
    neighbours: tuple[Address, ...]


@final
class Ping(NamedTuple):
    """Send an ICMP echo request to *neighbours* on *link*."""

    link: str
    neighbours: tuple[Address, ...]


@final
class Deliver(NamedTuple):
    """Give the instance *key* an advert whose original has not arrived."""

    key: InstanceKey
    advert: Advert
    source: Address


type Effect = Send | Probe | Ping | Apply | Deliver


@final
class LinkWatch:
    """The links of this director, its peers, and the evidence that follows from both."""

    def __init__(self, spec: WatchSpec, instances: Iterable[InstanceSpec], session: int) -> None:
        self.links: dict[str, Link] = {}
        self.peers: Final = Peers()
        self.copies: Final = AdvertCopies()
        self.evidence: dict[InstanceKey, Evidence] = {}
        """The members of a sync group share theirs."""
        self.changed: set[InstanceKey] = set()
        """The instances with new evidence; the reader clears it."""
        self.tapped: set[str] = set()
        """The links on which the traffic of the virtual addresses must be watched."""
        self._session: Final = session
        self._sender: Final = Sender(session, self.peers)
        self._signs: Final = {
            family: defaultdict[str, IpSigns](IpSigns) for family in (4, 6, ANY_FAMILY)
        }
        """By IP version and link. A firewall may close one version, so the other proves nothing."""
        self._adverts: Final[dict[InstanceKey, tuple[int, bytes]]] = {}
        """The priority and the source of the last advert of each instance."""
        self._repairs: dict[str, float] = {}
        """When to announce the addresses on each link that has failed; infinite until it works."""
        self.configure(spec, instances)

    def configure(self, spec: WatchSpec, instances: Iterable[InstanceSpec]) -> None:
        """Continue with another configuration."""
        self.spec = spec
        self._specs = {instance.key: instance for instance in instances}
        self._numbers = numbers_of(self._specs.values(), spec.units)
        self._keys = {found.first: key for key, found in self._numbers.items() if found.has_copies}
        known = {evidence.unit: evidence for evidence in self.evidence.values()}
        self._units = [known.get(unit) or Evidence(unit) for unit in spec.units]
        self.evidence = {key: found for found in self._units for key in found.unit.members}
        self._sender.configure(spec, self._numbers)
        self._seen: object = None
        self._surveyed = -inf
        self._states: dict[Unit, object] = {}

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

    def on_ping_answer(self, name: str, neighbour: Address, now: float) -> None:
        """Note an answer to a ping."""
        for signs in self._signs_of(name, family_of(neighbour)):
            signs.answered, signs.responder = now, signs.responder or (neighbour,)

    def _signs_of(self, name: str, family: int) -> tuple[IpSigns, IpSigns]:
        return self._signs[family][name], self._signs[ANY_FAMILY][name]

    def on_peer_answer(self, key: InstanceKey, now: float) -> None:
        """Note a peer's answer to a question of the instance *key*."""
        if (found := self.evidence.get(key)) is not None and found.ip_test is not None:
            found.ip_test.on_peer_answer(key.interface, now)

    def on_traffic(self, name: str, family: int, now: float, *, arrived: bool, left: bool) -> None:
        """Note whether packets of virtual addresses have arrived and left on the link *name*."""
        for signs in self._signs_of(name, family):
            signs.on_traffic(now, arrived=arrived, left=left)

    def on_heartbeat(
        self, name: str, heartbeat: Heartbeat, now: float, *, family: int | None = None
    ) -> list[Effect]:
        """Handle a signed heartbeat that has arrived on the link *name*.

        *family* is the IP version of a datagram; a frame has none.
        """
        if heartbeat.node not in self.spec.names:
            return []
        if heartbeat.virtual_mac is not None:
            self._on_virtual_mac(heartbeat.virtual_mac, heartbeat, now)
            return []
        link = self.links.get(name) if self._sender.is_for(name, heartbeat) else None
        way, echo = name if link else OTHER_WAYS, heartbeat.echoes.get(self._session)
        echo = echo if echo is not None and echo <= now else None
        peer = self.peers.on_heartbeat(way, heartbeat, echo, now)
        if family is not None and link is not None:
            self._on_datagram(name, family, heartbeat, now)
        if peer is None:
            return []
        peer.latest = heartbeat.latest.get(self._session, peer.latest)
        if link is not None:
            if echo is not None:
                link.on_echo(echo, now)
            if heartbeat.neighbours:
                link.on_named(Neighbours(heartbeat.neighbours, heartbeat.gateways))
        for other in heartbeat.elsewhere.keys() & self.links.keys():
            self.links[other].on_named(heartbeat.elsewhere[other])
        if not (peer.take_content(heartbeat, now) and heartbeat.adverts and peer.is_fresh(now)):
            return []
        return [
            Deliver(key, self._advert(key, copy), Address(copy.source))
            for copy in heartbeat.adverts
            if (key := self._key_of(peer, copy.instance, now))
            and not self._would_provoke(key, copy)
            and self.copies.is_news(key, peer.node, copy, now)
        ]

    def _on_virtual_mac(self, number: int, heartbeat: Heartbeat, now: float) -> None:
        """Note a frame from the MAC address of the instance *number*, unless it is a replay."""
        peer = self.peers.by_node.get(heartbeat.node)
        if peer is None or peer.session != heartbeat.session:
            return
        is_recent = heartbeat.sent > peer.last_sent - ANSWER_TIMEOUT
        if is_recent and (key := self._key_of(peer, number, now)):
            self.evidence[key].mac_test.on_frame(key, now)

    def _would_provoke(self, key: InstanceKey, copy: CopiedAdvert) -> bool:
        """Return whether a master without evidence would answer *copy*, and draw the clients."""
        own = self._adverts.get(key)
        is_weaker = own is not None and (copy.priority, copy.source) < own
        return is_weaker and self.evidence[key].is_master and not self.evidence[key].vouches

    def _on_datagram(self, name: str, family: int, heartbeat: Heartbeat, now: float) -> None:
        """Note a heartbeat over UDP; as a frame, the same one has usually arrived before."""
        peer = self.peers.by_node.get(heartbeat.node)
        last = peer.arrivals.get(name) if peer and peer.session == heartbeat.session else None
        if peer is not None and last is not None and heartbeat.sent > last.sent - ANSWER_TIMEOUT:
            peer.datagrams[name] = last.received
            if self._session in heartbeat.datagrams and now - last.received < ANSWER_TIMEOUT:
                for signs in self._signs_of(name, family):
                    signs.answered = now

    def _key_of(self, peer: Peer, number: int, now: float) -> InstanceKey | None:
        if (key := self._keys.get(number)) is not None:
            return key
        for key, own in self._numbers.items():
            if own.second and peer.numbers.get(own.second) == number:
                found = peer.report(own, now)
                return key if found and number in found.report.instances else None
        return None

    def _advert(self, key: InstanceKey, copy: CopiedAdvert) -> Advert:
        spec = self._specs[key]
        return Advert(spec.version, key.vrid, copy.priority, copy.interval, spec.addresses)

    def on_sent(
        self,
        adverts: Collection[tuple[InstanceKey, int, Address]],
        masters: Collection[InstanceKey],
        mute: Collection[InstanceKey],
        now: float,
    ) -> list[Send]:
        """Return the heartbeats with copies of *adverts*: their instance, priority and source.

        Only *masters* need evidence: a last advert holds no backup back. The kernel has refused
        the adverts of the instances *mute*.
        """
        self._adverts.update((key, (priority, source)) for key, priority, source in adverts)
        copies = [
            CopiedAdvert(self._numbers[key].first, priority, self._specs[key].interval, source)
            for key, priority, source in adverts
            if key in self.evidence
            and self._numbers[key].has_copies
            and (not priority or key not in masters or self.evidence[key].copies(mute=key in mute))
        ]
        return [*self._sender.copies(copies, self.links, now)]

    def follow(self, links: Mapping[str, bool], now: float) -> None:
        """Note which *links* exist and are up; a link that has changed is tested again."""
        before, self.links = self.links, {}
        for name, up in links.items():
            link = known = before.get(name)
            if link is None or link.up is not up:
                link = Link(name, now, up=up)
                if known is not None:
                    link.inherit(known)
            self.links[name] = link

    # -- each heartbeat

    def test(self, router: Router, mute: Collection[InstanceKey], now: float) -> list[Effect]:
        """Test and compare. *mute* are the masters whose adverts the kernel refuses."""
        peers = [*self.peers.alive(now)]
        effects: list[Effect] = [*self._probe(peers, now), *self._announce(now)]
        lacking = set(self.copies.lacking(now))
        seen = [peer.session for peer in peers], [link.has_adverts for link in self.links.values()]
        has_news = seen != self._seen or any(peer.has_news for peer in peers)
        self.changed.update(self.evidence if has_news else ())
        # A report that a reload has removed on the peer only expires.
        is_due = now - self._surveyed > SURVEY_INTERVAL
        self._surveyed = now if is_due else self._surveyed
        is_calm = not (has_news or is_due or mute or lacking) and all(
            link.is_shared or (link.is_whole and not peers) for link in self.links.values()
        )
        self._seen, self.tapped = seen, set()
        for peer in peers:
            peer.has_news = False
        for evidence in self._units:
            if not (is_calm and evidence.is_idle(now)):
                unit = evidence.unit
                master = router.instances[unit.members[0]].state is State.MASTER
                situation = Situation(
                    self.links_of(unit.links),
                    self._signs[unit.family],
                    self.rivals(unit.members[0], now),
                    master,
                    mute=any(key in mute for key in unit.members),
                    only_copies=not lacking.isdisjoint(unit.members),
                    master_down=max(router.instances[key].master_down for key in unit.members),
                )
                effects += self._decide(evidence, router, situation, now)
        return effects

    def _probe(self, peers: Collection[Peer], now: float) -> Iterator[Probe]:
        # An echo waits for the next heartbeat of the peer.
        timeout = (MISSED - 0.5) * max(
            [self.spec.timing.interval, *(peer.interval for peer in peers)]
        )
        for name, link in self.links.items():
            echoed = min((peer.echoes.get(name, -inf) for peer in peers), default=None)
            if neighbours := link.test(now, timeout, self.spec.timing.probes, echoed=echoed):
                yield Probe(name, neighbours)

    def _announce(self, now: float) -> Iterator[Apply]:
        """Announce on a link that passes again, after the time in which a second master yields."""
        for name, link in self.links.items():
            if link.up and not link.is_whole:
                self._repairs[name] = inf
            elif (due := self._repairs.get(name)) is not None:
                keys = [key for key, found in self.evidence.items() if name in found.unit.links]
                if due == inf:
                    longest = max((self._specs[key].interval for key in keys), default=0.0)
                    self._repairs[name] = now + FIRST_ADVERT * longest
                elif now >= due:
                    del self._repairs[name]
                    yield from (Apply(key, ev.AnnouncementDue(Occasion.LINK)) for key in keys)

    def _decide(
        self, evidence: Evidence, router: Router, situation: Situation, now: float
    ) -> Iterator[Ping | Send | Apply]:
        unit, rivals = evidence.unit, situation.rivals
        evidence.decide(self.spec, situation, now)
        state = (
            evidence.findings, evidence.vouches, evidence.doubts, evidence.has_adverts,
            evidence.has_mac_frames, evidence.ip_test and evidence.ip_test.has_result,
            {rival.peer.node: evidence.comparison.counted(rival.peer.node) for rival in rivals},
        )  # fmt: skip
        if state != self._states.get(unit):
            self._states[unit] = state
            self.changed.update(unit.members)
        for link in evidence.tested_links:
            # Where no heartbeat has ever passed, the gateway may be this machine's hypervisor.
            unusable = link.gateways if link.echoed == -inf else ()
            targets = tuple(
                address
                for address in link.neighbours
                if address not in unusable and unit.family in {ANY_FAMILY, family_of(address)}
            )
            if neighbours := situation.signs[link.name].ping(targets, now):
                yield Ping(link.name, neighbours)
        # Switches learn from these frames, so a master that passes no IP packets sends none.
        if evidence.findings.proof > Proof.NONE and evidence.mac_test.take_turn(now):
            for key, device in unit.virtual_devices:
                yield self._sender.from_virtual_mac(key, device, now)
        self.tapped.update(evidence.tapped if situation.master else ())
        for rival in (rival for rival in rivals if not rival.vouches):
            for instance in (router.instances[key] for key in unit.members):
                original = self.copies.revoke(instance.key, rival.peer.node)
                if original is not None and instance.state is State.BACKUP:
                    at = max(original, instance.since) + instance.master_down
                    yield Apply(instance.key, ev.Advanced(at))

    def report(self, own: Mapping[InstanceKey, Condition] | None, now: float) -> list[Send]:
        """Return the heartbeats, with the *own* conditions; ``None`` if none has changed."""
        if own is not None:
            self._sender.publish(own, self.evidence)
        return [*self._sender.reports(self.links, now)]

    # -- what the election asks

    def links_of(self, names: Iterable[str]) -> list[Link]:
        """Return the links among *names* that can be tested."""
        return [self.links[name] for name in names if name in self.links]

    def is_ambiguous(self, key: InstanceKey) -> bool:
        """Return whether heartbeats cannot name the instance *key*."""
        return not self._numbers[key].has_reports

    def rivals(self, key: InstanceKey, now: float) -> list[Rival]:
        """Return the peers that have the instance *key*, or another member of its sync group.

        While the files differ in one member, the copies of the others still hold the group back.
        """
        if not self._numbers[key].has_reports:
            return []
        members, rivals = (key, *self.evidence[key].unit.members), []
        for peer in self.peers.alive(now):
            reports = (peer.report(self._numbers[member], now) for member in members)
            if reported := next(filter(None, reports), None):
                rivals.append(Rival(peer, reported))
        return rivals

    def conditions(self, key: InstanceKey, now: float) -> Iterator[Condition]:
        """Return the conditions of the peers."""
        return map(self.evidence[key].condition_of, self.rivals(key, now))

    def postpone(self, instance: Instance, now: float) -> tuple[float, str] | None:
        """Return until when, and why, the take-over of *instance* must wait for its links."""
        own = self.links.get(instance.key.interface)
        if own is None or (evidence := self.evidence.get(instance.key)) is None:
            return None
        for rival in self.rivals(instance.key, now) if instance.due_cause is Cause.NO_BFD else ():
            # Its heartbeats go on, except on this link: the test must show whose end it is.
            peer, last = rival.peer, rival.peer.arrivals.get(own.name)
            until = peer.received + MISSED * peer.interval
            is_silent = last is None or now - last.received > MISSED * peer.interval
            if rival.reported.report.master and rival.vouches and until > now and is_silent:
                return until, ""
        young = (link for link in self.links_of(evidence.unit.links) if link.is_young(now))
        if own.is_young(now) and any(
            link.gateways and link.gateway_answers is not False for link in young
        ):
            return now + self.spec.timing.interval, unanswered(own) if own.any.failed else ""
        until = own.opened + FIRST_ADVERT * instance.spec.interval
        if now < until and not own.has_adverts:
            return until, ""  # the link has only begun to pass frames, so an advert may still come
        return None
