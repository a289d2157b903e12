"""State of the nodes of a cluster, as each reports it to the others."""

from typing import final

import msgspec

from lvskeeper.access.denials import Denial


@final
class ServiceHealth(msgspec.Struct, frozen=True):
    """A virtual server on one node."""

    state: str
    """See :func:`lvskeeper.observe.status.views.virtual_state`."""
    servers: dict[str, bool]
    """Whether each real server is up."""


@final
class DirectorHealth(msgspec.Struct, frozen=True):
    """The virtual servers of a node by their names."""

    virtual_servers: dict[str, ServiceHealth]
    announced: tuple[str, ...]
    """Virtual addresses that the node has on a device, where a routing daemon finds them."""
    denials: tuple[Denial, ...] = ()
    """The orders of ``lvskeeper deny`` that it knows, also ended ones."""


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
    """Why the director did not respond."""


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


@final
class ClusterSummary(msgspec.Struct, frozen=True):
    """What a node found when it last asked the others, as a part of its snapshot."""

    answers: dict[str, bool]
    """Whether each other node answered."""
    differences: tuple[DifferenceView, ...]


@final
class ClusterView(msgspec.Struct, frozen=True):
    """``/v1/cluster``: all nodes."""

    own: str
    """Name of the node that collected the answers."""
    nodes: tuple[NodeAnswer, ...]
    differences: tuple[DifferenceView, ...] = ()
