"""Tests whether this director passes IP packets, while frames arrive and adverts do not.

Frames pass every IP firewall, so they do not show that a director can serve. An answer to a ping
or a heartbeat over UDP does, and so does traffic of its virtual addresses. Requests to those
addresses that get no reply show the opposite.
"""

from collections.abc import Collection, Iterable
from math import inf
from typing import Final, final

from lvskeeper.core.vrrp.order import Proof
from lvskeeper.units import Address

PING_INTERVAL: Final = 0.2
ANSWER_TIMEOUT: Final = 0.95
"""Seconds without an answer over IP after which there is none; traffic counts in the last half."""
LATE_ANSWER: Final = 0.4
"""Seconds without an answer after which the result is open again."""
PEER_TIMEOUT: Final = 1.5
"""Seconds for which a peer's answer in the way of adverts counts; one comes every second."""
REPLY_TIMEOUT: Final = 0.9
"""Seconds for which requests must stay without any reply; TCP repeats a SYN after one."""


@final
class IpSigns:
    """When one link last showed something of IP."""

    def __init__(self) -> None:
        self.answered = self.requested = self.served = self.pinged = -inf
        self.responder: tuple[Address, ...] = ()
        """The neighbour that has answered the last ping."""

    def on_traffic(self, now: float, *, arrived: bool, left: bool) -> None:
        """Note packets of virtual addresses. Servers repeat theirs also when no client is left."""
        if arrived:
            self.requested = now
        if left and now - self.requested <= REPLY_TIMEOUT:
            self.served = now

    def ping(self, neighbours: tuple[Address, ...], now: float) -> tuple[Address, ...]:
        """Return the *neighbours* to ping now."""
        if now - self.pinged < 0.9 * PING_INTERVAL:
            return ()
        responder, self.responder, self.pinged = self.responder, (), now
        return responder or neighbours


@final
class IpTest:
    """The test of one unit, from the first doubt on; *ways* are the interfaces of its adverts."""

    def __init__(self, ways: Iterable[str], now: float) -> None:
        self.proof = Proof.ANSWER
        self.has_result = False
        self.is_new = True
        """Whether it has never had a result."""
        self.failed_at = inf
        """Since when it has had no answer."""
        self.needs_traffic = False
        """Whether the result depends on the traffic of the virtual addresses."""
        self._since: Final = now
        self._ways: Final = dict.fromkeys(ways, -inf)
        """When a peer last answered on each."""
        self._peer_answered = -inf
        self._requested = inf
        """When the first request came after the last reply."""
        self._is_refuted = False
        self._was_mute = False
        """Whether its own firewall was the cause; as a backup, it cannot see that."""

    def on_peer_answer(self, way: str, now: float) -> None:
        """Note a peer's answer to a question that went the *way* of adverts."""
        self._ways[way] = now
        if (oldest := min(self._ways.values())) > self._peer_answered:
            self._peer_answered, self._requested, self._is_refuted = oldest, inf, False

    def decide(
        self, signs: Collection[IpSigns], now: float, *, mute: bool, is_suspect: bool
    ) -> None:
        """Update the result from the *signs* of the links that clients need.

        *mute* says that this director's firewall refuses its adverts; it may admit a ping and no
        client. Unless it *is_suspect*, a firewall has always dropped its adverts, and it may
        just have no client.
        """
        answered = min((link.answered for link in signs), default=-inf)
        silence = now - max(answered, self._since)
        served = max((link.served for link in signs), default=-inf)
        self._follow_requests(signs, served, mute=mute)
        if answered >= self._since and silence <= LATE_ANSWER and not (mute or self._was_mute):
            # Some services never reply, so requests alone do not count against a ping.
            self._requested, self._is_refuted = inf, False
        reaches_peer = now - self._peer_answered <= PEER_TIMEOUT
        has_served = served > max(answered, self._since)
        if reaches_peer or (silence <= ANSWER_TIMEOUT and not self._is_refuted):
            self.proof = Proof.ANSWER
        elif self._is_refuted:
            self.proof = Proof.REFUTED
        elif has_served or not is_suspect:
            self.proof = Proof.TRAFFIC
        else:
            self.proof = Proof.NONE
        self.has_result = reaches_peer or self.proof < Proof.ANSWER or now - answered <= LATE_ANSWER
        self.is_new = self.is_new and not self.has_result
        self.failed_at = min(self.failed_at, now) if self.proof < Proof.ANSWER else inf
        self.needs_traffic = not reaches_peer and (
            mute or self._is_refuted or silence > LATE_ANSWER
        )

    def _follow_requests(self, signs: Collection[IpSigns], served: float, *, mute: bool) -> None:
        requested = max((link.requested for link in signs), default=-inf)
        if served >= max(requested, self._since) or served >= self._requested:
            self._requested, self._is_refuted = inf, False
        elif requested > max(self._since, self._peer_answered):
            self._requested = min(self._requested, requested)
            if requested - self._requested >= REPLY_TIMEOUT:
                self._is_refuted = True
        self._was_mute = self._is_refuted and (mute or self._was_mute)
