"""What the reports of joined peers add to a director's own knowledge of the primaries."""

from collections.abc import Iterator

from lvskeeper.observe.views.nodes import ClusterSummary, NodeInstance
from lvskeeper.observe.views.router import InstanceView


def _peers(instance: InstanceView, cluster: ClusterSummary | None) -> dict[str, NodeInstance]:
    if cluster is None:
        return {}
    nodes = (node for node in cluster.nodes if node.name != cluster.own)
    reports = ((node.name, node.instances or {}) for node in nodes)
    return {name: has[instance.name] for name, has in reports if instance.name in has}


def has_joined_master(instance: InstanceView, cluster: ClusterSummary | None) -> bool:
    """Return whether a joined peer reports that it is the master of *instance*."""
    return any(peer.state == "MASTER" for peer in _peers(instance, cluster).values())


def other_primaries(
    instance: InstanceView, cluster: ClusterSummary | None
) -> Iterator[tuple[str, float]]:
    """Yield each primary beside this machine's, and for how long there have been two."""
    if instance.second_primary_for is not None:
        yield instance.master, instance.second_primary_for
    if not instance.held:
        return
    for name, peer in _peers(instance, cluster).items():
        if peer.second_primary_for is not None:
            yield name, peer.second_primary_for
