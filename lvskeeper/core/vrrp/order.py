"""The one order of directors. Each publishes its :class:`Condition`; :func:`outranks` compares two.

The order comes before VRRP's priorities. If neither director outranks the other, VRRP decides as
in keepalived.
"""

from collections.abc import Iterable, Iterator
from enum import Enum, IntEnum
from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.units import NO_ADDRESS, Address


@final
class Reach(NamedTuple):
    """What ``watch_links`` has found on the links of a unit; less is better."""

    lost_gateways: int = 0
    lost_links: int = 0


@final
class Proof(IntEnum):
    """The evidence that a director passes IP packets, while its adverts do not arrive."""

    REFUTED = 0
    """Requests to its addresses get no reply."""
    NONE = 1
    TRAFFIC = 2
    """It has served clients, or nothing speaks against that."""
    ANSWER = 3
    """Another machine answers it, or there is no doubt."""


@final
class Condition(Struct, frozen=True, array_like=True):
    """The state of an instance on one director. Later versions may append fields.

    The members of a sync group differ only in *source* and *priority*.
    """

    source: Address = NO_ADDRESS
    priority: int = 0
    """As tracking makes it; 0 if the director publishes neither this nor *lowered*."""
    master: bool = False
    able: bool = True
    """Whether it runs, and has no fault but those that follow from this order."""
    reach: Reach = Reach()
    impaired: bool = False
    """Whether it is impaired, apart from what follows from this order."""
    lowered: int = 0
    """The priority that failures of tracked objects cost it, plus its recent fall as master."""
    proof: Proof = Proof.ANSWER
    leaving: bool = False
    """Whether it has been master ever since an operator's ``handover``."""
    waits: bool = False
    """Whether it has a reason not to replace a master that works."""
    handed_over: bool = False
    # The rest is always sent as false. The director that compares adds what only it knows.
    advertises: bool = False
    """Whether its adverts show that it is master, whatever it has published before."""
    has_fallen: bool = False
    """Whether it publishes no priority, and that of its adverts has fallen."""
    is_refused: bool = False
    """Whether it lacks something that a handover needs."""
    is_excused: bool = False
    """Whether the operator has accepted its loss by ``handover --force``."""
    has_new_failure: bool = False
    """Whether it has a failure that the two did not share when the handover began."""

    @property
    def rank(self) -> tuple[int, ...]:
        """A value for each :class:`Criterion`; more is better."""
        master = self.master or self.advertises
        return (
            self.able or self.advertises,
            -self.reach.lost_gateways,
            -self.reach.lost_links,
            not (self.impaired or self.has_fallen),
            self.proof,
            not (self.leaving and master),
            self.advertises if self.is_refused else master or not self.waits,
            not self.handed_over,
            self.handed_over and master,
        )

    @property
    def loss(self) -> float:
        """How much its failures count."""
        return inf if self.has_new_failure else 0 if self.is_excused else self.lowered

    @property
    def is_kept_back(self) -> bool:
        """Whether one of the :data:`PREFERENCES` can count against it."""
        return self.waits or self.handed_over or self.proof < Proof.ANSWER


@final
class Criterion(Enum):
    """The criteria in their order; the value describes the director that loses."""

    ABLE = "is in FAULT, or does not run"
    GATEWAY = "does not reach the gateway"
    LINKS = "has fewer links that work"
    IMPAIRED = "is impaired"
    PROOF = "gets no answer over IP"
    LEAVING = "is handing over"
    WAITS = "is not ready to take over"
    HANDED_OVER = "is handed over"
    SETTLED = "is handed over too, and is not master"


OF_LINKS: Final = frozenset({Criterion.GATEWAY, Criterion.LINKS})
PREFERENCES: Final = frozenset(Criterion) - {Criterion.ABLE, *OF_LINKS, Criterion.IMPAIRED}
"""The criteria that are no known failure. They never favour a director that has one."""


@final
class Standing(Struct, frozen=True):
    """The conditions that an instance compares."""

    own: Condition
    peers: tuple[Condition, ...] = ()
    lost_links: str = ""
    """The names of the links that count against it; only one member of a sync group has them."""
    may_resign: bool = False
    """Whether a handed-over master may give up its addresses before a peer has taken over."""


def outranks(first: Condition, second: Condition) -> Criterion | None:
    """Return why *first* should be master rather than *second*, whatever their priorities are."""
    for criterion, own, other in zip(Criterion, first.rank, second.rank, strict=True):
        if own != other:
            has_failed = first.impaired or first.has_fallen or first.loss > second.loss
            return None if own < other or (has_failed and criterion in PREFERENCES) else criterion
    return None


def ranking(directors: Iterable[Condition]) -> Iterator[Condition]:
    """Yield the best first: VRRP's choice, unless another outranks it and so takes its place."""
    left = sorted(directors, key=lambda peer: (peer.priority, peer.source), reverse=True)
    while left:
        best = left[0]
        while better := [peer for peer in left if outranks(peer, best)]:
            best = better[0]
        left.remove(best)
        yield best


def successor(candidates: Iterable[Condition]) -> Condition | None:
    """Return the director that would be master if only the *candidates* were there."""
    return next(ranking(candidate for candidate in candidates if candidate.able), None)
