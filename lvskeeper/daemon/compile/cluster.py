"""Compiles ``cluster`` for the control process."""

from lvskeeper.config.model.config import Config
from lvskeeper.daemon.specs.cluster import ClusterSpec, NodeSpec
from lvskeeper.units import format_address


def compile_cluster(config: Config, own: str) -> ClusterSpec | None:
    """Return the cluster in which this machine is the node *own*.

    Returns ``None`` if there is no cluster, or its nodes do not query each other.
    """
    given = config.cluster
    if given is None or not given.token_file:
        return None
    nodes = tuple(
        NodeSpec(node.name, format_address(node.address))
        for node in given.nodes
        if node.address is not None
    )
    return ClusterSpec(
        own,
        nodes,
        given.port,
        given.token_file,
        given.certificate,
        given.key,
        given.ca,
        given.share_orders,
    )
