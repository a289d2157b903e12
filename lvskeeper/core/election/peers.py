"""The conditions of the peers, from their answers and heartbeats, and who could be a successor."""

from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import NamedTuple, final

from msgspec.structs import replace

from lvskeeper.core.election.fitness import Health
from lvskeeper.core.election.handover import Handover
from lvskeeper.core.election.inquiry import SERVICES_TIMEOUT, Answered, Inquiry
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.order import Condition, outranks, successor
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import readiness
from lvskeeper.core.vrrp.wire.readiness import Answer, Resources, Services, missing_services
from lvskeeper.units import Address
lazy from lvskeeper.core.vrrp.links.watch import LinkWatch


@final
class Doubt(NamedTuple):
    """Why the best peer should not get the instance *key*."""

    key: InstanceKey
    peer: str = ""
    """Empty if no peer has answered."""
    problem: str = ""
    """Of the instance there, as a clause without subject."""
    services: Collection[str] = ()
    """What the directors lack to keep the virtual servers and their connections, as sentences."""
    lowered: int = 0
    """The priority that the peer has lost."""
    lacks_orders: bool = False


@final
class Served(NamedTuple):
    """The virtual servers of this director, and why it may lose their connections."""

    names: Collection[str] = ()
    problem: str = ""
    received: float = -inf


@final
class PeerConditions:
    """What this director knows of its peers."""

    def __init__(
        self, inquiry: Inquiry, resources: Callable[[InstanceKey], Resources | None]
    ) -> None:
        self._inquiry = inquiry
        self._resources = resources
        self.watch: LinkWatch | None = None
        """The evidence of ``watch_links``, if the file has the keyword."""
        self.served = Served()

    def published(self, key: InstanceKey, own: Condition, now: float) -> dict[Address, Condition]:
        """Return the conditions by their sources. Links count only by heartbeats."""
        answered = self._inquiry.answers(key, now)
        answers = {source: _with_links(found, source, own) for source, found in answered.items()}
        if self.watch is None or key not in self.watch.evidence:
            return answers
        return answers | {peer.source: peer for peer in self.watch.conditions(key, now)}

    def compared(
        self, instance: Instance, own: Condition, order: Handover | None, now: float
    ) -> tuple[Condition, ...]:
        """Return the conditions as they count for *instance*, which may have an *order*."""
        peers = [*self.published(instance.key, own, now).values()]
        if order is None:
            return tuple(peers)
        peers = [*map(order.counted, peers)]
        if own.master and not own.leaving:
            for at, peer in enumerate(peers):
                gets_role = self._is_ready(instance, peer, order, now) and order.hands_back
                peers[at] = replace(peer, is_refused=not gets_role)
        if peers:
            return tuple(peers)
        if (assumed := order.assumed(own)) is not None:
            return (assumed,)
        return ()

    def _is_ready(self, instance: Instance, peer: Condition, order: Handover, now: float) -> bool:
        """Return whether *peer* would pass the test of the command that gave *order* again."""
        last = self._inquiry.answers(instance.key, now).get(peer.source)
        if last is None:
            return order.terms.unchecked
        since = max(now - SERVICES_TIMEOUT, instance.since)
        return not any(self._lacks(instance, last, since))

    def doubt(
        self, instance: Instance, links: Condition, health: Health, since: float, now: float
    ) -> Doubt | None:
        """Return what speaks against a handover of *instance*, by the answers after *since*.

        The peer must outrank a handed-over master with these *links*. The failures in its own
        *health* excuse only the same ones there.
        """
        key = instance.key
        own = Condition(
            master=True,
            reach=links.reach,
            lowered=health.lowered,
            proof=links.proof,
            handed_over=True,
        )
        answers = self._inquiry.answers(key, now, since)
        if not answers:
            return Doubt(key)
        published = self.published(key, own, now)
        own_failures = readiness.numbers_of_names(health.failures)
        peers = []
        for source, found in answers.items():
            peer = _with_links(found, source, published[source])
            failures = found.answer.failed
            is_shared = failures and failures <= own_failures
            is_new = peer.lowered > 0 and not is_shared
            is_refused = any(self._lacks(instance, found, since))
            peers.append(replace(peer, is_refused=is_refused, has_new_failure=is_new))
        best = successor(peers) or peers[0]
        if outranks(best, own) is not None:
            return None
        answer = answers[best.source].answer
        problem, services = self._lacks(instance, answers[best.source], since)
        problem = answer.problem or problem or _why_not(best, answer, own)
        return Doubt(key, answer.name, problem, services, best.lowered, answer.lacks_orders)

    def has_master(self, key: InstanceKey, now: float) -> bool:
        """Return whether a peer answers that it is the master of *key*, and gets the clients."""
        answers = self._inquiry.answers(key, now).values()
        return any(found.condition.master and not found.answer.has_rival for found in answers)

    def have_services(self, keys: Iterable[InstanceKey], since: float, now: float) -> bool:
        """Return whether this director and the peers of *keys* have said what they serve."""
        sources = {source for key in keys for source in self._inquiry.answers(key, now, since)}
        return all(self._services(source, since) for source in sources)

    def _services(self, source: Address, since: float) -> Services | None:
        if source not in self._inquiry.services:
            return None
        theirs, received = self._inquiry.services[source]
        are_both_recent = min(received, self.served.received) >= since
        return theirs if are_both_recent else None

    def _lacks(self, instance: Instance, found: Answered, since: float) -> tuple[str, list[str]]:
        """Return how a peer differs from this director: in its instance, and in its services."""
        answer = found.answer
        own = self.served
        if (theirs := self._services(found.condition.source, since)) is None:
            missing = [f"{answer.name} has not said which virtual servers it serves"]
        else:
            missing = [*missing_services(own.names, answer.name, theirs)]
            if own.problem:
                missing.append(own.problem)
        if _lacks_resource(answer.resources, self._resources(instance.key)):
            return "lacks a vrrp_resource of this director", missing
        if answer.instance != instance.spec.number:
            return "has other addresses", missing
        return "", missing


def _lacks_resource(theirs: Resources | None, own: Resources | None) -> bool:
    if own is None or not own.names:
        return False
    return theirs is None or not theirs.names.issuperset(own.names)


def _with_links(found: Answered, source: Address, links: Condition) -> Condition:
    return replace(found.condition, source=source, reach=links.reach, proof=links.proof)


def _why_not(peer: Condition, answer: Answer, own: Condition) -> str:
    if criterion := outranks(own, replace(peer, is_refused=False)):
        return criterion.value
    if peer.loss > own.loss:
        cause = answer.failures or "a tracked object"
        return f"has a lower priority, because {cause} has failed"
    return ""
