"""The metrics of VRRP."""

from collections.abc import Callable, Iterable
from typing import Final

from lvskeeper.core.vrrp.states import State
from lvskeeper.observe.metrics.metric import Facts, Kind, Metric, Sample
from lvskeeper.observe.status.kernel_state import placed_addresses
from lvskeeper.observe.views.router import InstanceView, ResourceView

STATES: Final = tuple(state.value for state in State)


def _instances(facts: Facts) -> tuple[InstanceView, ...]:
    return facts.snapshot.router.instances if facts.snapshot.router else ()


def _each(value: Callable[[InstanceView], float | None]) -> Callable[[Facts], Iterable[Sample]]:
    def read(facts: Facts) -> Iterable[Sample]:
        for instance in _instances(facts):
            found = value(instance)
            if found is not None:
                yield (instance.name,), float(found)

    return read


def _states(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        for state in STATES:
            yield (instance.name, state), float(instance.state == state)


def _group_states(facts: Facts) -> Iterable[Sample]:
    if facts.snapshot.router:
        for group in facts.snapshot.router.groups:
            for state in STATES:
                yield (group.name, state), float(group.state == state)


def _info(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        yield (
            (
                instance.name,
                instance.interface,
                str(instance.vrid),
                str(instance.family),
                instance.group,
            ),
            1.0,
        )


def _peer_ages(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        for peer in instance.peers:
            yield (instance.name, peer.address), peer.age


def _peer_priorities(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        for peer in instance.peers:
            yield (instance.name, peer.address), float(peer.priority)


def _peer_adverts(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        for peer in instance.peers:
            yield (instance.name, peer.address), float(peer.adverts)


def _rejected(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        for reason, count in (instance.counters.rejected or {}).items():
            yield (instance.name, reason), float(count)


def _tracks(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        for track in instance.tracks:
            if track.well is not None:
                yield (instance.name, track.name), float(track.well)


def _addresses(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        for address, device in placed_addresses(instance):
            yield (instance.name, address, device), float(bool(device))


def _handovers(facts: Facts) -> Iterable[Sample]:
    for instance in _instances(facts):
        if (order := instance.handover) is not None:
            yield (instance.name, order.by, order.reason), order.age


def _silent_links(facts: Facts) -> Iterable[Sample]:
    for link in facts.snapshot.router.links if facts.snapshot.router else ():
        yield (link.interface,), float(bool(link.silent_peers))


# The label is not "instance", because Prometheus uses that label for the scraped target.
_I: Final = ("vrrp_instance",)


def _counter(name: str, text: str, value: Callable[[InstanceView], float | None]) -> Metric:
    return Metric(f"lvskeeper_vrrp_{name}_total", text, _I, _each(value), Kind.COUNTER)


def _gauge(name: str, text: str, value: Callable[[InstanceView], float | None]) -> Metric:
    return Metric(f"lvskeeper_vrrp_{name}", text, _I, _each(value))


def _of_resources(name: str, meaning: str, value: Callable[[ResourceView], float]) -> Metric:
    def samples(facts: Facts) -> Iterable[Sample]:
        router = facts.snapshot.router
        for instance in router.instances if router else ():
            for resource in instance.resources:
                yield (instance.name, resource.name), float(value(resource))

    return Metric(
        f"lvskeeper_vrrp_resource_{name}", meaning, ("vrrp_instance", "resource"), samples
    )


VRRP_METRICS: Final = (
    _of_resources(
        "started",
        "1 while the resource works here: its start has succeeded, and then its check.",
        lambda resource: resource.state == "started",
    ),
    _of_resources(
        "failures", "Failed starts or stops in a row.", lambda resource: resource.failures
    ),
    Metric(
        "lvskeeper_vrrp_info",
        "1 for each VRRP instance; the labels describe it.",
        ("vrrp_instance", "interface", "vrid", "family", "group"),
        _info,
    ),
    Metric(
        "lvskeeper_vrrp_state",
        "1 for the current state of the instance, 0 for the other states.",
        ("vrrp_instance", "state"),
        _states,
    ),
    Metric(
        "lvskeeper_vrrp_group_state",
        "1 for the current state of the sync group, 0 for the other states.",
        ("group", "state"),
        _group_states,
    ),
    Metric(
        "lvskeeper_vrrp_address",
        "1 if the virtual address is on the device, 0 if it is on no device.",
        ("vrrp_instance", "address", "device"),
        _addresses,
    ),
    _gauge(
        "state_age_seconds", "Seconds in the current state.", lambda instance: instance.for_seconds
    ),
    _gauge("priority", "Effective priority.", lambda instance: instance.priority),
    _gauge("base_priority", "Configured priority.", lambda instance: instance.base),
    _gauge(
        "faults",
        "Number of reasons why the instance is in FAULT.",
        lambda instance: len(instance.faults),
    ),
    _gauge(
        "replica",
        "With `primary_only`: 1 if the state is FAULT only because this is a healthy replica.",
        lambda instance: instance.is_replica if instance.primary_only else None,
    ),
    _gauge(
        "impairments",
        "Number of faults with which the instance serves only while no healthy director does.",
        lambda instance: len(instance.impairments),
    ),
    _gauge(
        "master_age_seconds",
        "Seconds since a backup received the last advert of its master.",
        lambda instance: instance.master_age,
    ),
    _gauge(
        "master_priority",
        "Priority of the master that a backup follows.",
        lambda instance: instance.master_priority if instance.master else None,
    ),
    _gauge(
        "contention_seconds",
        "Seconds for which the instance has had two masters; 0 if it has one.",
        lambda instance: instance.contention_for or 0.0,
    ),
    Metric(
        "lvskeeper_vrrp_handover_age_seconds",
        "Seconds since an operator has handed the instance over; absent without such an order.",
        ("vrrp_instance", "by", "reason"),
        _handovers,
    ),
    _gauge(
        "adverts_missing",
        "1 if the master is known to send adverts that do not arrive here.",
        lambda instance: instance.lacks_adverts,
    ),
    Metric(
        "lvskeeper_vrrp_link_silent",
        "With `watch_links`: 1 if heartbeats pass only on other links.",
        ("interface",),
        _silent_links,
    ),
    _gauge(
        "fast_failover",
        "Backups with `fast_failover`: 1 if BFD watches the master, 0 if they rely on adverts.",
        lambda instance: instance.fast,
    ),
    _gauge(
        "announced_age_seconds",
        "Seconds since a master last announced one of its addresses (gratuitous ARP).",
        lambda instance: instance.announced,
    ),
    Metric(
        "lvskeeper_vrrp_peer_age_seconds",
        "Seconds since the last advert of each other router.",
        ("vrrp_instance", "peer"),
        _peer_ages,
    ),
    Metric(
        "lvskeeper_vrrp_peer_priority",
        "Priority in the last advert of each other router.",
        ("vrrp_instance", "peer"),
        _peer_priorities,
    ),
    Metric(
        "lvskeeper_vrrp_peer_adverts_total",
        "Accepted adverts of each other router.",
        ("vrrp_instance", "peer"),
        _peer_adverts,
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_vrrp_track_well",
        "1 if the tracked item succeeds, 0 if it fails; absent before its first result.",
        ("vrrp_instance", "track"),
        _tracks,
    ),
    _counter("adverts_sent", "Adverts sent.", lambda instance: instance.counters.sent),
    _counter("adverts_received", "Accepted adverts.", lambda instance: instance.counters.received),
    Metric(
        "lvskeeper_vrrp_adverts_rejected_total",
        "Rejected adverts, by reason.",
        ("vrrp_instance", "reason"),
        _rejected,
        Kind.COUNTER,
    ),
    _counter(
        "priority_zero_sent",
        "Sent adverts of priority 0.",
        lambda instance: instance.counters.zero_sent,
    ),
    _counter(
        "priority_zero_received",
        "Received adverts of priority 0.",
        lambda instance: instance.counters.zero_received,
    ),
    _counter(
        "became_master", "Transitions to MASTER.", lambda instance: instance.counters.became_master
    ),
    _counter(
        "released_master",
        "Transitions from MASTER.",
        lambda instance: instance.counters.released_master,
    ),
    _counter(
        "late",
        "Timers that fired late, because the machine or the process was paused or overloaded.",
        lambda instance: instance.counters.late,
    ),
    _counter(
        "holdings_lost",
        "Addresses, routes and rules that another program removed and lvskeeper restored.",
        lambda instance: instance.counters.lost,
    ),
)
