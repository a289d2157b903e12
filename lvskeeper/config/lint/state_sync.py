"""Rules for ``state_sync``."""

from collections.abc import Iterator
from ipaddress import IPv4Address
from typing import Final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.following_lips import following_lips
from lvskeeper.config.lint.context import known_names, place
from lvskeeper.config.lint.host import Host
from lvskeeper.config.model.config import (
    KEEP_ADDRESS,
    Config,
    LocalAddressGroup,
    StateSync,
    crosses_families,
)
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.numbers import expand
from lvskeeper.core.ipvs.sync_messages import GROUP, PORT
from lvskeeper.units import Address, format_address

_LINK: Final = ("interface", "address", "peer", "multicast")


def lint_state_sync(built: Built, host: Host | None) -> list[Diagnostic]:
    """Return the findings; none if the block is missing or already has errors."""
    given, at = built.config.state_sync, built.origin.state_sync
    found = [*_crossing_tunnels(built)]
    if given is None or at is None or at in built.origin.invalid:
        return found
    found += (*_unused(given, at), *_instances(built, given, at), *_delay(built, given, at))
    return [*found, *_pools(built, host)]


def routed_link(built: Built, host: Host) -> Iterator[Diagnostic]:
    """Find a peer behind a router, which the multicast of IPVS's sync daemon does not reach."""
    config, given, at = built.config, built.config.state_sync, built.origin.state_sync
    if given is None or at is None or given.external or len(given.peer or b"") != 4:
        return
    direct = any(not KEEP_ADDRESS.isdisjoint(server.methods) for server in config.served)
    daemon = config.vrrp.globals.lvs_sync_daemon if config.vrrp else None
    if not direct or (daemon and (daemon.ttl > 1 or daemon.interface != given.interface)):
        return
    networks = host.networks(given.interface)
    if networks and not any(IPv4Address(given.peer) in network for network in networks):
        message = (
            f"the peer is in no network of {given.interface}, but IPVS sends connections through "
            f"DR and TUN by multicast, to {format_address(GROUP)} UDP port {PORT}"
        )
        hint = (
            "Connect the directors without a router, or by a tunnel that carries multicast, such "
            "as GRE or VXLAN."
        )
        yield warning(Code.STATE_SYNC_LOSES, place(at, "peer"), message, hint)


def _crossing_tunnels(built: Built) -> Iterator[Diagnostic]:
    """Find tunnels to the other address family, which make the kernel refuse the sync daemon."""
    config, vrrp = built.config, built.config.vrrp
    if config.state_sync is None and not (
        vrrp is not None and (vrrp.globals.lvs_sync_daemon or vrrp.synced_instance)
    ):
        return
    for server, at in zip(config.virtual_servers, built.origin.virtual_servers, strict=True):
        if at not in built.origin.invalid and crosses_families(server):
            message = (
                "beside a tunnel to the other address family, the kernel does not copy connections "
                "through DR and TUN to the peer"
            )
            hint = "Use real servers of the same address family as the virtual server."
            yield warning(Code.STATE_SYNC_LOSES, at.span(1), message, hint)
            return


def _unused(given: StateSync, at: Directive) -> Iterator[Diagnostic]:
    if given.socket is not None and not given.external:
        at_socket = place(at, "socket", word=0)
        message = "socket has no effect without external"
        yield warning(Code.STATE_SYNC, at_socket, message, "Add external, or remove socket.")
    if given.external:
        for name in _LINK:
            if getattr(given, name):
                message = f"{name} has no effect with external"
                hint = "Remove it, and configure the link in the external conntrackd."
                yield warning(Code.STATE_SYNC, place(at, name, word=0), message, hint)


def _instances(built: Built, given: StateSync, at: Directive) -> Iterator[Diagnostic]:
    instances = built.config.vrrp.instances if built.config.vrrp else ()
    names = [instance.name for instance in instances]
    if given.follows and given.follows not in names:
        message = f"the vrrp_instance '{given.follows}' is not defined"
        hint = known_names("instances", names)
        yield error(Code.MEMBER_UNKNOWN, place(at, "follows"), message, hint)
    carrying = {instance.interface for instance in instances} | {
        entry.dev for instance in instances for entry in instance.held
    }
    if given.interface and given.interface in carrying:
        message = f"{given.interface} also carries VIPs or adverts"
        hint = (
            "Use a separate link: if a shared one fails, the peer takes over without the latest "
            "connections."
        )
        yield warning(Code.STATE_SYNC_LOSES, place(at, "interface"), message, hint)


def _delay(built: Built, given: StateSync, at: Directive) -> Iterator[Diagnostic]:
    if given.copy_after and not built.config.copy_delay:
        message = "copy_after has no effect unless VRRP moves all addresses together"
        hint = "Use one vrrp_instance, or put all instances into one vrrp_sync_group."
        yield warning(Code.STATE_SYNC, place(at, "copy_after", word=0), message, hint)
    elif given.copy_after and any(server.announce for server in built.config.served):
        message = "whenever a node joins or returns, the other nodes lose some young connections"
        hint = "Remove copy_after in a cluster, unless its clients connect again by themselves."
        yield warning(Code.STATE_SYNC_LOSES, place(at, "copy_after", word=0), message, hint)
    if built.config.copy_delay and any(
        server.syn_proxy == "always" and "FNAT" in server.methods for server in built.config.served
    ):
        message = "copy_after has no effect on the real servers of FNAT with syn_proxy always"
        hint = "If they have many short connections, remove `always`."
        yield warning(Code.STATE_SYNC, place(at, "copy_after", word=0), message, hint)


def _pools(built: Built, host: Host | None) -> Iterator[Diagnostic]:
    """Find used pools with addresses that do not move to the peer with a VRRP instance."""
    config, origin = built.config, built.origin
    moving = config.moving_addresses.union(_following(config, host))
    # With announce, several nodes are active, and each keeps its own local addresses.
    used = {server.laddr_group_name for server in config.virtual_servers if not server.announce}
    for pool, at in zip(config.local_address_groups, origin.local_address_groups, strict=True):
        staying = _staying(pool, moving) if pool.name in used and at not in origin.invalid else None
        if staying is None:
            continue
        message = (
            f"state_sync cannot keep connections through {format_address(staying)} of "
            f"'{pool.name}', because no vrrp_instance moves it to the peer"
        )
        hint = (
            "Set no device here, and let nothing else add them: then they follow the instance with "
            "the VIPs. Ignore this if a route to the addresses moves."
        )
        yield warning(Code.STATE_SYNC_LOSES, at.span(1), message, hint)


def _following(config: Config, host: Host | None) -> Iterator[Address]:
    """Yield the LIPs that follow an instance, but not those that *host* has without its VIPs."""
    instances = {it.name: it for it in config.vrrp.instances} if config.vrrp else {}
    for lip, name in following_lips(config).items():
        vip = instances[name].held[0].address
        if host is None or not host.is_itself(lip) or host.is_itself(vip):
            yield lip


def _staying(pool: LocalAddressGroup, moving: set[Address]) -> Address | None:
    every = (address for entry in pool.addresses for address in expand(entry.address, entry.count))
    return next((address for address in every if address not in moving), None)
