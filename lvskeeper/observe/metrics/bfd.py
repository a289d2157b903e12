"""The metrics of BFD sessions."""

from collections.abc import Callable, Iterable
from typing import Final

from lvskeeper.observe.metrics.metric import Facts, Kind, Metric, Sample
from lvskeeper.observe.views.router import BfdSessionView


def _each(value: Callable[[BfdSessionView], float | None]) -> Callable[[Facts], Iterable[Sample]]:
    def read(facts: Facts) -> Iterable[Sample]:
        if facts.snapshot.bfd:
            for session in facts.snapshot.bfd.sessions:
                found = value(session)
                if found is not None:
                    yield (session.name, session.neighbour), float(found)

    return read


def _metric(
    name: str, text: str, value: Callable[[BfdSessionView], float | None], kind: Kind = Kind.GAUGE
) -> Metric:
    return Metric(f"lvskeeper_bfd_{name}", text, ("session", "neighbour"), _each(value), kind)


def _dropped(facts: Facts) -> Iterable[Sample]:
    bfd = facts.snapshot.bfd
    if bfd:
        for reason, number in (bfd.dropped or {}).items():
            yield (reason,), float(number)


BFD_METRICS: Final = (
    _metric(
        "session_up", "1 if the BFD session is up, else 0.", lambda session: session.state == "UP"
    ),
    _metric(
        "session_age_seconds", "Seconds in the current state.", lambda session: session.for_seconds
    ),
    _metric(
        "flaps_total",
        "How often the session went down.",
        lambda session: session.flaps,
        Kind.COUNTER,
    ),
    _metric(
        "interval_seconds",
        "Negotiated time between two sent packets.",
        lambda session: session.interval,
    ),
    _metric(
        "detection_seconds",
        "Negotiated time without a packet after which the session goes down.",
        lambda session: session.detection,
    ),
    _metric(
        "packets_received_total",
        "Packets of the neighbour.",
        lambda session: session.received,
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_bfd_packets_dropped_total",
        "Dropped BFD packets, by reason.",
        ("reason",),
        _dropped,
        Kind.COUNTER,
    ),
)
