"""What the control process needs to talk to the other nodes of a cluster."""

from typing import NamedTuple, final

import msgspec


class NodeSpec(NamedTuple):
    """A node, and the address at which it answers."""

    name: str
    address: str


@final
class ClusterSpec(msgspec.Struct, frozen=True):
    """The nodes, and the files that protect their connections."""

    own: str
    """Name of this node."""
    nodes: tuple[NodeSpec, ...]
    port: int
    token_file: str
    certificate: str
    key: str
    """The file of the private key; empty if the file of the certificate contains it."""
    ca: str
    shares_orders: bool = False
