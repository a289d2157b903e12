"""Check the firewalls of this machine: which rules stop clients, or the other directors."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from ipaddress import ip_address, ip_network
from itertools import product

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.firewall.listing import FirewallTable
from lvskeeper.core.firewall.peers import PeerFlow, stopping_rules
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.core.vrrp.served_ports import Port, is_admin_port
from lvskeeper.daemon.director.base.desired_ruleset import copies_nat
from lvskeeper.daemon.director.rules.service_paths import find_blocking, needs_tracking, read_ways
from lvskeeper.daemon.runtime.peer_flows import device_to, flows_of
from lvskeeper.doctor.findings import Finding, Needs, ok, problem, warning
from lvskeeper.doctor.local_programs import checked_ports, service_listeners
from lvskeeper.doctor.virtual_addresses import is_gateway
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.firewalls import read_firewalls
from lvskeeper.kernel.system.sysctls import CONNTRACK, read_number
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import NO_ADDRESS, Address


def firewalls(needs: Needs) -> Iterator[Finding]:
    """Yield the rules of other programs that stop all clients of a service, or a peer's packets."""
    if needs.director is None and not needs.own_packets and needs.web is None:
        return
    try:
        tables = asyncio.run(read_firewalls())
        of_clients = _of_clients(needs, tables)
        of_peers = stopping_rules(tables, flows_of(needs.own_packets)) if tables else ()
        of_programs = _of_programs(needs, tables)
        of_scrapes = stopping_rules(tables, _scrapes(needs)) if tables else ()
    except OperatorError as error:
        if error.status is not ExitStatus.UNSUPPORTED:
            yield warning("firewall", error.message, f"({error.hint})" if error.hint else "")
        return
    for kind, rules in ((ProblemKind.FIREWALL, of_clients), (ProblemKind.PEER_FIREWALL, of_peers)):
        for rule in rules:
            yield problem("firewall", str(rule), rule.command).about(kind, rule.chain)
    for rule in (*of_programs, *of_scrapes):  # the firewall may close these ports on purpose
        yield warning("firewall", str(rule), rule.command)
    if not tables:
        yield ok("firewall", "no rules of other programs")
    elif not (of_clients or of_peers or of_programs or of_scrapes):
        names = ", ".join(f"{table.family} {table.name}" for table in tables)
        yield ok("firewall", f"found no rule against {_tested(needs)} in the tables {names}")


def _tested(needs: Needs) -> str:
    """Return whose packets have been followed through the rules."""
    senders = []
    if needs.director:
        senders.append("clients")
    if needs.own_packets:
        senders.append("other directors")
    return " or ".join(senders) or "scrapes"


def _of_clients(needs: Needs, tables: tuple[FirewallTable, ...]) -> tuple[BlockingRule, ...]:
    if (spec := needs.director) is None:
        return ()
    ways = read_ways(spec)
    # The daemon sets this sysctl if a service needs it, so it need not have its value yet.
    tracked = read_number(CONNTRACK.name) == 1
    if needs.manages_sysctls and ("conntrack", 0) not in spec.sysctls:
        tracked = tracked or bool(needs.fullnat) or copies_nat(spec)
        tracked = tracked or needs_tracking(spec, tables, ways)
    return find_blocking(spec, tables, ways, tracked=tracked)


def _of_programs(needs: Needs, tables: tuple[FirewallTable, ...]) -> tuple[BlockingRule, ...]:
    """Return the rules that close the checked ports at the VIPs, or every port that listens."""
    places = [place for place in needs.vips if place.device not in {"", "lo"}]
    vips = [place.address for place in places]
    if needs.director is not None or not tables or not vips or is_gateway(vips):
        return ()
    listeners = service_listeners(needs)
    flows: defaultdict[Port, set[PeerFlow]] = defaultdict(set)
    for found, place in product(listeners, places):
        if found.covers(place.address):
            protocol = Protocol.UDP if found.port.is_udp else Protocol.TCP
            size = len(place.address)
            flow = PeerFlow("clients", protocol, found.port.number, size, NO_ADDRESS, place.device)
            flows[found.port].add(flow)
    closed = [port for port in flows if all(stopping_rules(tables, [flow]) for flow in flows[port])]
    checked = (port for port in checked_ports(needs) if not is_admin_port(port, vips, listeners))
    needed = [port for port in checked if port in closed]
    if not needed and len(closed) == len(flows):
        needed = closed
    return stopping_rules(tables, sorted(flow for port in needed for flow in flows[port]))


def _scrapes(needs: Needs) -> Iterator[PeerFlow]:
    """Yield a request to ``web_listen`` from each network of ``web_allow``."""
    if (web := needs.web) and not (own := ip_address(web.address)).is_loopback:
        clients = (ip_network(text) for text in web.allowed)
        for network in clients:
            first = Address(network.network_address.packed)
            if (own.version == 6 or network.version == 4) and (device := device_to(first)):
                client = first if network.num_addresses == 1 else NO_ADDRESS
                yield PeerFlow("requests", Protocol.TCP, web.port, len(first), client, device)
