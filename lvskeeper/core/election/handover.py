"""An operator's ``handover`` of one instance: what it changes in the conditions."""

from collections.abc import Mapping
from math import inf
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.instance_state import OFFER_INTERVAL
from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.states import Cause, State
from lvskeeper.units import Address

MAX_RETURNS: Final = 2
"""A peer that gives the role back this often in a row, each time soon, is handed over itself."""


@final
class Handover:
    """With *unchecked*, no peer has answered, and the operator vouches that there is one."""

    def __init__(self, *, unchecked: bool) -> None:
        self.unchecked: Final = unchecked
        self.leaving = False
        self._accepted: dict[Address, int] = {}
        """The priority that each peer had lost when the operator chose it anyway."""
        self._assumes_peer = unchecked
        self._left = -inf
        self._returns = 0

    def begin(self, instance: Instance, peers: Mapping[Address, Condition]) -> None:
        """Give up the role of master now, for one of the *peers* as they are."""
        self.leaving = instance.state is State.MASTER
        self._accepted = {source: peer.lowered for source, peer in peers.items()}

    def on_change(self, instance: Instance, change: StateChanged, now: float) -> None:
        """Follow a transition."""
        if change.old is State.MASTER:
            self.leaving, self._left = False, now
        elif change.new is State.MASTER:
            is_back = change.cause is Cause.PRIORITY_ZERO and now - self._left < OFFER_INTERVAL
            self._returns = self._returns + 1 if is_back else 0
            replaced = instance.discarded if change.cause is Cause.SILENCE else None
            has_failed = replaced is not None and not replaced.over(now)
            # It would take the role again at once, unless it is impaired.
            has_failed = has_failed and replaced is not None and replaced.priority > LOWEST
            self._assumes_peer = self.unchecked and not has_failed and self._returns < MAX_RETURNS

    def counted(self, peer: Condition) -> Condition:
        """Return *peer* without the failures that the operator has accepted."""
        accepted = self._accepted[peer.source] = min(
            self._accepted.get(peer.source, 0), peer.lowered
        )
        return replace(peer, lowered=0) if accepted == peer.lowered else peer

    def assumed(self, own: Condition) -> Condition | None:
        """Return the peer that the operator has named by ``--force``, if none answers."""
        is_due = self._assumes_peer and own.master
        return Condition(reach=own.reach, proof=own.proof) if is_due else None
