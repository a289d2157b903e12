"""Compiles access lists and limits per client."""

from lvskeeper.config.model.config import Config, VirtualServer
from lvskeeper.core.access.spec import Access, Rate
from lvskeeper.units import Address


def compile_access(server: VirtualServer) -> Access | None:
    """Return the access rules of *server*, if it has any."""
    access = Access(
        server.allow, server.deny, server.no_track, server.client_connections,
        Rate(*server.client_rate) if server.client_rate else None, server.client_refusal == "drop",
    )  # fmt: skip
    return None if access == Access() else access


def peers_of(config: Config) -> tuple[Address, ...]:
    """Return the addresses of directors that *config* names."""
    instances = config.vrrp.instances if config.vrrp else ()
    found: list[Address | None] = [
        peer.address for instance in instances for peer in instance.unicast_peer or ()
    ]
    found += [node.address for node in config.cluster.nodes] if config.cluster else []
    found += [config.state_sync.peer] if config.state_sync else []
    return tuple(sorted(set(filter(None, found))))
