"""The resources of an instance or a sync group: their order, and when the master gives way.

The router gives a :class:`Chain` the role and what the peers have answered, runs the command of
:meth:`Chain.next_step`, and reports its result. One command runs at a time.
"""

from collections.abc import Collection, Mapping, Sequence
from enum import Enum
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple, final

from lvskeeper.core.resources.resource import Action, Phase, Resource, doubled
from lvskeeper.core.vrrp.order import Condition, successor
from lvskeeper.core.vrrp.wire.readiness import Resources, numbers_of_names
from lvskeeper.units import Address

PEER_TIMEOUT: Final = 2.5
"""Seconds after its last answer at which a peer counts as dead, so that no start waits for it."""
FAILED_STOP_TIME: Final = 5.0
"""Seconds that a new master waits for the stop of a director that has failed."""
ANSWER_TIME: Final = 0.2
"""Seconds that a new master gives its peers for their first answer."""
MARK_TIMEOUT: Final = 45.0
"""Seconds for which a failed start counts against a backup while the master serves well."""
RETURN_TIMEOUT: Final = 900.0
"""The same for a backup that may then replace a master that works. It doubles with each failure."""
TURN_INTERVAL: Final = 60.0
"""Seconds that a master whose start fails has until the next director tries; it doubles too."""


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
    """This director replaces the master only if that fails."""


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
    condition: Condition


@final
class Chain:
    """Resources that start in their order, and stop in the reverse one."""

    def __init__(self, now: float, *, has_served: bool) -> None:
        """With *has_served*, a reload has brought the resources to a master."""
        self.resources: Sequence[Resource] = ()
        self.role, self.mark, self.culprit = Role.OPEN, Mark.NONE, ""
        self.own, self.preempts = Condition(), False
        """The condition of this director apart from its resources, and whether it preempts."""
        self._role_since, self._master_failed_at = now, inf
        self._peers: Collection[Peer] = ()
        self._starts, self._starts_of_peers = 0, dict[Address, int]()
        self._has_worked = has_served
        """Whether they have taken effect here, and on no peer since: it is the last caller."""
        self._failed_turns = 0

    @property
    def stop_time(self) -> float:
        """The longest time that one attempt to stop all takes."""
        return sum(found.spec.timeout for found in self.resources if found.spec.has_stop)

    @property
    def _wanted(self) -> list[Resource]:
        return [found for found in self.resources if not found.is_retired]

    @property
    def _works(self) -> bool:
        return all(found.phase is Phase.STARTED for found in self._wanted)

    @property
    def _failed(self) -> list[Resource]:
        return [found for found in self._wanted if found.failures >= found.spec.attempts]

    @property
    def _is_unfit(self) -> bool:
        is_lower = any(peer.condition.priority > self.own.priority for peer in self._peers)
        return self.own.impaired or (self.own.lowered > 0 and self.preempts and is_lower)

    def published(self, now: float) -> Resources:
        """Return what the peers may know."""
        is_master, failing = self.role is Role.MASTER, self.mark is Mark.IMPAIRED
        has_failed = self.mark is not Mark.NONE or self._is_unfit or not self.own.able
        limit = min(self.stop_time, FAILED_STOP_TIME) if has_failed else self.stop_time
        in_time = is_master or now - self._role_since < limit
        running = [found for found in self.resources if found.may_run]
        # The stop of a removed resource may fail for ever, because its program is gone too.
        is_awaited = any(not (found.is_retired and found.failures) for found in running)
        return Resources(
            started=is_master and self._works,
            work=is_master and all(found.is_stable for found in self._wanted),
            failing=failing,
            may_run=bool(running),
            occupied=is_awaited and in_time,
            starts=self._starts,
            has_worked=self._has_worked,
            unfit=self._is_unfit,
            names=numbers_of_names(found.spec.name for found in self._wanted),
            service_fails=all(found.spec.has_stop for found in self._failed),
        )

    # -- inputs

    def follow(self, role: Role, peers: Mapping[Address, Peer], now: float) -> None:
        """Note the *role* of this director, and the answers of its *peers*."""
        if Role.MASTER in {role, self.role} and role is not self.role:
            self._role_since = now
            self.verify(now)
        self.role, self._peers = role, peers.values()
        for found in self.resources:
            if found.is_retired or role is not Role.OPEN:
                found.want(now, started=role is Role.MASTER and not found.is_retired)
        self.resources = [kept for kept in self.resources if kept.may_run or not kept.is_retired]
        for source, peer in peers.items():
            # A cloud follows the last caller.
            if peer.resources.starts not in {0, self._starts_of_peers.get(source)}:
                self.verify(now)
            self._starts_of_peers[source] = peer.resources.starts
        self._review_mark(now)

    def verify(self, now: float) -> None:
        """Check at once, because another director may have started the resources too."""
        for found in self._wanted:
            found.verify(now)

    def on_end(self, step: Step, now: float, *, ok: bool | None) -> None:
        """Note the end of a command; *ok* is ``None`` if it was ended, or lost with its host."""
        self._starts += step.action is Action.START
        if ok is not None:
            step.resource.on_result(step.action, now, ok=ok)
        if step.action is Action.CHECK and ok is False and not self._peers:
            step.resource.leave_to_rival(now)
        self._review_mark(now)

    def _review_mark(self, now: float) -> None:
        master = next((peer for peer in self._peers if peer.condition.master), None)
        is_failing = master is not None and master.resources.failing
        self._master_failed_at = min(self._master_failed_at, now) if is_failing else inf
        if self.role is Role.MASTER:
            self._review_as_master()
        elif self.mark is not Mark.NONE:
            self._expire_mark(master, now)
        if master is not None and master.resources.has_worked and self.role is not Role.MASTER:
            self._has_worked = False
        if all(found.spec.name != self.culprit for found in self._wanted):
            self.mark = Mark.NONE

    def _review_as_master(self) -> None:
        # A start counts before its check, unless starts have failed: checks may be what fails.
        peer_fails = any(peer.resources.failing for peer in self._peers)
        is_trusted, wanted = self.mark is Mark.NONE and not peer_fails, self._wanted
        self._has_worked |= is_trusted and all(found.has_begun for found in wanted)
        if all(found.is_stable for found in wanted):
            self.mark, self._failed_turns, self._has_worked = Mark.NONE, 0, True
        elif failed := self._failed:
            # A peer without resources would never give the role back to the last caller.
            if self._peers or not self._is_in_effect(failed[0]):
                self._failed_turns += self.mark is not Mark.IMPAIRED
                self.mark, self.culprit = Mark.IMPAIRED, failed[0].spec.name
            others = (found for found in wanted if found not in failed)
            self._has_worked |= any(found.has_begun and not found.spec.has_stop for found in others)
        elif self._works and self.mark is Mark.IMPAIRED:
            self.mark = Mark.WAITS

    def _is_in_effect(self, failing: Resource) -> bool:
        """Return whether it stays here, as a cloud's address does while the API is down."""
        return self._has_worked and not failing.spec.has_stop

    def _expire_mark(self, master: Peer | None, now: float) -> None:
        """Let a failed start count less with time; a *master* without resources is ``None``."""
        age = now - self._role_since
        if master is not None and master.resources.failing:
            if min(age, now - self._master_failed_at) >= self._turn_interval(master):
                self.mark = Mark.WAITS
        elif age > doubled(RETURN_TIMEOUT, self._failed_turns - 1):
            self.mark = Mark.NONE
        elif master is None or master.resources.work:
            # A director that waits also replaces a master that has merely lost some priority.
            other = master.condition if master else Condition(impaired=True)
            is_safe = not (other.impaired or other.lowered or other.is_kept_back)
            would_preempt = self.preempts and other.priority < self.own.priority
            if is_safe and not would_preempt and age > MARK_TIMEOUT:
                self.mark, self._failed_turns = Mark.NONE, 0
            elif is_safe or (self._failed_turns == 1 and age > PEER_TIMEOUT):
                self.mark = Mark.WAITS

    def _turn_interval(self, master: Peer) -> float:
        """Return how long to leave the role to a *master* whose start fails too."""
        # The failed starts cancel out in the order, and only the last caller counts as ready.
        theirs, priority, waits = master.resources, master.condition.priority, not self._has_worked
        own = Condition(priority=self.own.priority, impaired=self._is_unfit, waits=waits)
        other = Condition(priority=priority, impaired=theirs.unfit, waits=not theirs.has_worked)
        is_last = all(not peer.condition.able or peer.resources.failing for peer in self._peers)
        if is_last and successor((other, own)) is own:
            return 0.0
        # A cloud whose API is down still sends the clients to its last caller.
        factor = 1 if theirs.service_fails else inf if theirs.has_worked else 4
        return factor * doubled(TURN_INTERVAL, self._failed_turns - 1)

    # -- outputs

    def is_outdated(self, step: Step) -> bool:
        """Return whether the running *step* must be ended; a stop may always finish."""
        is_unwanted = step.resource.phase in {Phase.STOPPING, Phase.STOPPED}
        return is_unwanted and step.action is not Action.STOP

    def waits_until(self) -> float:
        """Return until when a start waits for the stop of a peer, unless that answers again."""
        if self.role is not Role.MASTER:
            return -inf
        ends = (peer.received + PEER_TIMEOUT for peer in self._peers if peer.resources.occupied)
        first = -inf if self._peers else self._role_since + ANSWER_TIME
        return min(max(ends, default=first), self._role_since + self.stop_time)

    def next_step(self) -> Step | None:
        """Return the command that is due first."""
        stopping = (found for found in reversed(self.resources) if found.phase is Phase.STOPPING)
        steps = [Step(found, Action.STOP, found.due) for found in stopping]
        for found in self._wanted if self.role is Role.MASTER else ():
            action = found.action_as_master
            earliest = self.waits_until() if action is Action.START else -inf
            steps.append(Step(found, action, max(found.due, earliest)))
            is_ready = found.has_begun and not found.is_warming
            if not is_ready and not (found.failures and self._is_in_effect(found)):
                break
        return min((step for step in steps if step.due < inf), key=attrgetter("due"), default=None)
