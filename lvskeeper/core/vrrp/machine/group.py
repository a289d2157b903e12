"""Sync groups: instances that are master together or not at all.

A list of rules couples the members. Each rule compares the members and returns events for the
members that must change. The first rule that returns events is applied, and the list starts again,
until no rule returns any. The rules are keepalived's. The group becomes master when all members
want it. A fault of one member is a fault of all, and so is an impairment. If one member returns to
backup, the others follow without sending priority 0.

Rules see only how many members are in each condition, so a large group costs them no more than a
small one.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.spec import GroupSpec
from lvskeeper.core.vrrp.states import HANDOVER, Fault, FaultKind, Occasion, State
from lvskeeper.core.vrrp.types import InstanceKey


@final
class MemberCondition(NamedTuple):
    """All that the rules know about a member; see :class:`Instance`."""

    state: State
    joining: bool
    waits_for_group: bool
    installing: bool
    installed: bool
    offer_ends: float
    faulty: bool = False
    """Whether it is in FAULT for a reason other than the group."""
    impaired: bool = False
    """Whether it is impaired for a reason other than the group."""
    refused: bool = False
    """Whether the kernel accepts none of its addresses."""
    shared: frozenset[Fault] = frozenset()
    """The faults that it has because of other members."""


type MemberEvents = list[tuple[MemberCondition, ev.Event]]
"""Events for all members in a condition."""
type Rule = Callable[[SyncGroup], MemberEvents]


@final
class SyncGroup:
    """State of one sync group. Its members are instances made with ``grouped=True``."""

    __slots__ = (
        "_announced_at", "_condition_of", "_conditions", "_fault", "_impairment", "_members",
        "_settled", "_spec", "_state", "_touched",
    )  # fmt: skip

    def __init__(
        self, spec: GroupSpec, members: Iterable[Instance], state: State = State.INIT
    ) -> None:
        """Couple *members*; *state* is what a group of this name last reported before a reload."""
        self._spec = spec
        self._members = {member.key: member for member in members}
        self._fault = Fault(FaultKind.GROUP, spec.name)
        self._impairment = Fault(FaultKind.GROUP_IMPAIRED, spec.name)
        self._state = state
        self._condition_of = {
            key: self._condition(instance) for key, instance in self._members.items()
        }
        self._conditions = Counter(self._condition_of.values())
        self._settled = False
        """Whether the rules have seen the present conditions."""
        self._touched: dict[InstanceKey, Instance] = {}
        self._announced_at = -inf

    @property
    def spec(self) -> GroupSpec:
        """The configuration."""
        return self._spec

    @property
    def members(self) -> tuple[Instance, ...]:
        """The member instances."""
        return tuple(self._members.values())

    @property
    def conditions(self) -> Counter[MemberCondition]:
        """The number of members in each condition, to read only."""
        return self._conditions

    @property
    def state(self) -> State:
        """The state that all members share; INIT also while one of them waits for a result.

        Members that join a group of masters do not count until they are masters too.
        """
        return self._state

    @property
    def fault(self) -> Fault:
        """The fault that members have because of another member."""
        return self._fault

    @property
    def impairment(self) -> Fault:
        """The impairment that members have because of another member."""
        return self._impairment

    def resume(self, state: State) -> None:
        """Set the last reported *state*, when a recorded router is restored."""
        self._state = state

    def on(self, key: InstanceKey, event: ev.Event, now: float) -> list[fx.Effect]:
        """Apply *event* to member *key*, then update the other members."""
        effects = self._apply(key, event, now)
        return effects + self._announce_others(key, effects, now) + self.apply_rules(now)

    def on_all(self, event: ev.Event, now: float) -> list[fx.Effect]:
        """Apply *event* to all members before the rules compare them: start, stop, ..."""
        effects = [effect for key in self._members for effect in self._apply(key, event, now)]
        return effects + self.apply_rules(now)

    def take_touched(self) -> Iterable[Instance]:
        """Return the members that got an event since the last call."""
        touched, self._touched = self._touched, {}
        return touched.values()

    def apply_rules(self, now: float) -> list[fx.Effect]:
        """Apply the rules until none returns an event."""
        effects: list[fx.Effect] = []
        if self._settled:
            return effects
        while events := next(filter(None, (rule(self) for rule in RULES)), None):
            for key, condition in [*self._condition_of.items()]:
                for target, event in events:
                    if target == condition:
                        effects += self._apply(key, event, now)
        self._settled = True
        old, self._state = self._state, self._common_state()
        if old is not self._state:
            effects.append(fx.GroupChanged(self._spec.name, old, self._state))
        return effects

    def _apply(self, key: InstanceKey, event: ev.Event, now: float) -> list[fx.Effect]:
        member = self._touched[key] = self._members[key]
        effects = member.on(event, now)
        old, new = self._condition_of[key], self._condition(member)
        if new != old:
            self._settled = False
            self._condition_of[key] = new
            self._conditions[new] += 1
            self._conditions[old] -= 1
            if not self._conditions[old]:
                del self._conditions[old]
        return effects

    def _condition(self, instance: Instance) -> MemberCondition:
        plain = MemberCondition(
            instance.state,
            instance.joining,
            instance.waits_for_group,
            instance.installing,
            instance.installed,
            instance.offer_ends,
        )
        if not (faults := instance.faults):
            return plain
        impairments = instance.impairments
        return plain._replace(
            faulty=instance.state is State.FAULT and bool(instance.blocking - {self._fault}),
            impaired=bool(impairments - {self._impairment, HANDOVER}),  # each member gets it
            refused=any(fault.kind is FaultKind.REFUSED for fault in impairments),
            shared=faults & {self._fault, self._impairment},
        )

    def _announce_others(
        self, key: InstanceKey, effects: list[fx.Effect], now: float
    ) -> list[fx.Effect]:
        """Announce the other members' addresses too if one member had to defend its own."""
        if now == self._announced_at or not any(
            isinstance(effect, fx.LowerReceived) for effect in effects
        ):
            return []
        self._announced_at = now  # the adverts of a whole group arrive together
        due = ev.AnnouncementDue(Occasion.LOWER_PRIORITY)
        others = (other for other in self._members if other != key)
        return [effect for other in others for effect in self._apply(other, due, now)]

    def _common_state(self) -> State:
        settled = [condition for condition in self._conditions if not condition.joining]
        states = {condition.state for condition in settled or self._conditions}
        order = (State.FAULT, State.INIT, State.BACKUP, State.MASTER)
        return next(state for state in order if state in states)


def _shared_faults(group: SyncGroup) -> Iterator[tuple[MemberCondition, Fault, bool]]:
    """Yield each condition and group fault, and whether other members impose that fault on it.

    A member whose addresses the kernel refused still serves, unless the kernel refused every
    member's addresses.
    """
    conditions = group.conditions
    faulty = sum(count for condition, count in conditions.items() if condition.faulty)
    impaired = sum(count for condition, count in conditions.items() if condition.impaired)
    idle = all(condition.refused for condition in conditions)
    for condition in conditions:
        others_faulty = faulty - 1 if condition.faulty else faulty
        others_impaired = impaired - 1 if condition.impaired else impaired
        yield condition, group.fault, idle or others_faulty > 0
        yield condition, group.impairment, others_impaired > 0


def _faults_spread(group: SyncGroup) -> MemberEvents:
    return [
        (condition, ev.Faulted(fault))
        for condition, fault, due in _shared_faults(group)
        if due and fault not in condition.shared
    ]


def _faults_heal(group: SyncGroup) -> MemberEvents:
    return [
        (condition, ev.Healed(fault))
        for condition, fault, due in _shared_faults(group)
        if not due and fault in condition.shared
    ]


def _masters_offer_together(group: SyncGroup) -> MemberEvents:
    """Let all members offer their role at once, because other groups take over as a whole."""
    masters = [condition for condition in group.conditions if condition.state is State.MASTER]
    until = max((condition.offer_ends for condition in masters), default=-inf)
    return [(condition, ev.Offered(until)) for condition in masters if condition.offer_ends < until]


def _masters_stand_back_together(group: SyncGroup) -> MemberEvents:
    if all(condition.state is State.MASTER or condition.joining for condition in group.conditions):
        return []
    return [
        (condition, ev.StandBack())
        for condition in group.conditions
        if condition.state is State.MASTER
    ]


def _take_overs_end_together(group: SyncGroup) -> MemberEvents:
    if all(condition.waits_for_group for condition in group.conditions):
        return []
    return [(condition, ev.StandBack()) for condition in group.conditions if condition.installing]


def _masters_take_over_together(group: SyncGroup) -> MemberEvents:
    """Let backups take over: members that join masters do so alone, else all must be backups.

    The first round installs their addresses, the second makes them masters.
    """
    takers = [condition for condition in group.conditions if condition.state is State.BACKUP]
    others = [condition for condition in group.conditions if condition.state is State.MASTER]
    if len(takers) + len(others) < len(group.conditions) or not all(
        condition.waits_for_group for condition in takers
    ):
        return []
    if others and not all(condition.joining for condition in takers):
        return []
    if not all(condition.installed for condition in takers):
        takers = [condition for condition in takers if not condition.installing]
    return [(condition, ev.TakeOver()) for condition in takers]


RULES: Final[tuple[Rule, ...]] = (
    _faults_spread,
    _faults_heal,
    _masters_stand_back_together,
    _take_overs_end_together,
    _masters_take_over_together,
    _masters_offer_together,
)
