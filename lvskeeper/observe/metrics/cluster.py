"""The metrics of the nodes of a cluster."""

from collections.abc import Iterable
from typing import Final

from lvskeeper.observe.metrics.metric import Facts, Metric, Sample


def _answers(facts: Facts) -> Iterable[Sample]:
    cluster = facts.snapshot.cluster
    return (((name,), float(ok)) for name, ok in (cluster.answers if cluster else {}).items())


def _differences(facts: Facts) -> Iterable[Sample]:
    cluster = facts.snapshot.cluster
    if cluster is not None:
        yield (
            ("configuration",),
            float(any(not difference.servers for difference in cluster.differences)),
        )
        yield ("health",), float(sum(difference.servers for difference in cluster.differences))


CLUSTER_METRICS: Final = (
    Metric(
        "lvskeeper_cluster_node_answers",
        "1 if another node of the cluster answered the last question for its state, else 0.",
        ("node",),
        _answers,
    ),
    Metric(
        "lvskeeper_cluster_differences",
        "Differences between nodes that have lasted for two minutes. `kind` is health (number of "
        "real servers that some nodes see up and others down) or configuration (0 or 1).",
        ("kind",),
        _differences,
    ),
)
