"""The router's view of its instances and sync groups: for ``status``, the cluster and the log."""

from collections.abc import Iterator, Sequence
from math import isfinite
from typing import Final, final

from lvskeeper.core.election.primaries import is_replica, masterless_for, second_primary_for
from lvskeeper.core.vrrp.explain import explain, order_notes
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import HANDOVER, State, fault_names
from lvskeeper.core.vrrp.tracking.priority import Status, Track, TrackKind
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.router.vrrp.instance import Counters
from lvskeeper.observe.events.vrrp import VrrpReport
from lvskeeper.observe.views.nodes import NodeInstance
from lvskeeper.observe.views.router import (
    CountersView,
    GroupView,
    InstanceView,
    PeerView,
    RouterView,
    TermView,
    TrackView,
)
from lvskeeper.units import NO_ADDRESS, address_text, format_address, format_duration, is_link_local


@final
class RouterSnapshots:
    """Describes the instances; each of the *components* adds its own fields and problems."""

    def __init__(self, shared: Shared, components: Sequence[Component]) -> None:
        self._instances: Final = shared.instances
        self._driver: Final = shared.driver
        self._election: Final = shared.election
        self._announcer: Final = shared.announcer
        self._components: Final = components

    def view(self, now: float) -> RouterView:
        """Return the state of the router at the time *now*."""
        groups = self._instances.groups
        group_of = {member.key: name for name, group in groups.items() for member in group.members}
        instances = []
        for key, machine in self._instances.machines.items():
            instance = self._view_instance(machine, group_of.get(key, ""), now)
            for component in self._components:
                instance = component.describe_instance(key, instance, now)
            instances.append(instance)
        problems = [problem for component in self._components for problem in component.problems()]
        view = RouterView(
            now,
            tuple(instances),
            tuple(
                GroupView(name, group.state.value, tuple(m.spec.name for m in group.members))
                for name, group in groups.items()
            ),
            refusals=(*problems, *self._driver.problems(now)),
        )
        for component in self._components:
            view = component.describe(view)
        return view

    def node_instances(self, now: float) -> list[NodeInstance]:
        """Return the instances as the other nodes of a cluster see them."""
        return [
            NodeInstance(
                machine.spec.name,
                machine.spec.number,
                machine.state.value,
                machine.priority,
                _age(machine.since, now) or 0.0,
                fault_names(machine.impairments if self._is_replica(machine) else machine.faults),
                self._election.is_handed_over(key),
                tuple(
                    str(term.id)
                    for term in machine.tracking.losses
                    if term.id.kind is not TrackKind.FILE
                ),
                self._election.wait_of(key, now),
                len(self._instances.runtimes[key].addresses),
                self._lacks(machine, now),
                self._is_replica(machine),
                second_primary_for(machine, now),
            )
            for key, machine in self._instances.machines.items()
        ]

    def reports(self, now: float) -> Iterator[VrrpReport]:
        """Yield an event with the state and the counters of each instance."""
        for key, machine in self._instances.machines.items():
            runtime, age = self._instances.runtimes[key], _age(machine.since, now)
            counters = runtime.counters
            peers = ", ".join(
                f"{format_address(address)} (priority {peer.priority}, {peer.adverts} adverts, "
                f"{format_duration(now - peer.received_at)} ago)"
                for address, peer in runtime.peers.items()
            )
            announced = []
            for place in runtime.places:
                last = self._announcer.last(key, place)
                ago = f"{format_duration(now - last)} ago" if last is not None else "never"
                announced.append(f"{format_address(place.address)} {ago}")
            yield VrrpReport(
                runtime.name,
                str(key),
                explain(machine, now),
                "" if age is None else format_duration(age),
                counters.sent,
                counters.received,
                ", ".join(f"{kind} {count}" for kind, count in sorted(counters.rejected.items())),
                counters.zero_sent,
                counters.zero_received,
                counters.became_master,
                counters.late,
                counters.lost,
                peers,
                ", ".join(announced) if machine.state is State.MASTER else "",
            )

    def _view_instance(self, machine: Instance, group: str, now: float) -> InstanceView:
        key, spec, state = machine.key, machine.spec, machine.state
        runtime, contention = self._instances.runtimes[key], machine.contention
        change, deadline = runtime.last_transition, machine.deadline()
        master = machine.master if state is State.BACKUP else None
        advertised = frozenset(spec.addresses)
        announced = [last for place in runtime.places if (last := self._announcer.last(key, place))]
        return InstanceView(
            name=runtime.name,
            key=str(key),
            interface=key.interface,
            family=key.family,
            vrid=key.vrid,
            version=spec.version,
            state=state.value,
            for_seconds=_age(machine.since, now),
            cause=change.cause.value if change else "",
            before=change.old.value if change else "",
            source=address_text(machine.source),
            priority=machine.priority,
            base=spec.priority,
            terms=tuple(TermView(str(term.id), term.value) for term in machine.priority_sum.terms),
            interval=machine.master_interval,
            master_down=machine.master_down,
            preempt=spec.preempts,
            preempt_left=machine.preempt_at - now if machine.preempt_at > now else None,
            due=max(0.0, deadline - now) if isfinite(deadline) else None,
            faults=tuple(sorted(map(str, machine.blocking))),
            pending=tuple(sorted(map(str, machine.tracking.waiting))),
            master=address_text(master.address if master else NO_ADDRESS),
            master_priority=master.priority if master else 0,
            master_age=_age(master.received, now) if master else None,
            contention=_contention(machine),
            contention_for=now - contention.since if contention else None,
            group=group,
            waits=bool(group) and state is State.BACKUP and machine.waits_for_group,
            addresses=tuple(format_address(place.address) for place in runtime.places),
            networks=tuple(held.text for held in runtime.addresses),
            interfaces=tuple(held.device for held in runtime.addresses),
            excluded=tuple(
                held.text for held in runtime.addresses if held.address not in advertised
            ),
            held=state is State.MASTER,
            announced=_age(max(announced, default=None), now),
            tracks=tuple(self._view_track(*track) for track in self._instances.tracks(key)),
            peers=tuple(
                PeerView(
                    format_address(address), peer.priority, peer.adverts, now - peer.received_at
                )
                for address, peer in runtime.peers.items()
            ),
            counters=_view_counters(runtime.counters),
            accepts=runtime.config.accept or spec.owner,
            impairments=fault_names(machine.impairments),
            restrained=self._election.wait_of(key, now),
            up_seconds=_age(self._election.up_since(key), now),
            lowered_by=tuple(str(term.id) for term in machine.tracking.losses),
            fault_kinds={
                str(fault): fault.kind.name for fault in machine.faults if fault != HANDOVER
            },
            order_notes=tuple(order_notes(machine)),
            changed_rules=dict(runtime.changed_rules),
            lacks=self._lacks(machine, now),
            primary_only=spec.primary_only,
            is_replica=self._is_replica(machine),
            masterless_for=masterless_for(machine, now),
            second_primary_for=second_primary_for(machine, now),
        )

    def _is_replica(self, machine: Instance) -> bool:
        return machine.spec.primary_only and is_replica(self._instances.unit(machine.key))

    def _lacks(self, machine: Instance, now: float) -> tuple[str, ...]:
        runtimes = self._instances.runtimes
        advert = runtimes[machine.key].last_advert
        if advert is None or not runtimes[machine.key].living_master(now):
            return ()
        if missing := {*advert.addresses} - {*machine.spec.addresses}:
            missing -= {
                held.address for other in runtimes.values() for held in other.config.addresses
            }
        return tuple(format_address(found) for found in sorted(missing) if not is_link_local(found))

    def _view_track(self, track: Track, status: Status) -> TrackView:
        view = TrackView(
            str(track.id),
            status.well,
            track.weight,
            track.reverse,
            status.value,
            impairs=track.impairs or (status.impairs and not track.weight),
            primary_only=track.primary_only,
            is_replica=track.primary_only and status.is_replica,
            kind=track.id.kind.value,
            item=track.id.name,
        )
        for component in self._components:
            view = component.describe_track(track.id, view)
        return view


def _age(moment: float | None, now: float) -> float | None:
    """Return the seconds since *moment*; ``None`` if it never was."""
    return max(0.0, now - moment) if moment is not None and isfinite(moment) else None


def _contention(machine: Instance) -> str:
    """Return who the two masters are and why; nothing if there is only one."""
    if (contention := machine.contention) is None:
        return ""
    if contention.is_one_way:
        return f"{contention}, but does not receive the adverts"
    return str(contention)


def _view_counters(counters: Counters) -> CountersView:
    return CountersView(
        sent=counters.sent,
        received=counters.received,
        zero_sent=counters.zero_sent,
        zero_received=counters.zero_received,
        became_master=counters.became_master,
        released_master=counters.released_master,
        late=counters.late,
        lost=counters.lost,
        rejected={kind.value: count for kind, count in counters.rejected.items()},
    )
