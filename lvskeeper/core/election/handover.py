"""An operator's ``handover`` of one instance: what it changes in the conditions."""

from collections.abc import Iterable
from math import inf
from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.states import MASTER_DOWN, Cause, State
from lvskeeper.units import NO_ADDRESS, Address

MAX_RETURNS: Final = 2
"""A peer that gives the role back this often in a row, each time soon, does not get it again.

It is handed over itself, or has a failure that only shows while it is master.
"""
RETURN_TIMEOUT: Final = 60.0
"""Seconds as master after which a peer has not given the role back soon."""


@final
class Terms(NamedTuple):
    """The state of the peer when the operator gave the order."""

    unchecked: bool = False
    """Whether no peer has answered."""
    lowered: int = 0
    """The loss of priority that the operator has accepted by ``--force``."""
    known_loss: int | None = None
    """The priority that the peer had lost, also by failures that this director shared."""


@final
class Handover:
    """An order with its *terms*; with *leaving*, the master must give up its role now."""

    def __init__(self, terms: Terms, *, leaving: bool = False) -> None:
        self.terms: Final = terms
        self.leaving = leaving
        self._accepted = terms.lowered
        self._least_loss: dict[Address, int] = {}
        """Of each peer, since the order."""
        self._assumes_peer = terms.unchecked
        self._left = -inf
        self._returns = 0
        self._had_successor = False
        """Whether a peer has been master since this director last gave up the role."""

    @property
    def hands_back(self) -> bool:
        """Whether this director, as master, still gives the role to a peer that is ready."""
        return self._returns < MAX_RETURNS

    def on_change(self, instance: Instance, change: StateChanged, now: float) -> None:
        """Follow a transition."""
        if change.old is State.MASTER:
            self.leaving = False
            self._left = now
            self._had_successor = False
        elif change.new is State.MASTER:
            is_given_back = change.cause is Cause.PRIORITY_ZERO or self._had_successor
            is_soon = now - self._left < RETURN_TIMEOUT
            if is_given_back and is_soon:
                self._returns += 1
            else:
                self._returns = 0
            # A peer whose priority has fallen would take the role, and lose it again at once.
            has_failed = change.cause in MASTER_DOWN and _has_weaker_master(instance, now)
            self._assumes_peer = self.terms.unchecked and self.hands_back and not has_failed

    def counted(self, peer: Condition) -> Condition:
        """Add to *peer* whether its failures were accepted, or have come after the order."""
        if peer.master:
            self._accepted = min(self._accepted, peer.lowered)
            self._had_successor = True
        has_results = peer.able and not peer.waits  # not so at its start
        if has_results:
            least = self._least_loss.get(peer.source, self.terms.known_loss)
            if least is not None and peer.lowered > least:
                return replace(peer, has_new_failure=True)
            self._least_loss[peer.source] = peer.lowered
        return replace(peer, is_excused=peer.lowered <= self._accepted)

    def may_resign(self, peers: Iterable[Condition]) -> bool:
        """Return whether the master may leave before one of the *peers* has taken over.

        That costs clients the skew time. So it hands back in this way only to a peer that answers,
        and does not repeat an attempt that has failed.
        """
        is_answered = any(peer.source != NO_ADDRESS for peer in peers)
        return self.leaving or (self._had_successor and is_answered)

    def assumed(self, own: Condition) -> Condition | None:
        """Return the peer that the operator has named by ``--force``, if none answers."""
        if self._assumes_peer and own.master:
            return Condition(reach=own.reach, proof=own.proof)
        return None


def _has_weaker_master(instance: Instance, now: float) -> bool:
    """Return whether *instance* has discarded a master that is alive and not impaired."""
    weaker = instance.discarded
    return weaker is not None and not weaker.is_over(now) and weaker.priority > LOWEST
