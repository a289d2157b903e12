"""The metrics of access rules."""

from collections.abc import Iterable
from typing import Final

from lvskeeper.observe.metrics.metric import Facts, Kind, Metric, Sample, single
from lvskeeper.observe.views.access import AccessView


def _access(facts: Facts) -> AccessView:
    director = facts.snapshot.director
    return (director.access if director else None) or AccessView()


def _packets(facts: Facts) -> Iterable[Sample]:
    for view in _access(facts).refused:
        for cause, packets in view.packets.items():
            yield (view.virtual_server, cause), float(packets)


def _busiest(facts: Facts) -> Iterable[Sample]:
    for view in _access(facts).refused:
        if view.wave_age is not None:
            for client, packets in view.busiest.items():
                yield (view.virtual_server, client), float(packets)


def _denials(facts: Facts) -> Iterable[Sample]:
    return single(len(_access(facts).denials) if facts.snapshot.director else None)


ACCESS_METRICS: Final = (
    Metric(
        "lvskeeper_access_refused_packets_total",
        "Packets that access rules have refused, by keyword; `command` is `lvskeeper deny`.",
        ("virtual_server", "cause"),
        _packets,
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_access_busiest_client_packets",
        "During a wave of refusals: the refused packets of the five busiest clients.",
        ("virtual_server", "client"),
        _busiest,
    ),
    Metric("lvskeeper_access_denials", "Orders of `lvskeeper deny` in force.", (), _denials),
)
