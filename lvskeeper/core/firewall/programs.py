"""Which program made a chain, and its own command that lets the packets of a service pass."""

from collections.abc import Collection
from enum import Enum
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.ipvs.types import Family, Protocol
from lvskeeper.sysctl_command import sysctl_command
from lvskeeper.units import NO_ADDRESS, Address, format_address


@final
class Direction(Enum):
    """Which packets of a connection must pass; the value names the hook that filters them."""

    REQUEST = "input"
    """From a client to the virtual address."""
    FORWARDED = "output"
    """From the director to the real server."""
    REPLY = "forward"
    """From the real server through the director to the client."""


@final
class Traffic(Struct, frozen=True):
    """The packets of a virtual service that a firewall must let pass."""

    direction: Direction
    family: Family
    protocol: Protocol = Protocol.TCP
    address: Address = NO_ADDRESS
    """The virtual address; without it, a command admits all addresses."""
    port: int = 0
    """The port of the virtual service, 0 for all ports."""
    device: str = ""
    """The interface towards the real servers."""
    tracked: bool = True
    """Whether connection tracking knows the connection: FULLNAT, and NAT with `conntrack 1`."""


@final
class Program(Enum):
    """A program that loads firewall rules; the value is its name in messages."""

    FIREWALLD = "firewalld"
    UFW = "ufw"
    DOCKER = "Docker"
    IPTABLES = "iptables"
    NFTABLES = "nftables"
    LVSKEEPER = "lvskeeper"


_IPTABLES_CHAINS: Final = frozenset({"INPUT", "FORWARD", "OUTPUT", "PREROUTING", "POSTROUTING"})
_UFW: Final = ("ufw-", "ufw6-")
_MARKS: Final = (
    (Program.LVSKEEPER, ("lvskeeper",), ()),
    (Program.FIREWALLD, ("firewalld",), ()),
    (Program.DOCKER, ("docker-",), ("DOCKER",)),
    (Program.UFW, (), _UFW),
)
"""How the names of a program's own tables and chains begin."""
FIREWALLD_CONF: Final = "/etc/firewalld/firewalld.conf"
TRACK: Final = sysctl_command({"net.ipv4.vs.conntrack": 1})
"""Lets connection tracking know the connections of plain NAT."""
_ESTABLISHED: Final = "-m conntrack --ctstate RELATED,ESTABLISHED"


def owner_of(family: str, table: str, chain: str, chains: Collection[str]) -> Program:
    """Return the program that made *chain* of *table*; *chains* are all chains of that table.

    Docker and ufw share the chains of iptables, and are recognised by the chains that they add.
    """
    for program, tables, begins in _MARKS:
        if table.startswith(tables) or chain.startswith(begins):
            return program
    if family == "inet" or chain not in _IPTABLES_CHAINS:
        return Program.NFTABLES
    # Docker changes only the policy of FORWARD; ufw sets the policies of all three.
    if chain == "FORWARD" and "DOCKER-USER" in chains:
        return Program.DOCKER
    return Program.UFW if any(name.startswith(_UFW) for name in chains) else Program.IPTABLES


def command_for(
    traffic: Traffic,
    program: Program,
    place: tuple[str, str, str] = ("inet", "filter", ""),
    *,
    zone: str = "",
) -> str:
    """Return the command of *program* that lets *traffic* pass.

    *place* are the family, the table and the base chain that stop it, *zone* is firewalld's. An
    instruction instead of a command is in parentheses.
    """
    reply = traffic.direction is Direction.REPLY
    if reply and not traffic.tracked and program is Program.FIREWALLD:
        # firewalld drops packets with conntrack state invalid before any rule of a zone.
        return TRACK
    match program:
        case Program.FIREWALLD:
            return _firewalld(traffic, zone)
        case Program.UFW:
            return _ufw(traffic)
        case Program.DOCKER | Program.IPTABLES:
            user = reply and program is Program.DOCKER
            return _iptables(traffic, "DOCKER-USER" if user else place[2])
        case Program.NFTABLES | Program.LVSKEEPER:
            return f"nft insert rule {' '.join(place)} {_nft_match(traffic)} accept"


def command_without_flowtable(program: Program, chain: tuple[str, str, str], handle: int) -> str:
    """Return the command that ends the use of a flowtable by the rule *handle* of *chain*."""
    if program is Program.FIREWALLD:
        change = "s/^NftablesFlowtable=.*/NftablesFlowtable=off/"
        return f"sed -i '{change}' {FIREWALLD_CONF} && firewall-cmd --reload"
    return f"nft delete rule {' '.join(chain)} handle {handle}"


def _firewalld(traffic: Traffic, zone: str) -> str:
    where = f" --zone={zone}" if zone else ""
    if traffic.direction is Direction.REQUEST:
        what = (
            f"--add-port={traffic.port}/{_name(traffic)}"
            if traffic.port
            else f"--add-protocol={_name(traffic)}"
        )
    else:
        what, where = f"--add-interface={traffic.device}", " --zone=trusted"
    return f"firewall-cmd --permanent{where} {what} && firewall-cmd --reload"


def _ufw(traffic: Traffic) -> str:
    match traffic.direction:
        case Direction.REQUEST if traffic.port:
            return f"ufw allow {traffic.port}/{_name(traffic)}"
        case Direction.REQUEST:
            target = format_address(traffic.address) if traffic.address else "any"
            return f"ufw allow proto {_name(traffic)} to {target}"
        case Direction.REPLY:
            return f"ufw route allow in on {traffic.device}"
        case Direction.FORWARDED:
            return f"ufw allow out on {traffic.device}"


def _iptables(traffic: Traffic, chain: str) -> str:
    program = "iptables" if traffic.family is Family.INET else "ip6tables"
    return f"{program} -I {chain} {_iptables_match(traffic)} -j ACCEPT"


def _iptables_match(traffic: Traffic) -> str:
    match traffic.direction:
        case Direction.REQUEST:
            target = f" -d {format_address(traffic.address)}" if traffic.address else ""
            port = f" --dport {traffic.port}" if traffic.port else ""
            return f"-p {_name(traffic)}{target}{port}"
        case Direction.REPLY:
            return _ESTABLISHED if traffic.tracked else f"-i {traffic.device}"
        case Direction.FORWARDED:
            return f"-o {traffic.device}"


def _nft_match(traffic: Traffic) -> str:
    match traffic.direction:
        case Direction.REQUEST:
            family = "ip" if traffic.family is Family.INET else "ip6"
            target = f"{family} daddr {format_address(traffic.address)} " if traffic.address else ""
            if traffic.port:
                return f"{target}{_name(traffic)} dport {traffic.port}"
            return f"{target}meta l4proto {_name(traffic)}"
        case Direction.REPLY:
            return "ct state established,related" if traffic.tracked else _device("i", traffic)
        case Direction.FORWARDED:
            return _device("o", traffic)


def _device(way: str, traffic: Traffic) -> str:
    return f'{way}ifname "{traffic.device}"'


def _name(traffic: Traffic) -> str:
    return traffic.protocol.name.lower()
