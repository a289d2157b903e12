"""Tests whether anything answers this director on one link, and whether the gateway does.

Only an answer proves both directions. While all peers echo the heartbeats on the link, that is the
answer: they are on the same side. Otherwise the link's neighbours are probed, by ARP or neighbour
discovery. A link without any known neighbour cannot be tested, so it does not fail.
"""

from collections.abc import Iterable
from itertools import chain, islice
from math import inf
from typing import Final, final

from lvskeeper.core.vrrp.links.heartbeat import Neighbours
from lvskeeper.core.vrrp.links.spec import MAX_INTERVAL
from lvskeeper.units import Address, is_in_network

MAX_NEIGHBOURS: Final = 8
"""Neighbours of a link that are remembered, and as many that the peers have named."""
MAX_GATEWAYS: Final = 2
QUICK_PROBES: Final = 8
"""Probes without a pause: at the beginning of a test, and after one without an answer."""
LONE_PROBE_INTERVAL: Final = 2.0
"""Seconds between two probes without a peer, when no decision depends on them."""
YOUNG_TIMEOUT: Final = 35.0
"""Seconds that a new link may delay a take-over. Spanning tree keeps a port closed for 30."""


@final
class Test:
    """The probes to some neighbours, of which one must answer."""

    def __init__(self, now: float, *, failed: bool = False) -> None:
        self.failed = failed
        self.answered = -inf
        """When the last heartbeat or probe was sent that got an answer."""
        self.unanswered = 0
        self.unanswered_since = now
        """When the first of the probes was sent that have no answer."""

    def on_probe(self, now: float) -> None:
        """Note a probe."""
        if not self.unanswered:
            self.unanswered_since = now
        self.unanswered += 1

    def on_proof(self, at: float) -> None:
        """Note the answer to what was sent at the time *at*."""
        self.answered, self.failed, self.unanswered = max(self.answered, at), False, 0


@final
class Link:
    """What is known of a link since it came up."""

    def __init__(self, name: str, now: float, *, up: bool) -> None:
        self.name: Final = name
        self.up: Final = up
        self.since: Final = now
        self.known = Neighbours()
        """The neighbours that this director knows, the most useful first."""
        self.named = Neighbours()
        """The neighbours that a peer has named."""
        self.networks: tuple[tuple[Address, int], ...] = ()
        """This director's addresses here and the virtual ones, with their prefix lengths."""
        self.was_shared = False
        """Whether a peer has ever echoed a heartbeat here, so that its link is the same."""
        self.any: Final = Test(now, failed=not up)
        self.gateway: Final = Test(now)
        self.echoed = -inf
        """When the last heartbeat was sent that a peer has echoed on this link."""
        self.opened = -inf
        """When the first answer came, if nothing had answered for a while."""
        self.has_adverts = False
        self.gateway_answers: bool | None = None
        """Whether the gateway has ever answered a probe; ``None`` until it has had the time."""
        self.is_shared = False
        """Whether there are peers, and all echo the heartbeats here."""
        self.reaches_peer = False
        """Whether at least one peer does."""
        self._probes = 0
        self._probed = -inf
        self._responder: tuple[bytes, ...] = ()

    @property
    def gateways(self) -> tuple[Address, ...]:
        """The gateways that any director knows."""
        return _distinct(self.known.gateways, self._within_reach(self.named.gateways))

    @property
    def neighbours(self) -> tuple[Address, ...]:
        """All machines that can be probed."""
        return _distinct(self.gateways, self.known.hosts, self._within_reach(self.named.hosts))

    @property
    def failed(self) -> bool:
        """Whether it is down, or none of its neighbours answers."""
        return self.any.failed and (not self.up or bool(self.neighbours))

    @property
    def has_lost_gateway(self) -> bool:
        """Whether it has a gateway, and does not reach it."""
        return (self.gateway.failed or not self.up) and bool(self.gateways)

    @property
    def is_whole(self) -> bool:
        """Whether it has lost nothing."""
        return not (self.failed or self.has_lost_gateway)

    @property
    def lost_since(self) -> float:
        """When the probes began that show the latest of its losses."""
        failed = (test for test in (self.any, self.gateway) if test.failed)
        return max((test.unanswered_since for test in failed), default=self.since)

    @property
    def passed_at(self) -> float:
        """When all was last known to work that it has not lost."""
        if self.gateways and not self.gateway.failed:
            return self.gateway.answered
        return self.any.answered

    def inherit(self, before: Link) -> None:
        """Keep what is known of the neighbours from the link *before* its carrier changed."""
        self.known, self.named, self.networks = before.known, before.named, before.networks
        self.gateway_answers, self.was_shared = before.gateway_answers, before.was_shared

    def on_neighbours(self, found: Iterable[Address], gateways: Iterable[Address] = ()) -> None:
        """Learn neighbours. Earlier ones stay, because the kernel forgets them on a silent link."""
        hosts = _distinct(self._responder, found, self.known.hosts)[:MAX_NEIGHBOURS]
        # A default route may come and go with the virtual addresses.
        self.known = Neighbours(hosts, tuple(gateways) or self.known.gateways)

    def on_networks(self, networks: tuple[tuple[Address, int], ...]) -> None:
        """Learn the networks in which neighbours can be; none if any may be."""
        self.networks = networks

    def on_named(self, named: Neighbours) -> None:
        """Learn the neighbours that a peer knows."""
        hosts = named.hosts[:MAX_NEIGHBOURS] or self.named.hosts
        self.named = Neighbours(hosts, named.gateways[:MAX_GATEWAYS])

    def _within_reach(self, named: Iterable[bytes]) -> Iterable[bytes]:
        """Return the *named* neighbours, unless the peer's link of this name is another one."""
        if self.was_shared or not self.networks:
            return named
        return (
            neighbour
            for neighbour in named
            if any(is_in_network(neighbour, *network) for network in self.networks)
        )

    def on_echo(self, sent: float, now: float) -> None:
        """Note that a peer has echoed the heartbeat of the time *sent*."""
        if max(self.echoed, self.since) < sent <= now:
            self.echoed, self.was_shared, self._probes = sent, True, 0
            self._on_proof(sent, now)

    def on_answer(self, neighbour: Address, now: float) -> None:
        """Note that *neighbour* has answered; that counts only while a probe waits for it."""
        if neighbour in self.gateways:
            self.gateway_answers = True
            if self.gateway.unanswered:
                self.gateway.on_proof(self._probed)
        if self.any.unanswered:
            self._responder = (neighbour,)
            self._on_proof(self._probed, now)

    def _on_proof(self, at: float, now: float) -> None:
        if self.any.failed and self.any.answered == -inf:
            self.opened = now
        self.any.on_proof(at)

    def test(
        self, now: float, timeout: float, probes: int, *, echoed: float | None
    ) -> tuple[Address, ...]:
        """Return the neighbours to probe now; call it at each heartbeat.

        *echoed* is the oldest of the peers' last echoes, and ``None`` without peers. It counts for
        *timeout* seconds, and a test fails with *probes* unanswered probes.
        """
        self.is_shared = self.up and echoed is not None and now - echoed <= timeout
        self.reaches_peer = self.is_shared or (self.up and now - self.echoed <= timeout)
        if self.is_shared and echoed is not None:
            self.gateway.on_proof(echoed)
            return self._try_gateway(now)
        if not self.up:
            return ()
        tests = (self.any, self.gateway) if self.gateways else (self.any,)
        for test in tests:
            test.failed = test.unanswered >= probes and now - self.since > timeout
        if self.gateway.failed and now - self.since > YOUNG_TIMEOUT:
            self.gateway_answers = bool(self.gateway_answers)
        is_alone = echoed is None and not self.is_young(now)
        pause = LONE_PROBE_INTERVAL if is_alone else MAX_INTERVAL
        quick = self._probes < QUICK_PROBES or any(
            0 < test.unanswered < QUICK_PROBES for test in tests
        )
        if not quick and now - self._probed < 0.9 * pause:
            return ()
        self._probed = now
        self._probes += 1
        for test in tests:
            test.on_probe(now)
        if self.any.unanswered == 1 and self._responder:
            return _distinct(self.gateways, self._responder)
        return self.neighbours

    def _try_gateway(self, now: float) -> tuple[Address, ...]:
        """Find out while the link works whether its gateway answers probes at all."""
        if self.gateway_answers or now - self._probed < LONE_PROBE_INTERVAL:
            return ()
        self._probed = now
        return self.gateways

    def is_young(self, now: float) -> bool:
        """Return whether it has just come up, and its switch port may not forward yet."""
        is_unproven = self.any.answered == -inf and not self.has_adverts
        return self.up and is_unproven and now - self.since < YOUNG_TIMEOUT


def _distinct(*groups: Iterable[bytes]) -> tuple[Address, ...]:
    return tuple(map(Address, islice(dict.fromkeys(chain(*groups)), 3 * MAX_NEIGHBOURS)))
