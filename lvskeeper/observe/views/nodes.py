"""State of the nodes of a cluster, as each reports it to the others."""

from collections import Counter
from typing import Final, final

import msgspec

from lvskeeper.core.access.denials import Denial
from lvskeeper.observe.views.director import OverrideView
from lvskeeper.observe.views.router import REPLICA

TWO_MASTERS_DELAY: Final = 3.0
"""Seconds. The nodes do not report at the same moment, so a change of master shows two at first."""


@final
class ServiceHealth(msgspec.Struct, frozen=True):
    """A virtual server on one node."""

    state: str
    """See :func:`lvskeeper.observe.views.director.virtual_state`."""
    servers: dict[str, bool]
    """Whether each real server is up."""


@final
class SharedOrder(msgspec.Struct, frozen=True):
    """The last ``drain``, ``weight`` or ``disable`` of a subject on one node."""

    virtual_server: str
    real_server: str
    """Empty for all of the virtual server."""
    given: float
    """When it was given or lifted, in seconds since 1970."""
    node: str
    """The machine on which that happened."""
    override: OverrideView | None = None
    """``None`` if it has ended."""

    @property
    def subject(self) -> tuple[str, str]:
        """The names of the virtual server and the real server."""
        return self.virtual_server, self.real_server

    @property
    def stamp(self) -> tuple[float, str]:
        """A key that is equal in all copies of an order, and greater for a later order."""
        return self.given, self.node


@final
class DirectorHealth(msgspec.Struct, frozen=True):
    """The virtual servers of a node by their names."""

    virtual_servers: dict[str, ServiceHealth]
    announced: tuple[str, ...]
    """Virtual addresses that the node has on a device, where a routing daemon finds them."""
    denials: tuple[Denial, ...] = ()
    """The orders of ``lvskeeper deny`` that it knows, also ended ones."""
    orders: tuple[SharedOrder, ...] = ()
    """Its ``drain``, ``weight`` and ``disable`` orders, also ended ones."""
    shares: bool = False
    """Whether its file has ``share_orders``."""

    def has(self, subject: tuple[str, str]) -> bool:
        """Return whether the node's file has *subject*; a node reports orders only for these."""
        virtual, server = subject
        service = self.virtual_servers.get(virtual)
        return service is not None and (not server or server in service.servers)


@final
class NodeInstance(msgspec.Struct, frozen=True):
    """A VRRP instance on one node."""

    name: str
    number: int
    """The same on all nodes, if they have the same VRID and addresses."""
    state: str
    priority: int
    for_seconds: float
    faults: tuple[str, ...] = ()
    """With its impairments."""
    handed_over: bool = False
    failures: tuple[str, ...] = ()
    """The failed tracked objects that lower its priority."""
    waits: str = ""
    """Why it leaves the addresses to a master that works."""
    addresses: int = 0
    lacks: tuple[str, ...] = ()
    """As in ``InstanceView``, like the next two."""
    is_replica: bool = False
    """Then *faults* has only its impairments."""
    second_primary_for: float | None = None

    @property
    def role(self) -> str:
        """The state as people see it."""
        return REPLICA if self.is_replica else self.state


@final
class TwoMasters(msgspec.Struct, frozen=True):
    """Nodes that are all master of one instance."""

    instance: str
    """Its name on the node that has compared them, if that has it."""
    nodes: tuple[str, ...]
    for_seconds: float

    def __str__(self) -> str:
        return f"{' and '.join(self.nodes)} each report that they are master"


@final
class NodeView(msgspec.Struct, frozen=True):
    """``/v1/node``: what a node reports about itself."""

    version: str
    configuration: str
    """Fingerprint of the files that were read; equal files have the same one."""
    generation: int
    applied_age: float | None
    """Seconds since a configuration was last applied."""
    director: DirectorHealth | None
    problem: str = ""
    """Why the IPVS process did not respond."""
    instances: tuple[NodeInstance, ...] | None = None
    """``None`` if it has no VRRP, or its router did not respond."""
    settings: str = ""
    """Digest of the settings that all nodes must share; 1.0.0 reports none."""


@final
class NodeAnswer(msgspec.Struct, frozen=True):
    """A node of the configuration, with its report or the reason why there is none."""

    name: str
    address: str
    view: NodeView | None
    problem: str = ""


@final
class DifferenceView(msgspec.Struct, frozen=True):
    """Nodes that have differed for a while."""

    servers: int
    """Number of real servers that they see differently; 0: their configurations differ."""
    names: str
    """The first of these real servers."""
    nodes: dict[str, tuple[str, ...]]
    """Nodes by their state of the servers, ``up`` or ``down``, or by their configuration."""
    for_seconds: float
    lines: str = ""
    """The first lines in which their configurations differ, if these are known."""


@final
class NodeSummary(msgspec.Struct, frozen=True):
    """A node that has answered."""

    name: str
    version: str
    configuration: str
    orders: int | None
    """Number of orders in force; ``None`` if its IPVS process did not respond."""
    instances: dict[str, NodeInstance] | None = None
    """Its instances by their names on the node that has asked; ``None`` if it reports none."""
    settings: str = ""
    """As in ``NodeView``."""


@final
class OrderDifference(msgspec.Struct, frozen=True):
    """A subject for which the nodes have different orders."""

    virtual_server: str
    real_server: str
    nodes: dict[str, tuple[str, ...]]
    """Nodes by their order: ``drain``, ``weight 5``, ``disable`` or ``none``."""


@final
class ClusterSummary(msgspec.Struct, frozen=True):
    """What a node found when it last asked the others, as a part of its snapshot."""

    answers: dict[str, bool]
    """Whether each other node answered."""
    differences: tuple[DifferenceView, ...]
    own: str = ""
    """Name of this node."""
    nodes: tuple[NodeSummary, ...] = ()
    orders: tuple[OrderDifference, ...] = ()
    two_masters: tuple[TwoMasters, ...] = ()


@final
class ClusterView(msgspec.Struct, frozen=True):
    """``/v1/cluster``: all nodes."""

    own: str
    """Name of the node that collected the answers."""
    nodes: tuple[NodeAnswer, ...]
    differences: tuple[DifferenceView, ...] = ()

    @property
    def directors(self) -> dict[str, DirectorHealth]:
        """The reports of the nodes whose IPVS process has answered, by node name."""
        return {
            node.name: node.view.director for node in self.nodes if node.view and node.view.director
        }

    def instances(self) -> list[dict[str, NodeInstance]]:
        """Return each VRRP instance by the nodes that have it; this node comes first."""
        found: dict[tuple[int, int], dict[str, NodeInstance]] = {}
        for node in sorted(self.nodes, key=lambda node: node.name != self.own):
            # A node may have the same number in several networks.
            seen = Counter[int]()
            for instance in (node.view and node.view.instances) or ():
                found.setdefault((instance.number, seen[instance.number]), {})[node.name] = instance
                seen[instance.number] += 1
        return [*found.values()]

    def two_masters(self) -> tuple[TwoMasters, ...]:
        """Return the instances that several nodes have been master of for some seconds."""
        found = []
        for by_node in self.instances():
            masters = {
                node: instance.for_seconds
                for node, instance in by_node.items()
                if instance.state == "MASTER" and instance.for_seconds >= TWO_MASTERS_DELAY
            }
            if len(masters) > 1:
                name = next(iter(by_node.values())).name
                found.append(TwoMasters(name, tuple(sorted(masters)), min(masters.values())))
        return tuple(found)

    def order_differences(self) -> tuple[OrderDifference, ...]:
        """Return where the orders in force differ, among the nodes that report them."""
        held = {
            name: {
                order.subject: _kind(order.override) for order in director.orders if order.override
            }
            for name, director in self.directors.items()
        }
        found = []
        for subject in sorted(set().union(*held.values())):
            nodes: dict[str, tuple[str, ...]] = {}
            for name, orders in held.items():
                kind = orders.get(subject, "none")
                nodes[kind] = (*nodes.get(kind, ()), name)
            if len(nodes) > 1:
                found.append(OrderDifference(*subject, nodes))
        return tuple(found)


def _kind(override: OverrideView) -> str:
    return f"weight {override.weight}" if override.kind == "weight" else override.kind
