"""Tables of the nodes of a cluster, side by side."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from lvskeeper.core.health.agreement import configurations_of
from lvskeeper.observe.status.text_table import count, format_age, in_words, render_table
from lvskeeper.observe.views.nodes import (
    ClusterSummary,
    ClusterView,
    DifferenceView,
    DirectorHealth,
    NodeAnswer,
    NodeInstance,
    NodeSummary,
    OrderDifference,
)

UNKNOWN: Final = "?"
"""Shown for a node that does not answer."""
MAX_ORDERS: Final = 5
"""Differences of orders in the overview of one node."""


def render_cluster(cluster: ClusterView, *, wide: bool = False) -> str:
    """Return the nodes, their VRRP instances, virtual servers and announced addresses."""
    rows = [_node_row(node, cluster.own) for node in cluster.nodes]
    head: tuple[str, ...] = (
        "NODE",
        "ADDRESS",
        "CONFIGURATION",
        "APPLIED",
        "SERVERS UP",
        "ADDRESSES",
        "VERSION",
    )
    parts = [f"Nodes\n{render_table(head, rows)}"]
    parts += [
        f"PROBLEM: {node.name}: {problem}\n"
        for node in cluster.nodes
        if (problem := node.problem or (node.view.problem if node.view else ""))
    ]
    parts += [f"PROBLEM: {describe(difference)}\n" for difference in cluster.differences]
    parts += [f"{line}\n" for line in order_lines(cluster.order_differences())]
    parts += [
        f"PROBLEM: instance {found.instance} has two masters: {found}\n"
        for found in cluster.two_masters()
    ]
    if instances := cluster.instances():
        parts.append(f"\nVRRP\n{_instance_table(cluster, instances)}")
    names = _in_order(cluster, lambda director: director.virtual_servers)
    if names:
        table = _side_by_side(cluster, "VIRTUAL SERVER", names, _health)
        parts.append(f"\nVirtual servers\n{table}")
    addresses = _in_order(cluster, lambda director: director.announced)
    if addresses:
        table = _side_by_side(cluster, "ADDRESS", addresses, _announces)
        parts.append(f"\nAnnounced addresses\n{table}")
    if wide and (servers := _down(cluster)):
        head = ("VIRTUAL SERVER", "REAL SERVER", "DOWN ON")
        parts.append(f"\nReal servers that are down\n{render_table(head, servers)}")
    return "".join(parts)


def director_lines(cluster: ClusterSummary) -> Iterator[str]:
    """Yield a line for each node that has answered."""
    for node in cluster.nodes:
        own = " (this one)" if node.name == cluster.own else ""
        yield f"director {node.name}{own}: {node_text(node)}"


def node_text(node: NodeSummary) -> str:
    """Return the version, the file and the orders of *node*."""
    orders = "" if node.orders is None else f", {count(node.orders, 'order')}"
    return f"lvskeeper {node.version}, file {node.configuration}{orders}"


def difference_lines(cluster: ClusterSummary) -> Iterator[str]:
    """Yield current differences of files and orders; files are a problem only if that persists."""
    reported = any(not difference.servers for difference in cluster.differences)
    nodes = {node.name: (node.configuration, node.settings) for node in cluster.nodes}
    if not reported and len({*configurations_of(nodes).values()}) > 1:
        files = ", ".join(f"{node.configuration} on {node.name}" for node in cluster.nodes)
        yield f"note: the directors' files differ, which may be intended (checksums {files})"
    yield from order_lines(cluster.orders, MAX_ORDERS)


def order_lines(differences: Sequence[OrderDifference], limit: int | None = None) -> Iterator[str]:
    """Yield a line for each of the first *limit* differences."""
    for difference in differences[:limit]:
        subject = " of ".join(filter(None, (difference.real_server, difference.virtual_server)))
        yield f"orders differ: {subject}: {_by_value(difference.nodes)}"
    if limit is not None and len(differences) > limit:
        yield f"orders differ: {len(differences) - limit} more; see `lvskeeper status --cluster`"


def _by_value(nodes: Mapping[str, Sequence[str]]) -> str:
    return ", ".join(f"{value} on {' and '.join(names)}" for value, names in nodes.items())


def describe(difference: DifferenceView) -> str:
    """Return a difference between nodes as a sentence."""
    what = difference.names or "the configurations differ"
    where = difference.lines or _by_value(difference.nodes)
    return f"{what}: {where}, for {format_age(difference.for_seconds)}"


def _node_row(node: NodeAnswer, own: str) -> Sequence[str]:
    name = f"{node.name} (this one)" if node.name == own else node.name
    view = node.view
    if view is None:
        return (name, node.address, "NO ANSWER", *[UNKNOWN] * 4)
    applied = "" if view.applied_age is None else f"{format_age(view.applied_age)} ago"
    row = (name, node.address, f"{view.configuration} ({view.generation})", applied)
    director = view.director
    if director is None:
        return (*row, *[UNKNOWN if view.problem else ""] * 2, view.version)
    up = [
        is_up for virtual in director.virtual_servers.values() for is_up in virtual.servers.values()
    ]
    held = sum(found.addresses for found in view.instances or () if found.state == "MASTER")
    return (*row, f"{sum(up)} of {len(up)}", str(len(director.announced) + held), view.version)


def _instance_table(cluster: ClusterView, instances: Iterable[Mapping[str, NodeInstance]]) -> str:
    def cell(node: NodeAnswer, instance: NodeInstance | None) -> str:
        if instance is None:
            return UNKNOWN if node.view is None or node.view.instances is None else ""
        faults = f": {in_words(instance.faults, shown=1)}" if instance.faults else ""
        order = ", handed over" if instance.handed_over else ""
        return f"{instance.role} ({instance.priority}){order}{faults}"

    rows = [
        [
            next(iter(by_node.values())).name,
            *(cell(node, by_node.get(node.name)) for node in cluster.nodes),
        ]
        for by_node in instances
    ]
    return render_table(["INSTANCE", *(node.name for node in cluster.nodes)], rows)


def _in_order(cluster: ClusterView, names: Callable[[DirectorHealth], Iterable[str]]) -> list[str]:
    """Return the names that any node has, in the order of the first node that has them."""
    found = (
        name for director in _directors(cluster) if director is not None for name in names(director)
    )
    return list(dict.fromkeys(found))


def _directors(cluster: ClusterView) -> list[DirectorHealth | None]:
    return [node.view.director if node.view else None for node in cluster.nodes]


def _side_by_side(
    cluster: ClusterView,
    title: str,
    names: Sequence[str],
    cell: Callable[[DirectorHealth, str], str],
) -> str:
    """Return a table with a column for each node."""
    rows = [
        [
            name,
            *(
                UNKNOWN if director is None else cell(director, name)
                for director in _directors(cluster)
            ),
        ]
        for name in names
    ]
    return render_table([title, *(node.name for node in cluster.nodes)], rows)


def _health(director: DirectorHealth, name: str) -> str:
    virtual = director.virtual_servers.get(name)
    if virtual is None:
        return ""
    up = sum(virtual.servers.values())
    return f"{virtual.state} {up}/{len(virtual.servers)}"


def _announces(director: DirectorHealth, address: str) -> str:
    return "yes" if address in director.announced else "no"


def _down(cluster: ClusterView) -> list[Sequence[str]]:
    """Return each real server that is down on a node, with the names of these nodes."""
    found: dict[tuple[str, str], list[str]] = {}
    for node, director in zip(cluster.nodes, _directors(cluster), strict=True):
        if director:
            for name, virtual in director.virtual_servers.items():
                for server, up in virtual.servers.items():
                    if not up:
                        found.setdefault((name, server), []).append(node.name)
    return [(*key, ", ".join(nodes)) for key, nodes in found.items()]
