"""Events and texts for differences between the nodes of a cluster."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from lvskeeper.core.health.agreement import (
    Change,
    Difference,
    NodeReport,
    Server,
    configurations_of,
)
from lvskeeper.daemon.ipc.requests import MastersChanged, NodesChanged
from lvskeeper.observe.events import cluster as events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.links import VrrpOneMaster, VrrpTwoMasters
from lvskeeper.observe.views.nodes import (
    ClusterSummary,
    ClusterView,
    DifferenceView,
    DirectorHealth,
    NodeSummary,
    SharedOrder,
)
from lvskeeper.units import format_duration

SHOWN: Final = 3
"""Highest number of real servers that a text names."""


def reports_of(view: ClusterView) -> dict[str, NodeReport]:
    """Return the configuration and the real servers' health of each node that answered."""
    found = {}
    views = {node.name: node.view for node in view.nodes if node.view}
    configurations = configurations_of(
        {name: (node.configuration, node.settings) for name, node in views.items()}
    )
    for node in view.nodes:
        if node.view is not None and node.view.director is not None:
            services = node.view.director.virtual_servers
            orders = node.view.director.orders
            out = {
                order.subject for order in orders if order.override and not order.override.weight
            }
            servers = {
                (name, server): up
                for name, service in services.items()
                for server, up in service.servers.items()
                if out.isdisjoint({(name, server), (name, "")})
            }
            found[node.name] = NodeReport(configurations[node.name], servers)
    return found


def to_compare(view: ClusterView, reports: Mapping[str, NodeReport]) -> dict[str, str]:
    """Return a node of each configuration that can list its settings, with its checksum."""
    chosen: dict[str, tuple[str, str]] = {}
    for node in sorted(view.nodes, key=lambda node: node.name != view.own):
        if node.view and node.view.settings and node.name in reports:
            chosen.setdefault(
                reports[node.name].configuration, (node.name, node.view.configuration)
            )
    return dict(sorted(chosen.values()))


def summary_of(view: ClusterView) -> ClusterSummary:
    """Return what a snapshot shows of *view*."""
    nodes = []
    shared = {found[view.own].name: found for found in view.instances() if view.own in found}
    for node in view.nodes:
        if node.view is not None:
            orders = node.view.director.orders if node.view.director else None
            held = None if orders is None else sum(order.override is not None for order in orders)
            instances = None
            if shared and node.view.instances is not None and node.name != view.own:
                instances = {name: at[node.name] for name, at in shared.items() if node.name in at}
            nodes.append(
                NodeSummary(
                    node.name,
                    node.view.version,
                    node.view.configuration,
                    held,
                    instances,
                    node.view.settings,
                )
            )
    return ClusterSummary(
        answers={node.name: node.view is not None for node in view.nodes if node.name != view.own},
        differences=view.differences,
        own=view.own,
        nodes=tuple(nodes),
        orders=view.order_differences(),
        two_masters=view.two_masters(),
    )


def later_orders(
    orders: Iterable[SharedOrder], director: DirectorHealth
) -> tuple[SharedOrder, ...]:
    """Return the *orders* that are later than what *director* knows of their subjects."""
    known = {order.subject: order.stamp for order in director.orders}
    return tuple(order for order in orders if order.stamp > known.get(order.subject, (0.0, "")))


def lacks_orders(director: DirectorHealth, orders: Iterable[SharedOrder]) -> bool:
    """Return whether any of *orders* would change what *director* does."""
    held = {order.subject for order in director.orders if order.override}
    return any(
        director.has(order.subject) if order.override else order.subject in held
        for order in later_orders(orders, director)
    )


def view_of(difference: Difference, now: float, lines: str) -> DifferenceView:
    """Return *difference* for operators; *lines* is where the configurations differ."""
    return DifferenceView(
        servers=len(difference.servers),
        names=_names(difference.servers),
        nodes=dict(difference.views),
        for_seconds=max(0.0, now - difference.since),
        lines="" if difference.servers else lines,
    )


def _names(servers: Sequence[Server]) -> str:
    """Return the first servers, and the number of the others."""
    shown = ", ".join(f"{server} of {virtual}" for virtual, server in servers[:SHOWN])
    more = len(servers) - SHOWN
    return f"{shown} and {more} more" if more > 0 else shown


def message_of(change: Change, now: float, lines: str) -> NodesChanged:
    """Return *change* for the supervisor."""
    return NodesChanged(change.began, view_of(change.difference, now, lines))


def event_of(change: NodesChanged | MastersChanged) -> Event:
    """Return the event of *change*."""
    if isinstance(change, NodesChanged):
        return _of_difference(change)
    if change.nodes:
        return VrrpTwoMasters(change.instance, ", ".join(change.nodes))
    return VrrpOneMaster(change.instance)


def _of_difference(change: NodesChanged) -> Event:
    difference = change.difference
    lasted = format_duration(difference.for_seconds)
    if difference.servers:
        if not change.began:
            return events.NodeHealthAgrees(difference.names, difference.servers, lasted)
        up, down = (", ".join(difference.nodes[state]) for state in ("up", "down"))
        return events.NodeHealthDiffers(difference.names, difference.servers, up, down)
    if not change.began:
        return events.NodeConfigurationAgrees(lasted)
    nodes = "; ".join(f"{value}: {', '.join(names)}" for value, names in difference.nodes.items())
    return events.NodeConfigurationDiffers(nodes, difference.lines)
