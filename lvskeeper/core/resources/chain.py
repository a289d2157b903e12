"""The resources of an instance or a sync group: their order, and when the master gives way.

The router gives a :class:`Chain` the role and what the peers have answered, runs the command of
:meth:`Chain.next_step`, and reports its result. One command runs at a time.

A cloud's address leads to the director whose start has succeeded last, the *last caller*. That
stays true while the cloud's API is down, so several decisions keep the role on that director.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import Enum
from operator import attrgetter
from typing import Final, NamedTuple, final

from lvskeeper.core.resources.resource import Resource
from lvskeeper.core.resources.spec import doubled
from lvskeeper.core.resources.states import FAILURES, SUCCESSES, Action, Event, Phase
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
ADDRESS_TURN_INTERVAL: Final = 240.0
"""The same if a cloud's address fails, and the master is not known to be its last caller."""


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
    """Resources that start in their order, and stop in the reverse one.

    Its attributes are only for reading.
    """

    def __init__(self, now: float, *, has_served: bool) -> None:
        """With *has_served*, a reload has brought the resources to a master."""
        self._wanted: Sequence[Resource] = ()
        self._removed: Sequence[Resource] = ()
        """A reload has removed these, so they only need to stop."""
        self.role = Role.OPEN
        self._role_since = now
        """When this director last became master, or ceased to be."""
        self.mark = Mark.NONE
        self.culprit = ""
        """The name of the resource that has caused the last mark."""
        self._failed_turns = 0
        """How often in a row the resources have failed while this director was master."""
        self._own = Condition()
        self._preempts = False
        self._peers: Collection[Peer] = ()
        self._master_failed_at: float | None = None
        """Since when the peer that is master says that its start fails."""
        self._starts = 0
        self._starts_of_peers: Final[dict[Address, int]] = {}
        self._has_worked = has_served
        """Whether they have taken effect here, and on no peer since: it is the last caller."""

    @property
    def resources(self) -> list[Resource]:
        """The configured resources, and then the removed ones that may still run."""
        return [*self._wanted, *self._removed]

    @property
    def stop_time(self) -> float:
        """The longest time that one attempt to stop all takes."""
        return sum(found.spec.timeout for found in self.resources if found.spec.has_stop)

    @property
    def _works(self) -> bool:
        return all(found.phase is Phase.STARTED for found in self._wanted)

    @property
    def _is_stable(self) -> bool:
        return all(found.is_stable for found in self._wanted)

    @property
    def _failed(self) -> list[Resource]:
        return [found for found in self._wanted if found.failures >= found.spec.attempts]

    @property
    def _is_unfit(self) -> bool:
        """Whether this director would lose the role even if its resources worked."""
        has_lost_priority = self._own.lowered > 0
        has_higher_peer = any(peer.condition.priority > self._own.priority for peer in self._peers)
        is_preempted = has_lost_priority and self._preempts and has_higher_peer
        return self._own.impaired or is_preempted

    def published(self, now: float) -> Resources:
        """Return what the peers may know."""
        is_master = self.role is Role.MASTER
        return Resources(
            started=is_master and self._works,
            work=is_master and self._is_stable,
            failing=self.mark is Mark.IMPAIRED,
            may_run=any(found.may_run for found in self.resources),
            occupied=self._must_peers_wait(now),
            starts=self._starts,
            has_worked=self._has_worked,
            unfit=self._is_unfit,
            names=numbers_of_names(found.spec.name for found in self._wanted),
            service_fails=all(found.spec.has_stop for found in self._failed),
        )

    def _must_peers_wait(self, now: float) -> bool:
        """Return whether a new master must wait for a stop here before it starts."""
        # The stop of a removed resource may fail for ever, because its program is gone too.
        awaited = [*self._wanted, *(found for found in self._removed if found.failures == 0)]
        if not any(found.may_run for found in awaited):
            return False
        if self.role is Role.MASTER:
            return True
        limit = self.stop_time
        has_failed = self.mark is not Mark.NONE or self._is_unfit or not self._own.able
        if has_failed:
            limit = min(limit, FAILED_STOP_TIME)
        return now - self._role_since < limit

    # -- inputs

    def reconfigure(
        self, wanted: Sequence[Resource], removed: Sequence[Resource], changed: Collection[str]
    ) -> None:
        """Take the resources of a reload. *changed* names those whose settings it has changed."""
        self._wanted = wanted
        self._removed = removed
        if self.culprit in changed:
            self.mark = Mark.NONE

    def on_own_condition(self, condition: Condition, *, preempts: bool) -> None:
        """Note the *condition* of this director apart from its resources."""
        self._own = condition
        self._preempts = preempts

    def follow(self, role: Role, peers: Mapping[Address, Peer], now: float) -> None:
        """Note the *role* of this director, and the answers of its *peers*."""
        was_master = self.role is Role.MASTER
        is_master = role is Role.MASTER
        if is_master != was_master:
            self._role_since = now
            self.verify(now)
        self.role = role
        self._peers = peers.values()
        self._start_or_stop(now)
        self._notice_starts_of_peers(peers, now)
        self._review_mark(now)

    def verify(self, now: float) -> None:
        """Check at once, because another director may have started the resources too."""
        for found in self._wanted:
            found.on(Event.DOUBTED, now)

    def on_begin(self, step: Step, now: float) -> None:
        """Note the beginning of a command."""
        step.resource.on(Event.COMMAND_BEGAN, now)

    def on_end(self, step: Step, now: float, *, ok: bool | None) -> None:
        """Note the end of a command; *ok* is ``None`` if it was ended, or lost with its host."""
        if step.action is Action.START:
            self._starts += 1
        if ok is not None:
            event = SUCCESSES[step.action] if ok else FAILURES[step.action]
            step.resource.on(event, now)
            if event is Event.CHECK_FAILED and not self._peers:
                step.resource.on(Event.RIVAL_SUSPECTED, now)
        self._review_mark(now)

    def on_daemon_stop(self, now: float) -> None:
        """Give each stop that has failed one more attempt at once."""
        for found in self.resources:
            found.on(Event.DAEMON_STOPS, now)

    def _start_or_stop(self, now: float) -> None:
        for found in self._wanted:
            if self.role is Role.MASTER:
                found.on(Event.WANTED, now)
            elif self.role is Role.OTHER:
                found.on(Event.UNWANTED, now)
        for found in self._removed:
            found.on(Event.UNWANTED, now)
        self._removed = [found for found in self._removed if found.may_run]

    def _notice_starts_of_peers(self, peers: Mapping[Address, Peer], now: float) -> None:
        for source, peer in peers.items():
            starts = peer.resources.starts
            has_started_again = starts != 0 and starts != self._starts_of_peers.get(source)
            if has_started_again:  # so it may be the last caller now
                self.verify(now)
            self._starts_of_peers[source] = starts

    # -- the mark

    def _review_mark(self, now: float) -> None:
        master = next((peer for peer in self._peers if peer.condition.master), None)
        if master is None or not master.resources.failing:
            self._master_failed_at = None
        elif self._master_failed_at is None:
            self._master_failed_at = now
        if self.role is Role.MASTER:
            self._review_as_master()
        else:
            self._review_as_backup(master, now)
        is_culprit_removed = all(found.spec.name != self.culprit for found in self._wanted)
        if is_culprit_removed:
            self.mark = Mark.NONE

    def _review_as_master(self) -> None:
        if self._have_starts_taken_effect():
            self._has_worked = True
        if self._is_stable:
            self.mark = Mark.NONE
            self._failed_turns = 0
            self._has_worked = True
        elif failed := self._failed:
            self._review_failures(failed)
        elif self._works and self.mark is Mark.IMPAIRED:
            self.mark = Mark.WAITS

    def _have_starts_taken_effect(self) -> bool:
        """Trust the starts before their checks, unless a director fails: its checks may fail."""
        peer_fails = any(peer.resources.failing for peer in self._peers)
        if peer_fails or self.mark is not Mark.NONE:
            return False
        return all(found.has_start_succeeded for found in self._wanted)

    def _review_failures(self, failed: Sequence[Resource]) -> None:
        """Give way, because the *failed* resources have used up their attempts."""
        # A peer without resources would never give the role back to the last caller.
        keeps_role = not self._peers and self._is_in_effect(failed[0])
        if not keeps_role:
            if self.mark is not Mark.IMPAIRED:
                self._failed_turns += 1
            self.mark = Mark.IMPAIRED
            self.culprit = failed[0].spec.name
        addresses = (found for found in self._wanted if not found.spec.has_stop)
        if any(found.has_start_succeeded and found not in failed for found in addresses):
            self._has_worked = True

    def _is_in_effect(self, failing: Resource) -> bool:
        """Return whether it stays here, as a cloud's address does while the API is down."""
        return self._has_worked and not failing.spec.has_stop

    def _review_as_backup(self, master: Peer | None, now: float) -> None:
        """Let a failed start count less with time; a *master* without resources is ``None``."""
        if self.mark is not Mark.NONE:
            age = now - self._role_since
            if master is not None and master.resources.failing:
                self._await_turn(master, now)
            elif age > doubled(RETURN_TIMEOUT, self._failed_turns - 1):
                self.mark = Mark.NONE
            elif master is None or master.resources.work:
                self._expire_mark(master, age)
        if master is not None and master.resources.has_worked:
            self._has_worked = False

    def _expire_mark(self, master: Peer | None, age: float) -> None:
        """Weaken the mark of this *age*, unless that takes the role from a *master* that works."""
        if master is None or _may_lose_role(master.condition):
            # Even a director that only waits would replace this master, so it may do that once.
            if self._failed_turns == 1 and age > PEER_TIMEOUT:
                self.mark = Mark.WAITS
            return
        would_preempt = self._preempts and master.condition.priority < self._own.priority
        if age > MARK_TIMEOUT and not would_preempt:
            self.mark = Mark.NONE
            self._failed_turns = 0
        else:
            self.mark = Mark.WAITS

    def _await_turn(self, master: Peer, now: float) -> None:
        """Replace a *master* whose start fails too, after it has had its turn."""
        assert self._master_failed_at is not None
        turn_began = max(self._role_since, self._master_failed_at)
        turn = self._turn_interval(master)
        if turn is not None and now - turn_began >= turn:
            self.mark = Mark.WAITS

    def _turn_interval(self, master: Peer) -> float | None:
        """Return how long to leave the role to a failing *master*; ``None`` is for good."""
        have_all_tried = all(
            peer.resources.failing or not peer.condition.able for peer in self._peers
        )
        if have_all_tried and self._is_better_than(master):
            return 0.0
        if master.resources.service_fails:
            return doubled(TURN_INTERVAL, self._failed_turns - 1)
        if master.resources.has_worked:
            return None  # a cloud whose API is down still sends the clients to its last caller
        return doubled(ADDRESS_TURN_INTERVAL, self._failed_turns - 1)

    def _is_better_than(self, master: Peer) -> bool:
        """Compare two directors whose starts both fail. Only the last caller counts as ready."""
        own = Condition(
            priority=self._own.priority, impaired=self._is_unfit, waits=not self._has_worked
        )
        other = Condition(
            priority=master.condition.priority,
            impaired=master.resources.unfit,
            waits=not master.resources.has_worked,
        )
        return successor((other, own)) is own

    # -- outputs

    def is_outdated(self, step: Step) -> bool:
        """Return whether the running *step* must be ended; a stop may always finish."""
        is_unwanted = step.resource.phase in {Phase.STOPPING, Phase.STOPPED}
        return is_unwanted and step.action is not Action.STOP

    def waits_until(self) -> float | None:
        """Return until when a start waits for the stop of a peer, unless that answers again."""
        if self.role is not Role.MASTER:
            return None
        latest = self._role_since + self.stop_time
        if not self._peers:
            return min(self._role_since + ANSWER_TIME, latest)
        answered_at = [peer.received for peer in self._peers if peer.resources.occupied]
        if not answered_at:
            return None
        return min(max(answered_at) + PEER_TIMEOUT, latest)

    def next_step(self) -> Step | None:
        """Return the command that is due first."""
        return min(self._steps(), key=attrgetter("due"), default=None)

    def _steps(self) -> Iterator[Step]:
        for found in reversed(self.resources):
            if found.phase is Phase.STOPPING:
                assert found.due is not None
                yield Step(found, Action.STOP, found.due)
        if self.role is not Role.MASTER:
            return
        for found in self._wanted:
            if found.due is not None:
                yield self._step_as_master(found, found.due)
            if self._holds_up_the_next(found):
                break

    def _step_as_master(self, resource: Resource, due: float) -> Step:
        action = resource.action_as_master
        if action is Action.START and (earliest := self.waits_until()) is not None:
            due = max(due, earliest)
        return Step(resource, action, due)

    def _holds_up_the_next(self, resource: Resource) -> bool:
        is_ready = resource.has_start_succeeded and not resource.is_warming
        fails_but_serves = resource.failures > 0 and self._is_in_effect(resource)
        return not (is_ready or fails_but_serves)


def _may_lose_role(master: Condition) -> bool:
    """Return whether even a director that waits would replace this *master*."""
    return master.impaired or master.lowered > 0 or master.is_kept_back
