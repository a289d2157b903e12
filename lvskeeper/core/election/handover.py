"""An operator's ``handover`` of one instance: what it changes in the conditions."""

from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.instance_state import OFFER_INTERVAL
from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.states import Cause, State

if TYPE_CHECKING:
    from lvskeeper.units import Address

MAX_RETURNS: Final = 2
"""A peer that gives the role back this often in a row, each time soon, is handed over itself."""


@final
class Terms(NamedTuple):
    """What the operator has accepted by ``--force``."""

    unchecked: bool = False
    """Whether no peer has answered."""
    lowered: int = 0
    """The priority that the peer had lost."""


@final
class Handover:
    """An order with its *terms*; with *leaving*, the master must give up its role now."""

    def __init__(self, terms: Terms, *, leaving: bool = False) -> None:
        self.terms: Final = terms
        self.leaving = leaving
        self._accepted = terms.lowered
        self._highest: dict[Address, int] = {}
        """The highest priority that each peer has had since the order."""
        self._assumes_peer = terms.unchecked
        self._left = -inf
        self._returns = 0

    def on_change(self, instance: Instance, change: StateChanged, now: float) -> None:
        """Follow a transition."""
        if change.old is State.MASTER:
            self.leaving, self._left = False, now
        elif change.new is State.MASTER:
            is_back = change.cause is Cause.PRIORITY_ZERO and now - self._left < OFFER_INTERVAL
            self._returns = self._returns + 1 if is_back else 0
            replaced = instance.discarded if change.cause is Cause.SILENCE else None
            # A peer whose priority has fallen would take the role, and lose it again at once.
            has_failed = replaced and not replaced.over(now) and replaced.priority > LOWEST
            is_worth = not has_failed and self._returns < MAX_RETURNS
            self._assumes_peer = self.terms.unchecked and is_worth

    def counted(self, peer: Condition, own: Condition) -> Condition:
        """Return *peer* without the accepted failures; a later one counts beside any of *own*.

        The fall of its priority shows a later failure, also of a version that has only a flag. A
        fall alone does not count: a reload may be its cause.
        """
        highest = self._highest.get(peer.source, 0)
        if peer.master:
            self._accepted = min(self._accepted, peer.lowered)
        if peer.able and not peer.waits:  # at its start, its checks have no result yet
            self._highest[peer.source] = max(highest, peer.priority)
        if peer.lowered and 0 < peer.priority < highest:
            return replace(peer, lowered=own.lowered + highest - peer.priority)
        return replace(peer, lowered=0) if peer.lowered <= self._accepted else peer

    def assumed(self, own: Condition) -> Condition | None:
        """Return the peer that the operator has named by ``--force``, if none answers."""
        is_due = self._assumes_peer and own.master
        return Condition(reach=own.reach, proof=own.proof) if is_due else None
