"""Decides whether this director leaves the addresses of a unit to a peer, because of its links.

Only a comparison takes addresses away: a peer must have passed its test after this director began
to fail its own. The director is then impaired, and VRRP moves the addresses. It stays so for a
while after the repair, and twice as long each time, so that a flapping link moves them only once.
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.links.heartbeat import Report
from lvskeeper.core.vrrp.links.link import Link
from lvskeeper.core.vrrp.links.peers import Peer
from lvskeeper.core.vrrp.links.spec import CONFIRMATIONS
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import IMPAIRMENTS, Fault, FaultKind, State

MIN_RETURN_DELAY: Final = 20.0
MAX_RETURN_DELAY: Final = 640.0
"""Seconds for which a repaired link must work."""
FLAP_TIMEOUT: Final = 120.0
"""Seconds after that delay, or as long again if it was longer, in which a failure doubles it."""
ALL_LINKS: Final = "all"
"""The name of the fault if a peer receives nothing from this director."""

_OWN_KINDS: Final = frozenset(
    {FaultKind.SILENT_LINK, FaultKind.UNUSABLE_LINK, FaultKind.GROUP, FaultKind.GROUP_IMPAIRED}
)
"""Faults that follow from the comparison, or repeat the fault of another member."""


@final
class Condition(NamedTuple):
    """The state of a unit apart from its links; see :class:`Report`."""

    master: bool
    able: bool
    impaired: bool

    @classmethod
    def of(cls, members: Sequence[Instance]) -> "Condition":
        """Return the condition of the unit with *members*."""
        able, impaired = True, False
        for member in members:
            able = able and member.state is not State.INIT
            if member.state is State.FAULT:
                kinds = {fault.kind for fault in member.blocking}
                able = able and kinds <= _OWN_KINDS and not member.verdict.pending
            impaired = impaired or any(fault.kind not in _OWN_KINDS for fault in member.impairments)
        # A group is also in FAULT if the kernel refuses the addresses of all members.
        stuck = all(
            member.state is State.FAULT
            and not any(fault.kind is FaultKind.UNUSABLE_LINK for fault in member.faults)
            for member in members
        )
        return cls(members[0].state is State.MASTER, able and not stuck, impaired)


@final
class Rival(NamedTuple):
    """A peer that could have the addresses of a unit."""

    peer: Peer
    report: Report
    received: float

    @property
    def passed_at(self) -> float:
        """When its links were last known to work, except the failed ones."""
        return self.received - self.report.age


@final
class Comparison:
    """The decisions for one unit."""

    def __init__(self) -> None:
        self.fault: Fault | None = None
        self.returns_at = -inf
        """When the fault ends, if all links work until then."""
        self._lost = 0
        """Comparisons that this director has lost in a row."""
        self._delay = MIN_RETURN_DELAY

    @property
    def is_idle(self) -> bool:
        """Whether nothing remains of an earlier failure."""
        return self.fault is None and not self._lost

    def decide(
        self, instance: Instance, links: Iterable[Link], rivals: Sequence[Rival], now: float
    ) -> None:
        """Update :attr:`fault`; *instance* is a member of the unit."""
        failed = [link for link in links if link.failed]
        name, better = self._better(instance, failed, rivals)
        self._lost = self._lost + 1 if better else 0
        if better and (self._lost >= CONFIRMATIONS or self.fault):
            if self.fault is None:
                again = now - self.returns_at < max(FLAP_TIMEOUT, self._delay)
                self._delay = min(2 * self._delay, MAX_RETURN_DELAY) if again else MIN_RETURN_DELAY
            self.returns_at = now + self._delay
            # An impaired master would not yield to a peer that is impaired, too.
            healthy = not all(rival.report.impaired for rival in better)
            self.fault = Fault(FaultKind.SILENT_LINK if healthy else FaultKind.UNUSABLE_LINK, name)
        elif self.fault is not None and not self._waits(instance, len(failed), rivals, now):
            self.fault, self.returns_at = None, now

    def _better(
        self, instance: Instance, failed: Sequence[Link], rivals: Sequence[Rival]
    ) -> tuple[str, list[Rival]]:
        """Return the links that count against this director, and the peers that are better."""
        if silent := [link for link in failed if link.up]:
            since = max(link.unanswered_since for link in silent)
            better = [
                rival
                for rival in rivals
                if rival.report.failed < len(failed) and rival.passed_at > since
            ]
            if better:
                return ", ".join(link.name for link in silent), better
        return ALL_LINKS, [
            rival
            for rival in rivals
            if rival.report.failed <= len(failed) and self._never_yields(rival, instance)
        ]

    def _never_yields(self, rival: Rival, instance: Instance) -> bool:
        """Return whether *rival* is a second master that works, and receives nothing from here."""
        peer = rival.peer
        if not rival.report.master or min(rival.passed_at, rival.received) < (
            peer.echoed + peer.timeout
        ):
            return False
        both = instance.state is State.MASTER and rival.received > instance.since + peer.timeout
        return both or self.fault is not None

    def _waits(self, instance: Instance, failed: int, rivals: Sequence[Rival], now: float) -> bool:
        """Return whether the impairment goes on after the repair: only beside a good master."""
        return (
            now < self.returns_at
            and self.fault is not None
            and self.fault.kind in IMPAIRMENTS
            and instance.state is not State.MASTER
            and any(rival.report.failed <= failed and not rival.report.impaired for rival in rivals)
        )
