"""The commands that repair what an explanation has found, or that show more."""

from typing import Final

from lvskeeper.core.firewall.programs import Direction, Program, Traffic, command_for
from lvskeeper.core.ipvs.types import Family, Protocol
from lvskeeper.core.trace.path import Path
from lvskeeper.core.trace.steps import TCP, Endpoint, Machine, RuleDrop
from lvskeeper.sysctl_command import of_device, sysctl_command
from lvskeeper.units import Address, format_address

CONNTRACK: Final = sysctl_command({"net.netfilter.nf_conntrack_max": 1048576})
ETHERNET: Final = 1500
"""The usual MTU."""
_ZONE: Final = "filter_IN_"
"""How the names of the chains of firewalld's zones begin."""


def on(server: Endpoint | None, command: str) -> str:
    """Return *command* with the machine that it is for."""
    return f"on {format_address(server.address) if server else 'the real server'}: {command}"


def rp_filter(device: str) -> str:
    """Return the command that makes the reverse-path filter of *device* loose."""
    return sysctl_command({of_device(device, "rp_filter"): 2})


def route(target: Address) -> str:
    """Return the command that adds a route; the operator knows the gateway."""
    family = "ip -6" if len(target) == 16 else "ip"
    return f"{family} route add {format_address(target)} via GATEWAY"


def next_hop(target: Address) -> str:
    """Return the command that shows which next hop is silent."""
    family = "ip -6" if len(target) == 16 else "ip"
    return f"{family} route get {format_address(target)}; ip neigh show nud failed"


def ways(path: Path) -> str:
    """Return the command that shows the routes to the server and to the client."""
    ends = [path.server or path.service, path.client]
    return "; ".join(f"ip route get {format_address(service.address)}" for service in ends)


def mtu(device: str, length: int) -> str:
    """Return the command that lets a packet of *length* pass."""
    return f"ip link set {device} mtu {max(length, ETHERNET)}"


def legacy(service: Endpoint, *, home: bool) -> str:
    """Return the command that shows the rules of iptables-legacy."""
    program = "ip6tables-legacy" if len(service.address) == 16 else "iptables-legacy"
    return f"{program} -nvL {'FORWARD' if home else 'INPUT'} --line-numbers"


def listening(server: Endpoint | None, protocol: int) -> str:
    """Return the command that shows whether a program listens on the real server."""
    port = server.port if server else "PORT"
    return on(server, f"ss -{'t' if protocol == TCP else 'u'}lnp sport = :{port}")


def unread(service: Endpoint) -> str:
    """Return the command that shows whether a program on this machine reads its requests."""
    return f"ss -tanp sport = :{service.port}"


def silent(path: Path) -> str:
    """Return what to look at on a silent real server; it depends on the method."""
    service = path.service.address
    if path.direct:
        length, device = (128, "lo") if len(service) == 16 else (32, "lo")
        return on(path.server, f"ip addr add {format_address(service)}/{length} dev {device}")
    source = path.forwarded[-1].source.address if path.forwarded else path.client.address
    family = "ip -6" if len(source) == 16 else "ip"
    return on(path.server, f"{family} route get {format_address(source)}; nft list ruleset")


def firewall(
    path: Path, verdict: RuleDrop, program: Program, machine: Machine, *, home: bool
) -> str:
    """Return the command of *program* that lets the packet of *verdict* pass."""
    service = path.service
    direction = Direction.REPLY if home else Direction.REQUEST
    if not home and verdict.target != service:
        direction = Direction.FORWARDED
    device = verdict.device_in if home else verdict.device_out
    traffic = Traffic(
        direction,
        Family.of(service.address),
        Protocol(path.connection.protocol),
        service.address,
        service.port,
        device,
        path.source_translated or machine.nat_tracked,
    )
    base = verdict.passed[0] if verdict.passed else verdict.chain
    chain_path = verdict.family, verdict.table, base
    return command_for(traffic, program, chain_path, zone=_zone(verdict))


def _zone(verdict: RuleDrop) -> str:
    """Return the zone of firewalld that the packet came to, empty for other programs."""
    zones = (name for name in reversed(verdict.passed) if f"{name}_allow" in verdict.chains)
    names = (zone.removeprefix(_ZONE) for zone in zones if zone.startswith(_ZONE))
    return next((name for name in names if not name.startswith("policy_")), "")
