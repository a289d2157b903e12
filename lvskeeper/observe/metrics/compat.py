"""Metrics with the names of keepalived-exporter and node_exporter, for existing dashboards.

Not included: ``keepalived_script_state``, ``keepalived_check_script_status`` and
``keepalived_gratuitous_arp_delay_total``. They describe keepalived's internals or a script that the
exporter runs.
"""

from collections.abc import Callable, Iterable
from functools import partial
from itertools import zip_longest
from typing import Final

from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.core.vrrp.wire.packet_verdict import RejectKind
from lvskeeper.kernel.ipvs.proc import Backend, Totals
from lvskeeper.observe.metrics.metric import Facts, Kind, Metric, Sample, Suite, single
from lvskeeper.observe.views.router import InstanceView

_NUMBERS: Final = {"INIT": 0, "BACKUP": 1, "MASTER": 2, "FAULT": 3}
"""keepalived's number of each state."""

_LABELS: Final = ("iname", "intf", "vrid")

_REJECTS: Final = {
    "address_list_errors": (RejectKind.OTHER_CLUSTER,),
    "packet_length_errors": (RejectKind.LENGTH, RejectKind.IP_LENGTH),
    "advertisements_interval_errors": (RejectKind.INTERVAL,),
    "ip_ttl_errors": (RejectKind.TTL,),
    "invalid_type_received": (RejectKind.TYPE,),
    "authentication_invalid": (RejectKind.AUTH_TYPE,),
    "authentication_mismatch": (RejectKind.AUTH_MISMATCH,),
    "authentication_failure": (RejectKind.AUTH_FAILURE,),
}


def _instances(facts: Facts) -> tuple[InstanceView, ...]:
    return facts.snapshot.router.instances if facts.snapshot.router else ()


def _up(facts: Facts) -> Iterable[Sample]:
    return single(1.0 if facts.snapshot.problem_of("router") is None else 0.0)


def _states(facts: Facts, *, excluded: bool) -> Iterable[Sample]:
    for instance in _instances(facts):
        # The exporter takes addresses from keepalived's dump, which includes the prefix length.
        left_out = frozenset(instance.excluded)
        # A daemon that has not been restarted since an upgrade may name no interfaces.
        places = zip_longest(instance.networks, instance.interfaces, fillvalue=instance.interface)
        found = [place for place in places if (place[0] in left_out) is excluded]
        labelled = found if found or excluded else [("", instance.interface)]
        for address, device in labelled:
            yield (
                (instance.name, device, str(instance.vrid), address),
                float(_NUMBERS[instance.state]),
            )


def _scripts(facts: Facts) -> Iterable[Sample]:
    found = {
        track.item: track.well
        for instance in _instances(facts)
        for track in instance.tracks
        if track.kind == TrackKind.SCRIPT
    }
    return (((name,), float(well)) for name, well in found.items() if well is not None)


def _counter(name: str, text: str, value: Callable[[InstanceView], int]) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        for instance in _instances(facts):
            yield (instance.name, instance.interface, str(instance.vrid)), float(value(instance))

    return Metric(f"keepalived_{name}_total", text, _LABELS, read, Kind.COUNTER, Suite.KEEPALIVED)


def _rejects(name: str) -> Metric:
    kinds = _REJECTS[name]

    def count(instance: InstanceView) -> int:
        rejected = instance.counters.rejected or {}
        return sum(rejected.get(kind.value, 0) for kind in kinds)

    reasons = ", ".join(kind.value for kind in kinds)
    return _counter(name, f"Rejected adverts: {reasons}.", count)


def _backends(name: str, text: str, value: Callable[[Backend], int]) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        if facts.traffic:
            for backend in facts.traffic.backends:
                port = "" if backend.mark else str(backend.port)
                local = (backend.address, port, backend.server, str(backend.server_port))
                yield (*local, backend.protocol, backend.mark), float(value(backend))

    labels = (
        "local_address", "local_port", "remote_address", "remote_port", "proto", "local_mark",
    )  # fmt: skip
    text += " Incomplete if several network namespaces have services."
    return Metric(f"node_ipvs_backend_{name}", text, labels, read, suite=Suite.NODE)


def _totals(name: str, text: str, value: Callable[[Totals], int]) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        return single(value(facts.traffic.totals)) if facts.traffic else ()

    return Metric(f"node_ipvs_{name}_total", text, (), read, Kind.COUNTER, Suite.NODE)


COMPAT_METRICS: Final = (
    Metric("keepalived_up", "1 if VRRP runs, otherwise 0.", (), _up, suite=Suite.KEEPALIVED),
    Metric(
        "keepalived_vrrp_state",
        "State of the instance, for each of its addresses: 0 INIT, 1 BACKUP, 2 MASTER, 3 FAULT.",
        (*_LABELS, "ip_address"),
        partial(_states, excluded=False),
        suite=Suite.KEEPALIVED,
    ),
    Metric(
        "keepalived_vrrp_excluded_state",
        "The same for each address in `virtual_ipaddress_excluded`.",
        (*_LABELS, "ip_address"),
        partial(_states, excluded=True),
        suite=Suite.KEEPALIVED,
    ),
    Metric(
        "keepalived_script_status",
        "1 if the tracked script succeeds, otherwise 0.",
        ("name",),
        _scripts,
        suite=Suite.KEEPALIVED,
    ),
    _counter(
        "become_master", "Transitions to MASTER.", lambda instance: instance.counters.became_master
    ),
    _counter(
        "release_master",
        "Transitions from MASTER.",
        lambda instance: instance.counters.released_master,
    ),
    _counter(
        "advertisements_received", "Accepted adverts.", lambda instance: instance.counters.received
    ),
    _counter("advertisements_sent", "Adverts sent.", lambda instance: instance.counters.sent),
    _counter(
        "priority_zero_received",
        "Received adverts of priority 0.",
        lambda instance: instance.counters.zero_received,
    ),
    _counter(
        "priority_zero_sent",
        "Sent adverts of priority 0.",
        lambda instance: instance.counters.zero_sent,
    ),
    *map(_rejects, _REJECTS),
    _totals("connections", "Connections of all services.", lambda totals: totals.connections),
    _totals("incoming_packets", "Packets from clients.", lambda totals: totals.incoming_packets),
    _totals("outgoing_packets", "Packets to clients.", lambda totals: totals.outgoing_packets),
    _totals("incoming_bytes", "Bytes from clients.", lambda totals: totals.incoming_bytes),
    _totals("outgoing_bytes", "Bytes to clients.", lambda totals: totals.outgoing_bytes),
    _backends("connections_active", "Active connections.", lambda backend: backend.active),
    _backends("connections_inactive", "Inactive connections.", lambda backend: backend.inactive),
    _backends("weight", "Weight.", lambda backend: backend.weight),
)
