"""Explains why a packet was dropped on the director, or refused with an ICMP error."""

from typing import Final

from lvskeeper.core.firewall.programs import Program, owner_of
from lvskeeper.core.trace import advice
from lvskeeper.core.trace.findings import Cause, Finding
from lvskeeper.core.trace.own_rules import explain_own_rule
from lvskeeper.core.trace.path import Path
from lvskeeper.core.trace.steps import TCP, Endpoint, Flag, IcmpError, Machine, RuleDrop, Step
from lvskeeper.units import Address, format_address

_RULES: Final = "nft_do_chain"
"""The kernel's function that drops what a rule of nftables does not accept."""
_NO_ROUTE: Final = frozenset({"IP_INNOROUTES", "IP_OUTNOROUTES"})
_NO_ROUTE_FUNCTIONS: Final = ("ip_error", "ip6_pkt_drop", "ip6_pkt_discard", "ip_vs_")
"""``ip_vs_nat_xmit`` and the like also drop large packets, which an ICMP error reports."""
_NEIGHBOUR: Final = frozenset({"NEIGH_FAILED", "NEIGH_CREATEFAIL", "NEIGH_DEAD"})
_NEIGHBOUR_FUNCTIONS: Final = ("neigh_", "ndisc_")
"""For IPv6, Linux 6.18 gives no reason."""
_TOO_BIG: Final = {4: (3, 4), 16: (2, 0)}
"""Type and code of ICMP errors, by the length of an address."""
_REFUSING: Final = {4: frozenset({(3, 2), (3, 3)}), 16: frozenset({(1, 4)})}
_PROHIBITED: Final = {4: frozenset({(3, 9), (3, 10), (3, 13)}), 16: frozenset({(1, 1), (1, 5)})}


def name(step: Step | None) -> str:
    """Return what a packet is: ``SYN``, ``data``."""
    if step is None or step.protocol != TCP or step.error:
        return "packet"
    if step.payload:
        return "data"
    for flag in (Flag.RST, Flag.SYN, Flag.FIN, Flag.ACK):
        if step.flags & flag:
            return "SYN-ACK" if step.flags & (Flag.SYN | Flag.ACK) == 18 else flag.name or ""
    return "packet"


def filtered(path: Path, verdict: RuleDrop, machine: Machine) -> Finding:
    """Explain a drop by a rule or policy of nftables."""
    program = owner_of(verdict.family, verdict.table, verdict.chain, verdict.chains)
    chain = f"chain {verdict.family} {verdict.table} {verdict.chain} ({program.value})"
    by = f"the rule `{verdict.rule}` of {chain}" if verdict.rule else f"policy drop of {chain}"
    home = path.comes_back(verdict.source, verdict.target)
    ends = verdict.source, verdict.target
    before = (
        step for step in path.steps if (step.source, step.target) == ends and step.at <= verdict.at
    )
    what = "the reply" if home else f"the client's {name(next(before, None))}"
    text = f"{what} was dropped by {by}"
    if program is Program.LVSKEEPER:
        why, command = explain_own_rule(verdict)
        return Finding(Cause.OWN_RULE, f"{why}, so {text}" if why else text, command)
    command = advice.firewall(path, verdict, program, machine, home=home)
    return Finding(Cause.FILTERED, text, command)


def dropped(path: Path, lost: Step, machine: Machine) -> Finding:
    """Explain a drop that no verdict of nftables explains."""
    home = path.comes_back(lost.source, lost.target)
    what = "the reply" if home else f"the client's {name(lost)}"
    function = lost.function.split(".")[0]
    if lost.reason == "NETFILTER_DROP":
        return _by_netfilter(path, what, function, machine)
    if lost.reason == "IP_RPFILTER":
        return Finding(
            Cause.RP_FILTER,
            f"{what} was dropped by rp_filter, because the route to"
            f" {format_address(lost.source.address)} does not lead through {lost.device}",
            advice.rp_filter(lost.device),
        )
    if lost.reason == "NO_SOCKET":
        return closed(path.service)
    server = path.server.address if path.server else lost.target.address
    target = path.client.address if home else server
    return _on_its_way(path, lost, what, target) or Finding(
        Cause.DROPPED,
        f"{what} was dropped by the kernel on {lost.device or 'its way'}:"
        f" {lost.reason or 'no reason given'} in {function or 'an unknown function'}",
        final=False,
    )


def _on_its_way(path: Path, lost: Step, what: str, target: Address) -> Finding | None:
    """Explain a drop because of the next hop, the MTU or a missing route to *target*."""
    if lost.reason in _NEIGHBOUR or lost.function.startswith(_NEIGHBOUR_FUNCTIONS):
        protocol = "ARP" if len(target) == 4 else "neighbour discovery"
        return Finding(
            Cause.SILENT_NEXT_HOP,
            f"{what} was dropped, because the next hop to {format_address(target)} on"
            f" {lost.device} does not answer {protocol}",
            advice.next_hop(target),
        )
    errors = [step.error for step in (*path.refusals, *path.rebukes)]
    if lost.reason == "PKT_TOO_BIG" or any(map(is_too_big, errors)):
        return too_big(path, what, lost)
    if lost.reason in _NO_ROUTE or lost.function.startswith(_NO_ROUTE_FUNCTIONS):
        return no_route(what, target)
    return None


def _by_netfilter(path: Path, what: str, function: str, machine: Machine) -> Finding:
    if function == _RULES:
        return Finding(
            Cause.FILTERED,
            f"{what} was dropped by a rule of nftables, which did not report the rule",
            "nft list ruleset",
            final=False,
        )
    if machine.conntrack_full:
        return Finding(
            Cause.CONNTRACK_FULL,
            f"{what} was dropped, because the table of conntrack is full",
            advice.CONNTRACK,
        )
    if path.service in machine.idle_services and not path.forwarded:
        return no_server(path.service)
    if machine.legacy_tables:
        return Finding(
            Cause.LEGACY_FILTER,
            f"{what} was dropped by a rule of iptables-legacy",
            advice.legacy(path.service, home=what == "the reply"),
        )
    return Finding(
        Cause.DROPPED, f"{what} was dropped by netfilter, but by no rule of nftables", final=False
    )


def rejected(path: Path, error: IcmpError, machine: Machine) -> Finding | None:
    """Explain an ICMP error that this machine sent to the client."""
    what = f"the client's {name(path.arrived[-1] if path.arrived else None)}"
    if is_too_big(error):
        return too_big(path, what, path.refusals[0])
    if path.service in machine.idle_services:
        return no_server(path.service)
    if _meaning(error) in _REFUSING[len(error.sender)]:
        return closed(path.service)
    if path.forwarded:
        return None
    return no_route(what, (path.server or path.service).address)


def refused(path: Path, error: IcmpError) -> Finding:
    """Explain an ICMP error that another host sent to this machine."""
    sender, server = format_address(error.sender), path.server
    if is_too_big(error):
        return too_big(path, "the client's packet", path.complaints[-1], f" beyond {sender}")
    if _meaning(error) in _REFUSING[len(error.sender)]:
        text = f"{sender} refused it (ICMP: port unreachable)"
        return Finding(Cause.REFUSED, text, advice.listening(server, path.connection.protocol))
    if _meaning(error) in _PROHIBITED[len(error.sender)]:
        text = f"a firewall on {sender} refused it (ICMP: administratively prohibited)"
        return Finding(Cause.REFUSED, text, f"on {sender}: nft list ruleset")
    what = f"type {error.kind}, code {error.code}"
    route = advice.route(server.address) if server else ""
    text = f"{sender} cannot reach {server or 'the real server'} (ICMP {what})"
    return Finding(Cause.NO_ROUTE, text, f"on {sender}: {route}" if route else "")


def is_too_big(error: IcmpError | None) -> bool:
    """Return whether *error* says that a packet exceeds the MTU."""
    return error is not None and _meaning(error) == _TOO_BIG[len(error.sender)]


def too_big(path: Path, what: str, packet: Step, where: str = "") -> Finding:
    """Explain a packet that exceeds the MTU of its path."""
    home = path.comes_back(packet.source, packet.target)
    out = path.answers if home else path.forwarded
    device = out[0].device if out else ""
    location = where or (f" of {device}" if device else "")
    return Finding(
        Cause.MTU,
        f"{what} has {packet.length} bytes, more than the MTU{location}",
        advice.mtu(device, packet.length) if device and not where else "",
    )


def no_route(what: str, target: Address) -> Finding:
    """Explain a packet without a route."""
    text = f"{what} was dropped: this machine has no route to {format_address(target)}"
    return Finding(Cause.NO_ROUTE, text, advice.route(target))


def closed(service: Endpoint) -> Finding:
    """Explain a packet to an address or port without a service."""
    text = f"this machine refused it: it has no service {service}"
    return Finding(Cause.CLOSED_PORT, text, "lvskeeper status")


def no_server(service: Endpoint) -> Finding:
    """Explain a packet to a service whose real servers are all down."""
    text = f"this machine refused it: {service} has no real server that takes new connections"
    return Finding(Cause.NO_SERVER, text, f"lvskeeper explain vs {service}")


def _meaning(error: IcmpError) -> tuple[int, int]:
    return error.kind, error.code
