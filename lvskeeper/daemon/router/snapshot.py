"""The router's view of its instances and sync groups, as values for ``status``."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from math import isfinite
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from lvskeeper.core.vrrp.explain import order_notes
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import TrackId, TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.addresses.address_moves import describe_moves
from lvskeeper.daemon.router.addresses.claim_listener import UNHEARD
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.events import address_text, named
from lvskeeper.daemon.router.instance import InstanceRuntime
from lvskeeper.daemon.router.links.silence import Silence
from lvskeeper.daemon.tracking.events import ScriptEnd
from lvskeeper.observe.status.problems import ProblemEvent, view_problem
from lvskeeper.observe.views.director import ProblemView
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
from lvskeeper.units import NO_ADDRESS, format_address

MAX_OUTPUT: Final = 400
"""Number of characters shown from the end of a failed script's output."""


def view_router(
    driver: VrrpDriver,
    now: float,
    problems: Iterable[ProblemEvent] = (),
    *,
    unwatched: Collection[InstanceKey] = (),
    ended: Collection[str] = (),
    decisions: Mapping[TrackId, str] = MappingProxyType({}),
    failures: Mapping[TrackId, ScriptEnd] = MappingProxyType({}),
    silence: Silence | None = None,
) -> RouterView:
    """Return the state of *driver*'s instances and groups at the time *now*.

    *problems* are the events of what the kernel refuses, *unwatched* the backups without their BFD
    session, *ended* the tracked sessions that a neighbour has ended, *decisions* the reasons
    for the statuses of tracked virtual servers, and *failures* the last runs of failed scripts.
    """
    core, silence = driver.core, silence or Silence(driver)
    group_of = {member.key: name for name, group in core.groups.items() for member in group.members}
    instances = [
        replace(
            _view_instance(driver, driver.runtimes[key], instance, now, group_of.get(key, "")),
            fast=None
            if instance.watched == NO_ADDRESS
            else key not in unwatched and instance.distrusts_bfd_until <= now,
            tracks=tuple(
                TrackView(
                    str(track.id),
                    status.well,
                    track.weight,
                    track.reverse,
                    status.value,
                    decisions.get(track.id, ""),
                    str(failures.get(track.id, "")),
                    failures[track.id].output[-MAX_OUTPUT:] if track.id in failures else "",
                    track.impairs,
                )
                for track, status in core.tracks(key)
            ),
            lacks_adverts=silence.lacks_adverts(key),
            link_notes=tuple(silence.notes(key, now)),
            ended_sessions=tuple(
                track.id.name
                for track, _ in core.tracks(key)
                if track.id.kind is TrackKind.BFD and track.id.name in ended
            ),
        )
        for key, instance in core.instances.items()
    ]
    groups = [
        GroupView(name, group.state.value, tuple(member.spec.name for member in group.members))
        for name, group in core.groups.items()
    ]
    return RouterView(
        now,
        tuple(instances),
        tuple(groups),
        refusals=tuple(map(view_problem, problems)),
        links=silence.links(now),
    )


def node_instances(driver: VrrpDriver, now: float) -> list[NodeInstance]:
    """Return the instances as the other nodes of a cluster see them."""
    return [
        NodeInstance(
            instance.spec.name,
            instance.spec.number,
            instance.state.value,
            instance.priority,
            max(0.0, now - instance.since) if isfinite(instance.since) else 0.0,
            named(instance.faults),
            driver.runtimes[instance.key].handover is not None,
        )
        for instance in driver.core.instances.values()
    ]


def other_clusters(driver: VrrpDriver, now: float) -> Iterator[ProblemView]:
    """Yield a problem for each instance whose VRID the master of another cluster uses."""
    for runtime in driver.runtimes.values():
        if (other := runtime.other_cluster) is not None and now < other.until:
            text = (
                f"{format_address(other.source)} is master of another cluster with the VRID "
                f"{runtime.key.vrid} of instance {runtime.name}: {other.detail}"
            )
            hint = "give one cluster another VRID; if it is the peer, give both the same addresses"
            yield ProblemView(text, hint, runtime.name, keyword="virtual_router_id")


def _view_instance(
    driver: VrrpDriver, runtime: InstanceRuntime, instance: Instance, now: float, group: str
) -> InstanceView:
    spec, state, change = instance.spec, instance.state, runtime.change
    master = instance.master if state is State.BACKUP else None
    contention, contention_for = _contention(runtime, instance, now)
    deadline, advertised = instance.deadline(), frozenset(spec.addresses)
    up_since = driver.election.up_since(runtime.key)
    announced = [
        last for place in runtime.places if (last := driver.planner.last(runtime.key, place))
    ]
    return InstanceView(
        name=runtime.name,
        key=str(runtime.key),
        interface=runtime.key.interface,
        family=runtime.key.family,
        vrid=runtime.key.vrid,
        version=spec.version,
        state=state.value,
        for_seconds=max(0.0, now - instance.since) if isfinite(instance.since) else None,
        cause=change.cause.value if change else "",
        before=change.old.value if change else "",
        source=address_text(instance.source),
        priority=instance.priority,
        base=spec.priority,
        terms=tuple(TermView(str(term.id), term.value) for term in instance.priority_sum.terms),
        interval=instance.master_interval,
        master_down=instance.master_down,
        preempt=spec.preempts,
        preempt_left=instance.preempt_at - now if instance.preempt_at > now else None,
        due=max(0.0, deadline - now) if isfinite(deadline) else None,
        faults=tuple(sorted(map(str, instance.blocking))),
        pending=tuple(sorted(map(str, instance.verdict.waiting))),
        master=address_text(master.address if master else NO_ADDRESS),
        master_priority=master.priority if master else 0,
        master_age=max(0.0, now - master.received) if master else None,
        contention=contention,
        contention_for=contention_for,
        group=group,
        waits=bool(group) and state is State.BACKUP and instance.waits_for_group,
        addresses=tuple(format_address(place.address) for place in runtime.places),
        networks=tuple(held.text for held in runtime.addresses),
        interfaces=tuple(held.device for held in runtime.addresses),
        excluded=tuple(held.text for held in runtime.addresses if held.address not in advertised),
        held=state is State.MASTER,
        announced=max(0.0, now - max(announced)) if announced else None,
        tracks=(),
        peers=tuple(
            PeerView(format_address(address), seen.priority, seen.adverts, now - seen.received_at)
            for address, seen in runtime.peers.items()
        ),
        counters=_counters(runtime),
        accepts=runtime.config.accept or spec.owner,
        impairments=named(instance.impairments),
        handover=runtime.handover and runtime.handover.view(now),
        moving=describe_moves(runtime),
        restrained=driver.election.wait_of(runtime.key, now),
        up_seconds=None if up_since is None else max(0.0, now - up_since),
        lowered_by=tuple(str(term.id) for term in instance.verdict.losses),
        order_notes=tuple(order_notes(instance)),
    )


def _contention(
    runtime: InstanceRuntime, instance: Instance, now: float
) -> tuple[str, float | None]:
    """Return who the two masters are and why, and for how long; nothing if there is only one."""
    if (found := instance.contention) is not None:
        lasted = now - found.since
        return f"{found}{', but does not receive the adverts' * found.is_one_way}", lasted
    if (rival := runtime.rival) is not None:
        text = f"the machine with MAC {rival.mac.hex(':')} is master too: {UNHEARD}"
        return text, now - rival.since
    return "", None


def _counters(runtime: InstanceRuntime) -> CountersView:
    counters = runtime.counters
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
