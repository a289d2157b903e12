"""The resources of an instance or a sync group: their order, and when the master gives way.

The router gives a :class:`Chain` the role and what the peers have answered, runs the command of
:meth:`Chain.next_step`, and reports its result. One command runs at a time.
"""

from collections.abc import Collection, Mapping, Sequence
from enum import Enum
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.resources.resource import Action, Phase, Resource
from lvskeeper.core.vrrp.wire.readiness import Resources
from lvskeeper.units import Address

PEER_TIMEOUT: Final = 2.5
"""Seconds after its last answer at which a peer counts as dead, so that no start waits for it."""


@final
class Role(Enum):
    """What VRRP says."""

    MASTER = "master"
    OTHER = "another director is master, or this one cannot be"
    OPEN = "there is no master yet"
    """Nothing changes meanwhile, so a director that is master again restarts nothing."""


@final
class Mark(Enum):
    """What a failed start means for the election."""

    NONE = "none"
    IMPAIRED = "impaired"
    """Any healthy director is better."""
    WAITS = "waits"
    """It works on a peer. This director replaces that peer only if it fails."""


@final
class Step(NamedTuple):
    """A command that may run from *due* on."""

    resource: Resource
    action: Action
    due: float


@final
class Peer(NamedTuple):
    """The last answer of a peer."""

    resources: Resources
    received: float


@final
class Chain:
    """Resources that start in their order, and stop in the reverse one."""

    def __init__(self, now: float) -> None:
        self.resources: Sequence[Resource] = ()
        self.role, self.mark, self.culprit = Role.OPEN, Mark.NONE, ""
        self._role_since = now
        self._peers: Collection[Peer] = ()
        self._starts, self._starts_of_peers = 0, dict[Address, int]()
        self._has_worked = False
        """Whether all have worked in its present or last time as master."""

    @property
    def stop_time(self) -> float:
        """The longest time that one attempt to stop all takes."""
        return sum(found.spec.timeout for found in self.resources if found.spec.has_stop)

    @property
    def _wanted(self) -> list[Resource]:
        return [found for found in self.resources if not found.is_retired]

    @property
    def _works(self) -> bool:
        return all(found.works for found in self._wanted)

    def published(self, now: float) -> Resources:
        """Return what the peers may know."""
        is_master = self.role is Role.MASTER
        in_time = is_master or now - self._role_since < self.stop_time
        return Resources(
            started=is_master and all(found.phase is Phase.STARTED for found in self._wanted),
            work=is_master and self._works,
            failing=self.mark is Mark.IMPAIRED,
            occupied=in_time and any(found.may_run for found in self.resources),
            starts=self._starts,
        )

    # -- inputs

    def follow(self, role: Role, peers: Mapping[Address, Peer], now: float) -> None:
        """Note the *role* of this director, and the answers of its *peers*."""
        if Role.MASTER in {role, self.role} and role is not self.role:
            self._role_since = now
            if role is Role.MASTER:
                self._has_worked = False
                self.verify()
        self.role, self._peers = role, peers.values()
        for found in self.resources:
            if found.is_retired or role is not Role.OPEN:
                found.want(now, started=role is Role.MASTER and not found.is_retired)
        self.resources = [
            found for found in self.resources if found.may_run or not found.is_retired
        ]
        for source, peer in peers.items():
            # A cloud follows the last caller.
            if peer.resources.starts not in {0, self._starts_of_peers.get(source)}:
                self.verify()
            self._starts_of_peers[source] = peer.resources.starts
        self._review_mark()

    def verify(self) -> None:
        """Check at once, because another director may have started the resources too."""
        for found in self._wanted:
            found.verify()

    def on_end(self, step: Step, now: float, *, ok: bool | None) -> None:
        """Note the end of a command; *ok* is ``None`` if it was ended, or lost with its host."""
        self._starts += step.action is Action.START
        if ok is not None:
            step.resource.on_result(step.action, now, ok=ok)
        self._review_mark()

    def _review_mark(self) -> None:
        answers = [peer.resources for peer in self._peers]
        if self.role is Role.MASTER:
            self._has_worked |= self._works
            if failed := [found for found in self._wanted if found.failures >= found.spec.attempts]:
                self.mark, self.culprit = Mark.IMPAIRED, failed[0].spec.name
            elif self._works:
                self.mark = Mark.NONE
        elif self.mark is Mark.IMPAIRED and any(answer.work for answer in answers):
            self.mark = Mark.WAITS
        elif self.mark is Mark.IMPAIRED and answers and all(peer.failing for peer in answers):
            # It fails everywhere. A cloud whose API is down still sends clients to its last caller.
            self.mark = Mark.WAITS if self._has_worked else Mark.IMPAIRED
        if all(found.spec.name != self.culprit for found in self._wanted):
            self.mark = Mark.NONE

    # -- outputs

    def is_outdated(self, step: Step) -> bool:
        """Return whether the running *step* must be ended; a stop may always finish."""
        return step.action is not Action.STOP and step.resource.phase in {
            Phase.STOPPING,
            Phase.STOPPED,
        }

    def waits_until(self) -> float:
        """Return until when a start waits for the stop of a peer, unless that answers again."""
        if self.role is not Role.MASTER:
            return -inf
        ends = (peer.received + PEER_TIMEOUT for peer in self._peers if peer.resources.occupied)
        return min(max(ends, default=-inf), self._role_since + self.stop_time)

    def next_step(self) -> Step | None:
        """Return the command that is due first."""
        stopping = [found for found in self.resources if found.phase is Phase.STOPPING]
        steps = [Step(last, Action.STOP, last.due) for last in stopping[-1:]]
        for found in self._wanted if self.role is Role.MASTER else ():
            action = found.action_as_master
            earliest = self.waits_until() if action is Action.START else -inf
            steps.append(Step(found, action, max(found.due, earliest)))
            if found.phase is not Phase.STARTED:
                break
        return min((step for step in steps if step.due < inf), key=_due, default=None)


def _due(step: Step) -> float:
    return step.due
