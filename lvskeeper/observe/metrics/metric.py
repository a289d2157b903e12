"""A metric: its name, description and labels, and the function that reads it from a snapshot."""

from collections.abc import Callable, Iterable
from enum import Enum
from typing import Final, final

from msgspec import Struct

from lvskeeper.kernel.ipvs.proc import IpvsTraffic
from lvskeeper.observe.views.snapshot import Snapshot


@final
class Facts(Struct, frozen=True):
    """The data that metrics are read from."""

    snapshot: Snapshot
    now: float
    """Seconds of the monotonic clock at the time of the scrape."""
    traffic: IpvsTraffic | None = None
    """Traffic of IPVS; None if IPVS is not loaded."""


@final
class Kind(Enum):
    """Type of a metric; the value is Prometheus's name for it."""

    GAUGE = "gauge"
    COUNTER = "counter"
    HISTOGRAM = "histogram"


@final
class Suite(Enum):
    """The program whose metric names these are."""

    OWN = "lvskeeper"
    KEEPALIVED = "keepalived"
    """Names of keepalived-exporter."""
    NODE = "node_exporter"
    """Names of node_exporter's collector ``ipvs``."""


@final
class Histogram(Struct, frozen=True):
    """The value of a histogram."""

    counts: tuple[int, ...]
    """Count of each bucket, not cumulative; the last bucket has no upper bound."""
    total: float


type Value = float | Histogram
type Sample = tuple[tuple[str, ...], Value]
"""The labels, and the value."""


@final
class Metric(Struct, frozen=True):
    """A metric. The name of a counter ends in ``_total``."""

    name: str
    help: str
    labels: tuple[str, ...]
    read: Callable[[Facts], Iterable[Sample]]
    kind: Kind = Kind.GAUGE
    suite: Suite = Suite.OWN


NO_LABELS: Final[tuple[str, ...]] = ()


def single(value: float | None) -> Iterable[Sample]:
    """Yield a sample without labels, or nothing if the value is unknown."""
    if value is not None:
        yield NO_LABELS, float(value)
