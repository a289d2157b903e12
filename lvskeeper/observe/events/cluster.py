"""The events of a cluster: nodes that differ from one another."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class NodeHealthDiffers(Event, frozen=True):
    """For two minutes, some nodes of the cluster have seen real servers up that others see down."""

    NAME: ClassVar = "node_health_differs"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.NODES_DIFFER,)
    CURE: ClassVar = (
        "Run `lvskeeper explain rs NAME` on a node that sees a server down: it shows the failing "
        "check. Look for a missing route, or a firewall that does not admit this node."
    )
    servers: Annotated[str, "the first real servers, with their virtual servers"]
    count: Annotated[int, "number of real servers"]
    up_on: Annotated[str, "nodes that see them up"]
    down_on: Annotated[str, "nodes that see them down"]


@final
class NodeHealthAgrees(Event, frozen=True):
    """All nodes see these real servers alike again, or one of them has left."""

    NAME: ClassVar = "node_health_agrees"
    LEVEL: ClassVar = Level.NOTICE
    servers: Annotated[str, "the first real servers, with their virtual servers"]
    count: Annotated[int, "number of real servers"]
    lasted: Annotated[str, "how long the nodes differed"]


@final
class NodeConfigurationDiffers(Event, frozen=True):
    """For two minutes, the nodes of the cluster have had different settings in their files."""

    NAME: ClassVar = "node_configuration_differs"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.NODES_DIFFER,)
    nodes: Annotated[str, "the nodes with each configuration"]
    lines: Annotated[str, "the first lines that differ on each node, if these are known"] = ""


@final
class NodeConfigurationAgrees(Event, frozen=True):
    """All nodes of the cluster have the same settings again, or one of them has left."""

    NAME: ClassVar = "node_configuration_agrees"
    LEVEL: ClassVar = Level.NOTICE
    lasted: Annotated[str, "how long the nodes differed"]
