"""All instances and sync groups of one router, with one set of inputs and one deadline.

The router process uses it like this::

    router = Router(specs, groups)
    apply(router.start(now))
    apply(router.on_advert(key, advert, source, now))     # a socket is readable
    apply(router.on_timer(now))                           # router.deadline() is reached
    apply(router.on_status(track, status, now))           # a tracker has a new status

``apply`` handles the effects in their order, passes ``Announce`` to the announcement planner, and
then sets one timer to ``router.deadline()``. For ``RecheckTimer`` it reads all waiting packets
(``on_advert`` for each) and calls ``on_timer`` again. The process also runs a tick at half the
shortest advert interval. If a tick is late by more than that, the process calls
``on_all(LoopStalled(by), now)`` before anything else, because a backup may have missed adverts
meanwhile.
"""

from collections.abc import Collection, Iterable, Mapping
from math import inf
from typing import NamedTuple, final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.group import SyncGroup
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.timers import Deadlines
from lvskeeper.core.vrrp.recording import TIMER, Kind, Raw, Start, Tape
from lvskeeper.core.vrrp.spec import GroupSpec, InstanceSpec
from lvskeeper.core.vrrp.states import Fault, State
from lvskeeper.core.vrrp.tracking.priority import (
    UNKNOWN,
    Status,
    Track,
    TrackId,
    TrackingResult,
    evaluate,
    in_group,
)
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import NO_ADDRESS, Address

type Effects = list[fx.Effect]
type Faults = Mapping[InstanceKey, Iterable[Fault]]


@final
class Apply(NamedTuple):
    """An effect of the layers above: give *event* to the instance *key*."""

    key: InstanceKey
    event: ev.Event


@final
class Router:
    """The router role's logic, without input and output."""

    __slots__ = (
        "_deadlines", "_group_of", "_groups", "_instances", "_statuses", "_tracks", "tape",
    )  # fmt: skip

    def __init__(
        self,
        specs: Iterable[InstanceSpec],
        groups: Iterable[GroupSpec] = (),
        statuses: Mapping[TrackId, Status] | None = None,
        faults: Faults | None = None,
        tape: Tape | None = None,
    ) -> None:
        """Create the instances of *specs*.

        *statuses* are the known statuses of tracked objects, *faults* the faults that instances
        start with.

        An instance is in one group at most, and members without a spec are left out: the
        configuration reports both mistakes.
        """
        self.tape = tape
        """Records the inputs, if set."""
        self._statuses = dict(statuses or {})
        self._deadlines: Deadlines[InstanceKey] = Deadlines()
        self._instances: dict[InstanceKey, Instance] = {}
        self._tracks: dict[InstanceKey, tuple[Track, ...]] = {}
        self._groups: dict[str, SyncGroup] = {}
        self._group_of: dict[InstanceKey, SyncGroup] = {}
        group_of = _groups_by_member(groups)
        for spec in specs:
            self._make(spec, group_of.get(spec.key), faults or {})
        self._couple(group_of)

    def _make(self, spec: InstanceSpec, group: GroupSpec | None, faults: Faults) -> Instance:
        joined = self._groups.get(group.name) if group else None
        made = Instance(
            spec,
            grouped=group is not None,
            tracking=self._evaluate_tracks(spec, group),
            faults=faults.get(spec.key, ()),
            joining=joined is not None and joined.state is State.MASTER,
        )
        self._instances[spec.key] = made
        return made

    def _evaluate_tracks(self, spec: InstanceSpec, group: GroupSpec | None) -> TrackingResult:
        self._tracks[spec.key] = _tracks(spec, group)
        return evaluate(spec.priority, self._tracks[spec.key], self._statuses)

    def _couple(self, group_of: Mapping[InstanceKey, GroupSpec]) -> None:
        """Create the groups again from the present instances."""
        before, self._groups, self._group_of = self._groups, {}, {}
        for spec in dict.fromkeys(group_of.values()):
            members = [self._instances[key] for key in spec.members if key in self._instances]
            if members:
                state = before[spec.name].state if spec.name in before else State.INIT
                made = self._groups[spec.name] = SyncGroup(spec, members, state)
                self._group_of.update((member.key, made) for member in members)

    def reload(
        self,
        specs: Iterable[InstanceSpec],
        groups: Iterable[GroupSpec],
        now: float,
        faults: Faults | None = None,
        successors: Collection[InstanceKey] = (),
        *,
        statuses: Mapping[TrackId, Status] | None = None,
    ) -> Effects:
        """Apply another configuration; instances are matched by key and version.

        Removed instances stop in order. New instances start with their *faults*. All others keep
        their state and timers. *successors* take over the addresses of instances that were master.
        The *statuses* of tracked objects change together with their weights.
        """
        effects: Effects = []
        if statuses is not None:
            self._statuses = dict(statuses)
        group_of = _groups_by_member(groups)
        wanted = {spec.key: spec for spec in specs}
        for key, instance in [*self._instances.items()]:
            spec = wanted.get(key)
            if spec is None or spec.version != instance.spec.version:
                effects += instance.on(ev.Stopped(), now)
                self._deadlines.discard(key)
                del self._instances[key], self._tracks[key]
                continue
            old, group = self._group_of.get(key), group_of.get(key)
            if old and (group is None or group.name != old.spec.name):
                effects += instance.on(ev.Healed(old.fault), now)
                effects += instance.on(ev.Healed(old.impairment), now)
            tracking = self._evaluate_tracks(spec, group)
            changed = ev.Reconfigured(spec, tracking, grouped=group is not None)
            effects += instance.on(changed, now)
        for key, spec in wanted.items():
            if key not in self._instances:
                started = ev.Started(succeeds=key in successors)
                effects += self._make(spec, group_of.get(key), faults or {}).on(started, now)
        self._couple(group_of)
        for coupled in self._groups.values():
            effects += coupled.apply_rules(now)
        self._arm(self._instances.values())
        if self.tape is not None:
            self.tape.cut()
        return effects

    def checkpoint(self, now: float) -> Start:
        """Return the state between two inputs, as values."""
        return Start(
            now,
            tuple(instance.checkpoint() for instance in self._instances.values()),
            tuple((group.spec, group.state) for group in self._groups.values()),
            tuple(self._statuses.items()),
        )

    @classmethod
    def resume(cls, start: Start) -> Router:
        """Return a router restored from *start*."""
        groups = [group for group, _ in start.groups]
        made = cls(
            [checkpoint.spec for checkpoint in start.instances], groups, dict(start.statuses)
        )
        for checkpoint in start.instances:
            tracking = made._instances[checkpoint.spec.key].tracking
            made._instances[checkpoint.spec.key] = Instance.resume(checkpoint, tracking)
        made._couple(_groups_by_member(groups))
        for group, state in start.groups:
            if group.name in made._groups:
                made._groups[group.name].resume(state)
        made._arm(made._instances.values())
        return made

    def _note(self, now: float, raw: Raw) -> None:
        """Record an input other than an advert on the tape."""
        if self.tape is not None:
            if self.tape.full:
                self.tape.begin(self.checkpoint(now))
            self.tape.note(now, raw)

    def record(self, change: fx.StateChanged, now: float) -> None:
        """Record a transition on the tape, so that a replay can be compared with it."""
        if self.tape is not None:
            self.tape.changed(change, now)

    @property
    def instances(self) -> Mapping[InstanceKey, Instance]:
        """The instances by key, to read only."""
        return self._instances

    @property
    def groups(self) -> Mapping[str, SyncGroup]:
        """The sync groups by name, to read only."""
        return self._groups

    def unit(self, key: InstanceKey) -> tuple[Instance, ...]:
        """Return the instances that move together with *key*: its sync group, or itself."""
        group = self._group_of.get(key)
        return group.members if group else (self._instances[key],)

    def tracks(self, key: InstanceKey) -> tuple[tuple[Track, Status], ...]:
        """Return what an instance and its sync group track, with the statuses."""
        return tuple((track, self._statuses.get(track.id, UNKNOWN)) for track in self._tracks[key])

    def impairing_tracks(self, key: InstanceKey) -> list[TrackId]:
        """Return what an instance and its sync group track with ``weight impaired``."""
        return [track.id for track in self._tracks[key] if track.impairs]

    def deadline(self) -> float:
        """Return when ``on_timer`` is due; infinite for never."""
        first = self._deadlines.first()
        return first[0] if first else inf

    def wake_at(self) -> float:
        """Return when to call ``on_timer`` at the latest; it may be before :meth:`deadline`.

        Each advert moves a backup's deadline; it is cheaper to check the deadline only now and
        then.
        """
        return self._deadlines.bound()

    def start(self, now: float) -> Effects:
        """Start all instances; leftover addresses are already removed."""
        return self.on_all(ev.Started(), now)

    def stop(self, now: float) -> Effects:
        """Stop all instances; masters send priority 0 and release their addresses."""
        return self.on_all(ev.Stopped(), now)

    def on_advert(self, key: InstanceKey, advert: Advert, source: Address, now: float) -> Effects:
        """Handle a valid advert for instance *key*; ignore it if the instance was removed."""
        instance = self._instances.get(key)
        if instance is None:
            return []
        tape = self.tape
        if tape is not None:
            if tape.full:
                tape.begin(self.checkpoint(now))
            tape.advert(now, key, advert, source)
        if instance.renews(advert, source, now):
            self._deadlines.set(key, instance.deadline())
            return []
        return self._on(key, ev.AdvertHeard(advert, source), now)

    def on_timer(self, now: float) -> Effects:
        """Call each instance whose deadline is reached once, the most overdue first."""
        fired = ev.TimerFired()
        self._note(now, TIMER)
        # A timer leads to backup or master only, and both ignore a call before their deadline
        effects: Effects = []
        for key in self._deadlines.take(now):
            instance = self._instances[key]
            if (advert := instance.repeats(now)) is None:
                effects += self._on(key, fired, now)
            else:
                effects.append(advert)
                self._deadlines.set(key, instance.deadline())
        return effects

    def on_status(self, track: TrackId, status: Status, now: float) -> Effects:
        """Handle a new status of a tracked object."""
        if self._statuses.get(track) == status:
            return []
        self._note(now, (Kind.STATUS, None, None, NO_ADDRESS, None, (track, status)))
        self._statuses[track] = status
        effects: Effects = []
        for key, instance in self._instances.items():
            if any(own.id == track for own in self._tracks[key]):
                tracking = evaluate(instance.spec.priority, self._tracks[key], self._statuses)
                effects += self._on(key, ev.Judged(tracking), now)
        return effects

    def on(self, key: InstanceKey, event: ev.Event, now: float) -> Effects:
        """Apply *event* to instance *key*, and its consequences to the sync group."""
        self._note(now, (Kind.EVENT, key, None, NO_ADDRESS, event, None))
        return self._on(key, event, now)

    def _on(self, key: InstanceKey, event: ev.Event, now: float) -> Effects:
        group = self._group_of.get(key)
        if group is None:
            instance = self._instances[key]
            effects = instance.on(event, now)
            self._deadlines.set(key, instance.deadline())
            return effects
        effects = group.on(key, event, now)
        self._arm(group.take_touched())
        return effects

    def on_all(self, event: ev.Event, now: float) -> Effects:
        """Apply *event* to every instance; members of a group handle it together."""
        self._note(now, (Kind.ALL, None, None, NO_ADDRESS, event, None))
        effects: Effects = []
        for key, instance in self._instances.items():
            if key not in self._group_of:
                effects += instance.on(event, now)
        for group in self._groups.values():
            effects += group.on_all(event, now)
        self._arm(self._instances.values())
        return effects

    def _arm(self, instances: Iterable[Instance]) -> None:
        for instance in instances:
            self._deadlines.set(instance.key, instance.deadline())


def _groups_by_member(groups: Iterable[GroupSpec]) -> dict[InstanceKey, GroupSpec]:
    return {key: group for group in groups for key in group.members}


def _tracks(spec: InstanceSpec, group: GroupSpec | None) -> tuple[Track, ...]:
    if group is None:
        return spec.tracks
    return in_group(spec.tracks, group.tracks, weights=group.tracking_weight)
