"""Lists the packets that the daemon exchanges with its peers."""

from collections.abc import Iterator

from lvskeeper.core.bfd.packet import MULTIHOP_PORT, SINGLE_HOP_PORT
from lvskeeper.core.ipvs import sync_messages
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.daemon.specs.bfd import BfdSpec
from lvskeeper.daemon.specs.cluster import ClusterSpec
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.units import NO_ADDRESS, parse_address
lazy from lvskeeper.core.vrrp.wire.auth import AuthKind
lazy from lvskeeper.core.vrrp.wire.packet import AH, GROUP4, GROUP6, VRRP
lazy from lvskeeper.daemon.specs.router import RouterSpec


def of_vrrp(router: RouterSpec) -> Iterator[OwnPackets]:
    """Yield adverts, reports, heartbeats, and the BFD of ``fast_failover``."""
    for config in router.instances:
        group = config.group or (GROUP6 if config.spec.key.family == 6 else GROUP4)
        device = config.spec.key.interface
        vmac, link = config.vmac, (device, config.spec.key.family)
        way = vmac.name if vmac and not vmac.xmit_base else device
        for address in [peer.address for peer in config.rules.peers] or [group]:
            adverts = OwnPackets(
                VRRP, address=address, device=way, purpose="adverts", adverts_of=link
            )
            yield adverts
            if config.rules.auth.kind is AuthKind.AH:
                yield adverts._replace(protocol=AH)
        if config.spec.fast_failover:
            yield OwnPackets(
                Protocol.UDP, SINGLE_HOP_PORT, on_link=True, device=device, purpose="BFD"
            )
    if router.watch is not None:
        for peer in router.watch.peers:
            yield OwnPackets(Protocol.UDP, router.watch.port, peer, purpose="heartbeats")


def of_sessions(bfd: BfdSpec) -> Iterator[OwnPackets]:
    """Yield the packets of each ``bfd_instance``."""
    for session in bfd.sessions:
        port = MULTIHOP_PORT if session.multihop else SINGLE_HOP_PORT
        yield OwnPackets(Protocol.UDP, port, session.neighbour, purpose="BFD")


def of_cluster(cluster: ClusterSpec) -> Iterator[OwnPackets]:
    """Yield the connections between the directors."""
    for node in cluster.nodes:
        if node.name != cluster.own:
            address = parse_address(node.address)
            yield OwnPackets(Protocol.TCP, cluster.port, address, purpose="status and orders")


def of_sync(director: DirectorSpec) -> Iterator[OwnPackets]:
    """Yield the messages of conntrackd and of IPVS's sync daemon."""
    if (state := director.state_sync) is not None:
        address = state.peer or state.group or NO_ADDRESS
        yield OwnPackets(
            Protocol.UDP,
            state.port,
            address,
            device=state.interface,
            purpose="copies of connections",
        )
    if director.sync is not None:
        daemon = director.sync.daemon
        port, group = daemon.port or sync_messages.PORT, daemon.group or sync_messages.GROUP
        yield OwnPackets(
            Protocol.UDP, port, group, device=daemon.interface, purpose="messages of IPVS"
        )
