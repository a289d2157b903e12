"""Which rule sets stop which services, read from the kernel by nft."""

import functools

import pytest
from support.kernel.firewall_rule_sets import FIREWALLS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.firewall.blocked import blocking_rules
from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.firewall.listing import parse_ruleset
from lvskeeper.core.firewall.packets import ServicePath
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP = parse_address("198.51.100.1")
WEB = ServiceKey(Family.INET, Protocol.TCP, VIP, 80)
FULLNAT = ServicePath(WEB, Forward.NAT, "back")
PROXIED = ServicePath(WEB, Forward.NAT, "back", proxied=True)
UNTRACKED = ServicePath(WEB, Forward.NAT, "back", tracked=False)
DIRECT = ServicePath(WEB, Forward.DR, "back", tracked=False)
SKIPPED = ServicePath(WEB, Forward.DR, "back")
CLIENTS = frozenset({"front"})
ACCEPT_REPLIES = "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"


@functools.cache
def listing(text):
    with empty_namespace():
        run("nft -f -", data=text)
        return run("nft -j list ruleset")


def stopping(text, path, clients=CLIENTS):
    """Return what stops the clients of *path* in the rule set *text*; None if nothing does."""
    found = blocking_rules(parse_ruleset(listing(text)), [path], clients)
    return found[0] if found else None


@pytest.mark.parametrize(
    ("firewall", "path", "rule", "command"),
    [
        ("none", PROXIED, None, None),
        ("firewalld", FULLNAT, None, None),
        ("firewalld", PROXIED, None, None),
        ("firewalld", DIRECT, None, None),
        ("firewalld", SKIPPED, None, None),
        (
            "allow-list", SKIPPED, "drop",
            "nft insert rule inet filter input ip daddr 198.51.100.1 tcp dport 80 accept",
        ),
        ("firewalld", UNTRACKED, "ct state invalid drop", "sysctl -w net.ipv4.vs.conntrack=1"),
        (
            "firewalld, closed", FULLNAT, "iifname front reject with icmpx admin-prohibited",
            "firewall-cmd --permanent --zone=external --add-port=80/tcp && firewall-cmd --reload",
        ),
        ("ufw", FULLNAT, None, None),
        ("ufw", PROXIED, None, None),
        ("ufw", UNTRACKED, "policy drop", "ufw route allow in on back"),
        ("ufw, closed", DIRECT, "policy drop", "ufw allow 80/tcp"),
        ("ufw, closed", PROXIED, "policy drop", "ufw allow 80/tcp"),
        ("Docker", FULLNAT, "policy drop", f"iptables -I DOCKER-USER {ACCEPT_REPLIES}"),
        ("Docker", PROXIED, "policy drop", f"iptables -I DOCKER-USER {ACCEPT_REPLIES}"),
        ("Docker", UNTRACKED, "policy drop", "iptables -I DOCKER-USER -i back -j ACCEPT"),
        ("Docker", DIRECT, None, None),
        ("iptables", FULLNAT, "policy drop", f"iptables -I FORWARD {ACCEPT_REPLIES}"),
        ("iptables", DIRECT, None, None),
        ("allow-list", FULLNAT, None, None),
        (
            "allow-list", PROXIED, "drop",
            "nft insert rule inet filter input ip daddr 198.51.100.1 tcp dport 80 accept",
        ),
    ],
)  # fmt: skip
def test_services_behind_firewalls(firewall, path, rule, command):
    found = stopping(FIREWALLS[firewall], path)
    assert (found and found.rule, found and found.command) == (rule, command)


def test_sentence():
    assert str(stopping(FIREWALLS["Docker"], FULLNAT)) == (
        "`policy drop` of chain ip filter FORWARD (Docker) drops the replies of tcp 198.51.100.1:80"
    )


def test_one_finding_for_all_services():
    others = [
        ServicePath(ServiceKey(Family.INET, Protocol.TCP, VIP, port), Forward.NAT, "back")
        for port in range(1, 6)
    ]
    (found,) = blocking_rules(parse_ruleset(listing(FIREWALLS["Docker"])), others, CLIENTS)
    assert len(found.services) == 5
    assert str(found).endswith(
        "tcp 198.51.100.1:1, tcp 198.51.100.1:2, tcp 198.51.100.1:3 and 2 more"
    )


def allowing(rules, policy="drop"):
    return (
        "table inet f {\n set ports { type inet_service; elements = { 80, 443 }; }\n"
        " set nets { type ipv4_addr; flags interval; elements = { 198.51.100.0/24 }; }\n"
        " map ways { type inet_service : verdict; elements = { 80 : accept, 81 : drop }; }\n"
        f" chain c {{\n  type filter hook input priority 0; policy {policy};\n  {rules}\n }}\n}}\n"
    )


@pytest.mark.parametrize(
    ("rules", "passes"),
    [
        ("", False),
        ("tcp dport 80 accept", True),
        ("tcp dport 81 accept", False),
        ("tcp dport != 81 accept", True),
        ("udp dport 80 accept", False),
        ("tcp dport 79-81 accept", True),
        ("tcp dport @ports accept", True),
        ("ip daddr @nets tcp dport @ports accept", True),
        ("ip daddr 198.51.100.0/24 accept", True),
        ("ip daddr != 198.51.100.0/24 accept", False),
        ("ip6 daddr != 2001:db8::/32 accept", False),
        ("ip daddr . tcp dport { 198.51.100.1 . 80 } accept", True),
        ("ip daddr . tcp dport { 198.51.100.1 . 81 } accept", False),
        ("tcp dport vmap @ways", True),
        ("tcp dport vmap { 80 : drop }; accept", False),
        ("meta l4proto { tcp, udp } accept", True),
        ("meta nfproto ipv6 accept", False),
        ("ct state vmap { established : accept, invalid : drop }", False),
        ("tcp flags & (fin | syn | rst | ack) == syn accept", True),
        ("tcp flags & (fin | syn | rst | ack) != syn accept", False),
        ('iifname { "front", "lo" } accept', True),
        ('iifname "fro*" accept', True),
        ('iifname "wan" accept', False),
        # Some clients pass, which is the administrator's choice.
        ("ip saddr 203.0.113.0/24 accept", True),
        ("tcp dport 80 limit rate 10/second accept", True),
        ("meta mark 7 accept", True),
    ],
)
def test_matches(rules, passes):
    assert (stopping(allowing(rules), DIRECT) is None) is passes


@pytest.mark.parametrize(
    ("rules", "rule"),
    [
        ("tcp dport 80 drop", "tcp dport 80 drop"),
        ("tcp dport { 80, 443 } reject with tcp reset", "tcp dport { 80, 443 } reject"),
        ("ip saddr 203.0.113.0/24 drop", None),
        ("tcp dport 80 limit rate over 10/second drop", None),
        ("ip saddr 203.0.113.0/24 tcp dport 80 accept; tcp dport 80 drop", None),
        ("tcp flags & (fin | syn | rst | ack) != syn ct state new drop", None),
    ],
)
def test_rules_that_drop(rules, rule):
    found = stopping(allowing(rules, "accept"), DIRECT)
    assert (found and found.rule) == rule


def test_a_statement_that_nft_lists_as_text():
    sticky = "table inet f { map seen { type ipv4_addr : mark; flags dynamic; }; }\n"
    rules = allowing("update @seen { ip saddr : meta mark }; tcp dport 80 drop", "accept")
    assert stopping(sticky + rules, DIRECT).rule == "tcp dport 80 drop"


def test_acknowledgement_of_a_cookie():
    """A common rule drops it: conntrack has not seen the SYN."""
    found = stopping(
        allowing("tcp flags & (fin | syn | rst | ack) != syn ct state new drop", "accept"), PROXIED
    )
    assert isinstance(found, BlockingRule)


def test_chain_before_conntrack_has_no_states():
    early = allowing("ct state new drop", "accept").replace(
        "input priority 0", "prerouting priority -300"
    )
    assert stopping(early, FULLNAT) is None


def test_other_families_and_own_tables_do_not_count():
    own = allowing("").replace("inet f", "inet lvskeeper_x")
    six = "table ip6 f {\n chain c {\n  type filter hook input priority 0; policy drop\n }\n}\n"
    assert stopping(own + six, FULLNAT) is None
    path = ServicePath(
        ServiceKey(Family.INET6, Protocol.TCP, parse_address("2001:db8::1"), 80), Forward.DR
    )
    assert stopping(six, path).rule == "policy drop"


def test_clients_from_any_interface():
    assert stopping(allowing('iifname "wan" accept'), DIRECT, frozenset()) is None


@pytest.mark.parametrize("firewall", ["allow-list", "firewalld", "ufw"])
def test_direct_routing_by_mark_is_invalid_while_ipvs_keeps_its_entries(firewall):
    marked = ServiceKey(Family.INET, Protocol.TCP, fwmark=7)
    found = stopping(FIREWALLS[firewall], ServicePath(marked, Forward.DR, "back"))
    assert "after their SYN" in str(found)
    assert "instead of the fwmark" in found.advice
    assert not stopping(FIREWALLS[firewall], ServicePath(marked, Forward.DR, "back", tracked=False))
