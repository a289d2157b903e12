"""Finds the rules of other programs that stop what directors send each other."""

from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from typing import NamedTuple

from msgspec.structs import replace

from lvskeeper.core.firewall.blocked import describe_stop, zone_of
from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.firewall.listing import FirewallTable
from lvskeeper.core.firewall.match import PROTOCOLS, Packet
from lvskeeper.core.firewall.passage import Stop, pass_table
from lvskeeper.core.firewall.programs import Program, owner_of
from lvskeeper.units import Address, format_address


class PeerFlow(NamedTuple):
    """The first packet of a flow between this director and another machine."""

    purpose: str
    protocol: int
    port: int
    size: int
    """Bytes of an address of its family."""
    address: Address
    """The other machine or a multicast group; empty for any machine."""
    device: str
    is_sent: bool = False
    adverts_of: tuple[str, int] | None = None

    @property
    def header(self) -> str:
        """The name of its IP header in nftables."""
        return "ip" if self.size == 4 else "ip6"

    @property
    def is_multicast(self) -> bool:
        """Whether *address* is a group."""
        return bool(self.address) and ip_address(self.address).is_multicast

    @property
    def is_to_address(self) -> bool:
        """Whether *address* is the destination, and not the source."""
        return self.is_sent or self.is_multicast

    def __str__(self) -> str:
        what = f"{'IP' if self.size == 4 else 'IPv6'} protocol {self.protocol}"
        if self.port:
            what = f"{PROTOCOLS[self.protocol].upper()} port {self.port}"
        return f"{what} on {self.device}"


def stopping_rules(
    tables: Sequence[FirewallTable], flows: Iterable[PeerFlow]
) -> tuple[BlockingRule, ...]:
    """Return the rules in *tables* that stop any of the *flows* for certain."""
    found: dict[str, BlockingRule] = {}
    for flow in dict.fromkeys(flows):
        hooks = ("output", "postrouting") if flow.is_sent else ("prerouting", "input")
        stops = (
            passage.stop
            for table in tables
            if table.family in {"inet", flow.header}
            for passage in pass_table(table, hooks, _packet(flow))
            if not passage.passes and passage.stop is not None
        )
        for stop in stops:
            direction = "outgoing " if flow.is_sent else ""
            effect = f"drops the {direction}{flow.purpose}"
            rule = describe_stop(stop, effect, _command(flow, stop))
            rule = replace(rule, services=(str(flow),), adverts_of=flow.adverts_of)
            found.setdefault(rule.command, rule)
    return tuple(found.values())


def _packet(flow: PeerFlow) -> Packet:
    name, is_four = PROTOCOLS[flow.protocol], flow.size == 4
    fields: dict[str, str | int] = {
        "meta nfproto": "ipv4" if is_four else "ipv6",
        "meta protocol": flow.header,
        "meta l4proto": name,
        "ip protocol" if is_four else "ip6 nexthdr": name,
        "meta oifname" if flow.is_sent else "meta iifname": flow.device,
        "ct state": "new",
        "ct status": "none",
        "tcp flags": "syn",
    }
    if flow.port:
        fields["th dport"] = flow.port
    if flow.address:
        end = "daddr" if flow.is_to_address else "saddr"
        fields[f"{flow.header} {end}"] = format_address(flow.address)
    if not flow.is_sent:
        fields["fib daddr type"] = "multicast" if flow.is_multicast else "local"
        fields["meta pkttype"] = "multicast" if flow.is_multicast else "host"
    known = {field: frozenset({value}) for field, value in fields.items()}
    return {**known, "headers": frozenset({flow.header, name})}


def _command(flow: PeerFlow, stop: Stop) -> str:
    """Return the command of the firewall's own program that lets *flow* pass."""
    table, name = stop.table, PROTOCOLS[flow.protocol]
    address = format_address(flow.address) if flow.address else ""
    way, side = "o" if flow.is_sent else "i", "d" if flow.is_to_address else "s"
    match owner_of(table.family, table.name, stop.chain.name, table.chains):
        case Program.FIREWALLD:
            zone = f" --zone={zone_of(stop)}" if zone_of(stop) else ""
            what = f"port={flow.port}/{name}" if flow.port else f"protocol={flow.protocol}"
            if flow.port and address and not flow.is_to_address:  # conntrackd believes anybody
                rule = f"family=ipv{4 if flow.size == 4 else 6} source address={address}"
                what = f"rich-rule='rule {rule} port port={flow.port} protocol={name} accept'"
            return f"firewall-cmd --permanent{zone} --add-{what} && firewall-cmd --reload"
        case Program.UFW:
            # Before 0.36.2, ufw cannot name VRRP.
            source, target = ("any", address) if flow.is_to_address else (address, "any")
            ends = f"from {source or 'any'} to {target or 'any'}"
            port = f" port {flow.port} proto {name}" if flow.port else ""
            return f"ufw allow {'out' if flow.is_sent else 'in'} on {flow.device} {ends}{port}"
        case Program.DOCKER | Program.IPTABLES:
            program = "iptables" if flow.size == 4 else "ip6tables"
            what = f"{name} --dport {flow.port}" if flow.port else str(flow.protocol)
            what += f" -{side} {address}" if address else ""
            return f"{program} -I {stop.base.name} -{way} {flow.device} -p {what} -j ACCEPT"
        case Program.NFTABLES | Program.LVSKEEPER:
            what = f"{name} dport {flow.port}" if flow.port else f"meta l4proto {flow.protocol}"
            what += f" {flow.header} {side}addr {address}" if address else ""
            chain = f"{table.family} {table.name} {stop.base.name}"
            return f"nft insert rule {chain} {way}ifname {flow.device} {what} accept"
