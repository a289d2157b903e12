"""What the links show about one unit: its condition here and on the peers, and whether it vouches.

``watch_links`` overrules VRRP by copies of adverts. A master sends them only while it *vouches*:
it has evidence that it can serve. Without that, the backups take over as in plain VRRP.
"""

from collections.abc import Mapping, Sequence
from itertools import product
from math import inf
from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.core.vrrp.links.comparison import Comparison, Rival, reach_of
from lvskeeper.core.vrrp.links.ip_test import IpSigns, IpTest
from lvskeeper.core.vrrp.links.link import Link
from lvskeeper.core.vrrp.links.spec import Unit, WatchSpec
from lvskeeper.core.vrrp.links.virtual_mac import IDLE_TIMEOUT, VirtualMacTest
from lvskeeper.core.vrrp.order import Condition, Proof, Reach

REPAIRED: Final = "a link has failed a short time ago, and may flap"


@final
class Findings(NamedTuple):
    """What the links add to the condition of a unit on this director."""

    reach: Reach = Reach()
    proof: Proof = Proof.ANSWER
    lost_links: str = ""
    wait: str = ""
    """Why it should not replace a master that works."""


@final
class Situation(NamedTuple):
    """The links and the peers of a unit, and what its instances have noticed."""

    links: Sequence[Link]
    signs: Mapping[str, IpSigns]
    rivals: Sequence[Rival]
    master: bool
    mute: bool
    """Whether the kernel refuses to send their adverts."""
    only_copies: bool
    master_down: float


@final
class Evidence:
    """The tests and comparisons of one unit."""

    def __init__(self, unit: Unit) -> None:
        self.unit: Final = unit
        self.comparison: Final = Comparison()
        self.ip_test: IpTest | None = None
        self.mac_test: Final = VirtualMacTest(key for key, _ in unit.virtual_devices)
        self.findings = Findings()
        self.vouches = True
        self.doubts = self.has_adverts = self.has_mac_frames = self.is_master = False
        self.tapped: list[str] = []
        """The links on which a master must watch the traffic of its addresses."""
        self.tested_links: Sequence[Link] = ()
        """The links of the test over IP, while there is one."""
        self._cut_at: dict[tuple[str, int], float] = {}
        """By link and node, when a split link last passed nothing of that peer."""

    def is_idle(self, now: float) -> bool:
        """Return whether it has nothing to say, as long as all links are whole and shared."""
        is_plain = self.vouches and self.ip_test is None and self.findings == Findings()
        tests_mac = self.mac_test.is_running or self.mac_test.receives_all(now)
        return is_plain and not (tests_mac or self.has_mac_frames) and self.comparison.is_idle(now)

    def copies(self, *, mute: bool) -> bool:
        """Return whether to copy an advert; a refused advert needs a test first."""
        return self.vouches and not (mute and (self.ip_test is None or self.ip_test.is_new))

    def decide(self, spec: WatchSpec, situation: Situation, now: float) -> None:
        """Follow the *situation*."""
        links, signs, rivals = situation.links, situation.signs, situation.rivals
        ways = self._ways(spec, links)
        self.has_adverts = any(link.has_adverts for link in ways)
        self._test_ip(spec, ways, situation, now)
        test, proof = self.ip_test, Proof.ANSWER
        if test is not None:
            is_suspect = self.has_adverts or any(
                rival.reported.detail.has_adverts for rival in rivals
            )
            # A link that has never passed a heartbeat either may have been dead from the start.
            is_suspect = is_suspect or any(link.echoed == -inf for link in self.tested_links)
            tested = [signs[link.name] for link in self.tested_links]
            test.decide(tested, now, mute=situation.mute, is_suspect=is_suspect)
            proof = test.proof
        self.doubts = self.doubts or proof < Proof.ANSWER
        able = [rival for rival in rivals if rival.reported.report.able]
        self.comparison.decide(links, proof if test and test.has_result else None, able, now)
        reach = reach_of(links)
        if situation.master and reach == Reach():
            self.comparison.end_wait(now)
        self.is_master = situation.master
        self.tapped = [link.name for link in self.tested_links if test and test.needs_traffic]
        ahead = [self.comparison.is_ahead_of(rival.peer.node, proof) for rival in able]
        passes_mac = not self.unit.virtual_devices or self._test_virtual_mac(ways, situation, now)
        if rivals:  # to lose the peers is no evidence
            can_serve = bool(ways) and proof > Proof.NONE and passes_mac
            self.vouches = can_serve or (any(ahead) and all(ahead))
        for link, rival in product(ways, able):
            if not self._is_split(link, rival):
                continue
            if link.gateways and link.is_whole:
                self.tapped.append(link.name)
            if self._is_undecided(spec, link, signs[link.name], rival, now):
                self.vouches = False
        lost = [link.name for link in links if not link.is_whole]
        self.findings = Findings(reach, proof, ", ".join(lost), self._wait(links, rivals, now))

    def _ways(self, spec: WatchSpec, links: Sequence[Link]) -> list[Link]:
        """Return the links that show whether adverts can pass.

        An instance may have no interface, or one without neighbours, such as a tunnel. The links
        of the addresses then stand for it, if all of them can be tested.
        """
        interfaces = {key.interface for key in self.unit.members}
        testable = {link.name for link in links}
        if not interfaces <= testable:
            serving = set(spec.serving).intersection(self.unit.links)
            interfaces = interfaces | serving if serving <= testable else set()
        return [link for link in links if link.name in interfaces]

    def _test_ip(
        self, spec: WatchSpec, ways: Sequence[Link], situation: Situation, now: float
    ) -> None:
        """Begin or end the test; *ways* are the links of the adverts."""
        links, rivals = situation.links, situation.rivals
        details = [rival.reported.detail for rival in rivals]
        # If a link of the clients loses frames too, its own test decides.
        is_cut = any(
            link.name in spec.serving and link.echoed > -inf and not link.reaches_peer
            for link in ways
        )
        applies = bool(rivals) and (situation.mute or not is_cut)
        self.doubts = applies and (situation.mute or situation.only_copies)
        failed_at = self.ip_test.failed_at if self.ip_test else inf
        has_failed = failed_at <= now - (0.0 if applies else spec.timing.undecided)
        if self.doubts or has_failed or (applies and any(detail.doubts for detail in details)):
            self.ip_test = self.ip_test or IpTest((key.interface for key in self.unit.members), now)
            serving = [link for link in links if link.name in spec.serving]
            self.tested_links = [link for link in ways if link in serving] or serving or ways
        else:
            self.ip_test, self.tested_links = None, ()

    def _test_virtual_mac(self, ways: Sequence[Link], situation: Situation, now: float) -> bool:
        test, rivals = self.mac_test, situation.rivals if situation.master else ()
        is_cut = any(link.was_shared and not link.reaches_peer for link in ways)
        test.follow(rivals, situation.master_down, now, is_cut=is_cut)
        self.has_mac_frames = test.receives_all(now)
        if test.is_running:
            self.tapped += (link.name for link in ways)
        return test.passes(
            max((situation.signs[link.name].served for link in ways), default=-inf), now
        )

    def _is_split(self, link: Link, rival: Rival) -> bool:
        """Return whether *link* no longer reaches all peers, and no test shows whose end works."""
        has_carried = link.echoed > -inf or not rival.vouches
        is_even = self.comparison.counted(rival.peer.node)[0] is None
        return link.up and not link.is_shared and has_carried and is_even

    def _is_undecided(
        self, spec: WatchSpec, link: Link, signs: IpSigns, rival: Rival, now: float
    ) -> bool:
        """Return whether *rival* may be the director that clients reach on the split *link*."""
        peer = rival.peer
        echoed = max(peer.echoes.get(link.name, -inf), peer.since, link.since)
        if now - echoed <= spec.timing.undecided:
            return False
        # A cloud's router answers each director, so only clients show whose link works. If the
        # peer's heartbeats still arrive, the replies to those clients may be what is lost.
        last = peer.arrivals.get(link.name)
        if last is None or now - last.received > peer.timeout:
            self._cut_at[link.name, peer.node] = now
        # After a repair, the echo follows soon.
        is_cut = now - self._cut_at.get((link.name, peer.node), -inf) <= peer.timeout
        if link.name in self.tapped and is_cut and signs.served > max(echoed, now - IDLE_TIMEOUT):
            return False
        # A second master would serve no client on a link of the directors alone, or on one where
        # the gateway has stopped answering too.
        return not link.any.failed or (link.name in spec.serving and not link.gateway_answers)

    def _wait(self, links: Sequence[Link], rivals: Sequence[Rival], now: float) -> str:
        for link in links if rivals else ():
            if link.is_young(now) and link.neighbours:
                return unanswered(link)
        return REPAIRED if now < self.comparison.returns_at else ""

    def condition_of(self, rival: Rival) -> Condition:
        """Return the condition of *rival* as it counts here."""
        reach, proof = self.comparison.counted(rival.peer.node)
        return replace(
            rival.reported.detail.condition,
            reach=self.findings.reach if reach is None else reach,
            proof=self.findings.proof if proof is None else proof,
        )


def unanswered(link: Link) -> str:
    """Return why a take-over waits for the new *link*."""
    return f"nothing has answered on {link.name} since it came up"
