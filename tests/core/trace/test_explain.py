"""What the explanation of each cause says, and when it is settled."""

from collections.abc import Iterable
from typing import Any, Final

import pytest
from msgspec.structs import replace

from lvskeeper.core.trace.connections import Connections
from lvskeeper.core.trace.explain import explain, is_settled
from lvskeeper.core.trace.findings import Cause, Explanation
from lvskeeper.core.trace.steps import (
    TCP,
    UDP,
    Endpoint,
    Flag,
    FlowRule,
    IcmpError,
    IpvsConnection,
    Machine,
    Place,
    RuleDrop,
    Step,
    TrackedConnection,
)
from lvskeeper.units import parse_address

SYN, ACK, RST, FIN = Flag.SYN, Flag.ACK, Flag.RST, Flag.FIN
SYN_ACK, DATA = SYN | ACK, Flag.PSH | ACK


def end(text: str) -> Endpoint:
    address, _, port = text.rpartition(":")
    return Endpoint(parse_address(address.strip("[]")), int(port))


CLIENT: Final = "192.0.2.10:40000"
SERVICE: Final = "198.51.100.1:80"
SERVER: Final = "10.1.1.2:8080"
LOCAL: Final = "10.0.0.10:40000"


def step(
    place: Place, device: str, source: str, target: str, flags: Flag = SYN, **more: Any
) -> Step:
    # Later steps of a test have later times: see `seen`
    payload = 100 if flags & Flag.PSH else 0
    fields = {"length": 60 + payload, "payload": payload} | more
    return Step(
        0, place, device, end(source), end(target), fields.pop("protocol", TCP), flags, **fields
    )


def received(flags: Flag = SYN, source: str = CLIENT, target: str = SERVICE, **more: Any) -> Step:
    """A packet of the client."""
    return step(Place.RECEIVED, "front", source, target, flags, **more)


def forwarded(flags: Flag = SYN, source: str = LOCAL, target: str = SERVER, **more: Any) -> Step:
    """A packet to the real server, with FULLNAT unless addresses are given."""
    return step(Place.SENT, "back", source, target, flags, client_port=40000, **more)


def replied(flags: Flag = SYN_ACK, source: str = SERVER, target: str = LOCAL, **more: Any) -> Step:
    return step(Place.RECEIVED, "back", source, target, flags, **more)


def answered(
    flags: Flag = SYN_ACK, source: str = SERVICE, target: str = CLIENT, **more: Any
) -> Step:
    return step(Place.SENT, "front", source, target, flags, **more)


def dropped(of: Step, reason: str, function: str) -> Step:
    return replace(of, place=Place.DROPPED, reason=reason, function=function)


def to_client(of: Step, kind: int, code: int) -> Step:
    """An ICMP error of this machine about a packet of the client."""
    error = IcmpError(parse_address("192.0.2.1"), kind, code)
    return replace(of, place=Place.SENT, error=error)


def complaint(of: Step, kind: int, code: int, sender: str = "10.1.1.2") -> Step:
    """An ICMP error of another host about a packet to the real server."""
    error = IcmpError(parse_address(sender), kind, code)
    return replace(of, place=Place.RECEIVED, error=error, client_port=0)


def verdict(of: Step, chain: str, rule: str = "", **more: Any) -> RuleDrop:
    family, table, name = chain.split()
    return RuleDrop(0, of.source, of.target, of.protocol, family, table, name, rule, **more)


HANDSHAKE: Final = (received(), forwarded(), replied(), answered(), received(ACK), forwarded(ACK))


def follow(news: Iterable[Any]) -> Connections:
    """Return the connections after *news*, which come one second apart."""
    connections = Connections(end(CLIENT).address)
    for number, one in enumerate(news):
        match one:
            case Step():
                connections.add(replace(one, at=float(number)))
            case RuleDrop():
                connections.add_verdict(replace(one, at=float(number)))
            case IpvsConnection():
                connections.enter(one)
            case TrackedConnection():
                connections.track(one)
    return connections


def seen(*news: Any, machine: Machine | None = None) -> Explanation:
    (found,) = follow(news)
    return explain(found, machine or Machine())


FILTER: Final = frozenset({"INPUT", "FORWARD", "DOCKER", "DOCKER-USER"})
BIG: Final = received(DATA, length=1500)
DIRECT: Final = forwarded(SYN, CLIENT, SERVICE)
IPVS: Final = IpvsConnection(TCP, end(CLIENT), end(SERVICE), end("10.0.0.50:80"), "SYN_RECV")
TRACKED: Final = TrackedConnection(
    TCP, end(CLIENT), end(SERVICE), end(SERVER), end(LOCAL), replied=False
)
PACKET: Final = received(Flag(0), protocol=UDP)
SENT_PACKET: Final = forwarded(Flag(0), protocol=UDP)
IDLE: Final = Machine(idle_services=frozenset({end(SERVICE)}))
FLOWS: Final = Machine(
    flow_rules=(FlowRule("inet", "firewalld", "filter_FORWARD", 7, frozenset({"filter_FORWARD"})),)
)

DOCKER: Final = (
    "SYN from 192.0.2.10:40000 to 198.51.100.1:80 reached front; was sent to 10.1.1.2:8080 on back;"
    " the reply was dropped by policy drop of chain ip filter FORWARD (Docker)."
)
CASES: Final = {
    "request filtered": (
        (received(), verdict(received(), "ip filter INPUT", passed=("INPUT",))),
        Cause.FILTERED,
        "the client's SYN was dropped by policy drop of chain ip filter INPUT (iptables)",
        "iptables -I INPUT -p tcp -d 198.51.100.1 --dport 80 -j ACCEPT",
    ),
    "reply filtered": (
        (
            received(), forwarded(), replied(),
            verdict(replied(), "ip filter FORWARD", passed=("FORWARD",), chains=FILTER),
            dropped(replied(), "NETFILTER_DROP", "nft_do_chain"),
        ),
        Cause.FILTERED,
        DOCKER,
        "iptables -I DOCKER-USER -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
    ),
    "rule that nftables did not report": (
        (received(), dropped(received(), "NETFILTER_DROP", "nft_do_chain")),
        Cause.FILTERED, "the client's SYN was dropped by a rule of nftables", "nft list ruleset",
    ),
    "rule of lvskeeper": (
        (
            received(),
            verdict(received(), "inet lvskeeper_vrrp input", "ip daddr 198.51.100.1 drop"),
        ),
        Cause.OWN_RULE, "`no_accept` or `vrrp_strict` closes all ports without a service",
        "(remove the keyword, or add a virtual server for this port)",
    ),
    "legacy iptables": (
        (
            received(), forwarded(), replied(), Machine(legacy_tables=("filter",)),
            dropped(replied(), "NETFILTER_DROP", "nf_hook_slow"),
        ),
        Cause.LEGACY_FILTER, "the reply was dropped by a rule of iptables-legacy",
        "iptables-legacy -nvL FORWARD",
    ),
    "conntrack full": (
        (
            received(), dropped(received(), "NETFILTER_DROP", "nf_hook_slow"),
            Machine(conntrack_full=True),
        ),
        Cause.CONNTRACK_FULL, "because the table of conntrack is full", "nf_conntrack_max",
    ),
    "rp_filter": (
        (received(), dropped(received(), "IP_RPFILTER", "ip_rcv_finish_core.constprop.0")),
        Cause.RP_FILTER, "the route to 192.0.2.10 does not lead through front",
        "sysctl -w net.ipv4.conf.front.rp_filter=2",
    ),
    "no route to the client": (
        (received(), forwarded(), replied(), dropped(replied(), "NOT_SPECIFIED", "ip_error")),
        Cause.NO_ROUTE, "the reply was dropped: this machine has no route to 192.0.2.10",
        "ip route add 192.0.2.10 via GATEWAY",
    ),
    "no route to the server": (
        (
            received(), dropped(received(), "NOT_SPECIFIED", "ip_vs_nat_xmit"),
            to_client(received(), 3, 1), IPVS,
        ),
        Cause.NO_ROUTE, "no route to 10.0.0.50", "ip route add 10.0.0.50",
    ),
    "silent next hop": (
        (received(), dropped(forwarded(), "NEIGH_FAILED", "neigh_invalidate")),
        Cause.SILENT_NEXT_HOP, "the next hop to 10.1.1.2 on back does not answer ARP",
        "ip route get 10.1.1.2",
    ),
    "MTU": (
        (
            *HANDSHAKE, BIG, to_client(BIG, 3, 4),
            dropped(BIG, "NOT_SPECIFIED", "ip_vs_nat_xmit"),
        ),
        Cause.MTU, "the client's data has 1500 bytes, more than the MTU of back",
        "ip link set back mtu 1500",
    ),
    "closed port": (
        (received(), dropped(received(), "NO_SOCKET", "tcp_v4_rcv"), answered(RST | ACK)),
        Cause.CLOSED_PORT, "it has no service 198.51.100.1:80", "lvskeeper status",
    ),
    "no real server": (
        (
            received(), dropped(received(), "NETFILTER_DROP", "nf_hook_slow"),
            to_client(received(), 3, 3), IDLE,
        ),
        Cause.NO_SERVER, "has no real server that takes new connections", "lvskeeper explain vs",
    ),
    "silent server": (
        (received(), forwarded(), received(), forwarded()),
        Cause.SILENT_SERVER, "the client sent its SYN 2 times: 10.1.1.2:8080 is silent",
        "on 10.1.1.2: ip route get 10.0.0.10",
    ),
    "silent server behind SYN cookies": (
        (
            received(), answered(), received(ACK), forwarded(), received(ACK),
            verdict(received(ACK), "inet lvskeeper syn4", "synproxy mss 1460"),
            dropped(received(ACK), "NETFILTER_DROP", "nft_do_chain"),
        ),
        Cause.SILENT_SERVER, "answered with a SYN cookie; was sent to 10.1.1.2:8080 on back; no",
        "on 10.1.1.2",
    ),
    "reply filtered behind SYN cookies": (
        (
            received(), answered(), received(ACK), forwarded(), received(ACK),
            verdict(received(ACK), "inet lvskeeper syn4", "synproxy mss 1460"),
            dropped(received(ACK), "NETFILTER_DROP", "nf_hook_slow"), replied(),
            verdict(replied(), "ip filter FORWARD", passed=("FORWARD",), chains=FILTER),
        ),
        Cause.FILTERED, "the reply was dropped by policy drop of chain ip filter FORWARD (Docker)",
        "iptables -I DOCKER-USER",
    ),
    "refused behind SYN cookies": (
        (
            received(), answered(), received(ACK), forwarded(), replied(RST | ACK),
            verdict(received(ACK), "inet lvskeeper syn4", "synproxy mss 1460"),
            dropped(received(ACK), "NETFILTER_DROP", "nft_do_chain"),
        ),
        Cause.REFUSED, "10.1.1.2:8080 refused it (RST)", "on 10.1.1.2: ss",
    ),
    "a local program": (
        (received(), answered(), received(ACK), received(DATA), answered(DATA)),
        Cause.WORKS, "front; went to a program on this machine; the client got data", "",
    ),
    "a local program that hangs": (
        (received(), answered(), received(ACK), received(DATA), answered(ACK)),
        Cause.SILENT_SERVER, "the program has not answered the client's data", "ss -tanp",
    ),
    "a local program that closes": (
        (received(), answered(), received(ACK), answered(FIN | ACK)),
        Cause.WORKS, "the program accepted the connection and closed it without data", "",
    ),
    "only a handshake with this machine": (
        (received(), answered(), received(ACK)),
        Cause.UNFINISHED, "was answered by this machine; the connection is open", "",
    ),
    "a local program that replies from another address": (
        (PACKET, answered(Flag(0), "198.51.100.2:80", protocol=UDP)),
        Cause.NOT_TRANSLATED, "let the program listen on 198.51.100.1:80", "",
    ),
    "DR without the virtual address": (
        (received(), DIRECT, received(), DIRECT, IPVS),
        Cause.SILENT_SERVER, "sent to 10.0.0.50:80 on back; no reply came through this director",
        "on 10.0.0.50: ip addr add 198.51.100.1/32 dev lo",
    ),
    "refused by the server": (
        (received(), forwarded(), replied(RST | ACK), answered(RST | ACK)),
        Cause.REFUSED, "10.1.1.2:8080 refused it (RST)", "on 10.1.1.2: ss -tlnp sport = :8080",
    ),
    "refused by the server's firewall": (
        (received(), forwarded(), complaint(forwarded(), 3, 13)),
        Cause.REFUSED, "a firewall on 10.1.1.2 refused it", "on 10.1.1.2: nft list ruleset",
    ),
    "server out of reach of a router": (
        (received(), forwarded(), complaint(forwarded(), 3, 1, "10.0.0.254")),
        Cause.NO_ROUTE, "10.0.0.254 cannot reach 10.1.1.2:8080", "on 10.0.0.254: ip route add",
    ),
    "flowtable": (
        (*HANDSHAKE, received(DATA), forwarded(DATA), replied(DATA), answered(DATA, SERVER), FLOWS),
        Cause.FLOWTABLE, "with the source 10.1.1.2:8080 instead of 198.51.100.1:80: a flowtable",
        "NftablesFlowtable=off",
    ),
    "reply that IPVS does not translate": (
        (received(), forwarded(), replied(), answered(source=SERVER)),
        Cause.NOT_TRANSLATED, "IPVS did not translate it", "",
    ),
    "application without an answer": (
        (*HANDSHAKE, received(DATA), forwarded(DATA), replied(ACK), answered(ACK)),
        Cause.SILENT_SERVER, "10.1.1.2:8080 has not answered the client's data", "on 10.1.1.2: ss",
    ),
    "works": (
        (*HANDSHAKE, received(DATA), forwarded(DATA), replied(DATA), answered(DATA)),
        Cause.WORKS, "the client got data: this connection works", "",
    ),
    "works after a drop": (
        (
            received(), dropped(received(), "QDISC_DROP", "sch_direct_xmit"), *HANDSHAKE,
            received(DATA), forwarded(DATA), replied(DATA), answered(DATA),
        ),
        Cause.WORKS, "this connection works", "",
    ),
    "works with DR": (
        (received(), DIRECT, received(ACK), forwarded(ACK, CLIENT, SERVICE), IPVS),
        Cause.WORKS, "was sent to 10.0.0.50:80 on back; the server answers the client directly", "",
    ),
    "works with TUN": (
        (
            received(), forwarded(SYN, CLIENT, SERVICE, tunnel=parse_address("10.0.0.50")),
            received(ACK),
        ),
        Cause.WORKS, "was sent to 10.0.0.50:80 through a tunnel on back", "",
    ),
    "works with UDP": (
        (
            PACKET, SENT_PACKET, replied(Flag(0), protocol=UDP), answered(Flag(0), protocol=UDP),
        ),
        Cause.WORKS, "UDP packet from 192.0.2.10:40000 to 198.51.100.1:80 reached front", "",
    ),
    "UDP without a reply": (
        (PACKET, SENT_PACKET), Cause.SILENT_SERVER, "right only for protocols without replies",
        "on 10.1.1.2",
    ),
    "UDP with DR": (
        (PACKET, forwarded(Flag(0), CLIENT, SERVICE, protocol=UDP)),
        Cause.ONE_WAY, "the server answers the client directly", "",
    ),
    "UDP refused": (
        (PACKET, SENT_PACKET, complaint(SENT_PACKET, 3, 3)),
        Cause.REFUSED, "10.1.1.2 refused it (ICMP: port unreachable)", "ss -ulnp",
    ),
    "only conntrack, silent server": (
        (TRACKED,),
        Cause.SILENT_SERVER, "no reply of 10.1.1.2:8080 has arrived", "",
    ),
    "only conntrack, works": (
        (replace(TRACKED, replied=True, assured=True),),
        Cause.WORKS, "10.1.1.2:8080 has answered, and the client went on", "",
    ),
    "only conntrack, lost reply": (
        (replace(TRACKED, replied=True),),
        Cause.UNKNOWN, "but the client did not go on", "ip route get 192.0.2.10",
    ),
    "no eBPF, no route": (
        (received(), Machine(packets_seen=False)),
        Cause.UNKNOWN,
        "without eBPF it does not show why",
        "ip route get 198.51.100.1; ip route get 192.0.2.10",
    ),
    "only counters, rp_filter": (
        (received(), Machine(reverse_path_drops=3)),
        Cause.RP_FILTER, "rp_filter has dropped packets in the meantime", "rp_filter=2",
    ),
}  # fmt: skip


@pytest.mark.parametrize(("news", "cause", "text", "command"), CASES.values(), ids=CASES)
def test_each_cause_is_named_with_its_command(
    news: tuple[Any, ...], cause: Cause, text: str, command: str
) -> None:
    machine = next((one for one in news if isinstance(one, Machine)), None)
    said = seen(*news, machine=machine)
    assert said.cause is cause, said.text
    assert text in said.text
    assert command in said.command


def test_silence_is_a_cause_only_after_the_client_has_repeated_its_packet() -> None:
    (found,) = follow([received(), forwarded()])
    said = explain(found, Machine())
    assert not is_settled(found, said, now=1.8)
    assert is_settled(found, said, now=4.1)


def test_a_refusal_is_reported_at_once() -> None:
    (found,) = follow([received(), forwarded(), replied(RST), answered(RST)])
    said = explain(found, Machine())
    assert not is_settled(found, said, now=3.1), "something may follow at once"
    assert is_settled(found, said, now=3.6)


def test_a_port_that_is_used_again_is_another_connection() -> None:
    again = (*HANDSHAKE, received(DATA), answered(DATA), received(FIN | ACK), answered(FIN | ACK))
    assert len(list(follow([*again, received()]))) == 2


def test_connections_to_other_services_are_left_out() -> None:
    chosen = Connections(end(CLIENT).address, frozenset({Endpoint(end(SERVICE).address, 443)}))
    chosen.add(received())
    assert not list(chosen)
    chosen.add(received(target="198.51.100.1:443"))
    assert len(list(chosen)) == 1


def test_an_open_connection_is_not_complete() -> None:
    (found,) = follow([received(ACK)])
    assert not found.complete


def test_a_connection_is_complete_if_conntrack_was_read_before_its_first_packet() -> None:
    connections = Connections(end(CLIENT).address)
    ends = end(CLIENT), end(SERVICE), end(SERVER), end(LOCAL)
    connections.track(TrackedConnection(TCP, *ends, replied=True))
    connections.add(replace(received(), at=7.0))
    (found,) = connections
    assert (found.complete, found.began) == (True, 7.0)


def test_a_server_whose_arp_requests_are_filtered_is_not_blamed() -> None:
    machine = Machine(filtered_servers={end(SERVER).address: "third"})
    said = seen(received(), forwarded(), machine=machine)
    assert said.cause is Cause.RP_FILTER
    assert said.command == "sysctl -w net.ipv4.conf.third.rp_filter=2"
