"""Rules as ``iptables-save`` writes them."""

import pytest

from lvskeeper.core.firewall.blocked import blocking_rules
from lvskeeper.core.firewall.iptables import parse_saved
from lvskeeper.core.firewall.packets import ServicePath
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.units import parse_address

WEB = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 80)
DIRECT = ServicePath(WEB, Forward.DR, "back")
PROXIED = ServicePath(WEB, Forward.NAT, "back", proxied=True)
BASE = ("-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT", "-i lo -j ACCEPT")


def stopping(rules, path=DIRECT, policy="DROP"):
    lines = "\n".join(f"-A INPUT {rule}" for rule in (*BASE, *rules))
    text = (
        f"*filter\n:INPUT {policy} [0:0]\n:FORWARD ACCEPT [0:0]\n:mine - [0:0]\n{lines}\nCOMMIT\n"
    )
    found = blocking_rules(tuple(parse_saved(text, "ip")), [path], frozenset({"front"}))
    return found[0].rule if found else None


@pytest.mark.parametrize(
    ("rule", "passes"),
    [
        ("-p tcp -m tcp --dport 80 -j ACCEPT", True),
        ("-p tcp -m tcp --dport 81 -j ACCEPT", False),
        ("-p tcp -m tcp --dport 79:81 -j ACCEPT", True),
        ("-p tcp -m tcp ! --dport 80 -j ACCEPT", False),
        ('-p tcp -m multiport --dports 22,80 -m comment --comment "-x open" -j ACCEPT', True),
        ("-p udp -m udp --dport 80 -j ACCEPT", False),
        ("-d 198.51.100.0/24 -p tcp -j ACCEPT", True),
        ("! -d 198.51.100.1/32 -p tcp -j ACCEPT", False),
        ("-i fro+ -j ACCEPT", True),
        ("-i back -j ACCEPT", False),
        ("-p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j ACCEPT", True),
        ("-m addrtype --dst-type LOCAL -j ACCEPT", True),
        # Some clients pass, or it is unknown which.
        ("-s 203.0.113.0/24 -j ACCEPT", True),
        ("-p tcp -m set --match-set allowed src -j ACCEPT", True),
        ("-p tcp -m hashlimit --hashlimit-upto 9/sec --hashlimit-name a -j ACCEPT", True),
        ("-p icmp -m icmp --icmp-type 8 -j ACCEPT", False),
        ("-m limit --limit 3/min -j LOG --log-prefix dropped", False),
        ("-j mine", False),
    ],
)
def test_matches(rule, passes):
    assert stopping([rule]) == (None if passes else "policy drop")


def test_rules_keep_their_words():
    reject = "-p tcp -m tcp --dport 80 -j REJECT --reject-with tcp-reset"
    assert stopping([reject], policy="ACCEPT") == reject
    unknown = "-p tcp -m tcp ! --tcp-flags FIN,SYN,RST,ACK SYN -m conntrack --ctstate NEW -j DROP"
    assert stopping([unknown], policy="ACCEPT") is None
    assert stopping([unknown], PROXIED, policy="ACCEPT") == unknown
