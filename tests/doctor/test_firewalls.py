"""``doctor`` beside the firewall of the machine."""

import json
import subprocess
import sys

import pytest
from support.kernel.firewall_rule_sets import FIREWALLS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.doctor.findings import Grade
from lvskeeper.doctor.firewalls import firewalls
from lvskeeper.doctor.needs import needs_of
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

KEY = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 80)
SPEC = DirectorSpec(
    virtual_servers=(
        VirtualServerSpec(
            "web", (KEY,), "rr", (RealServerSpec(parse_address("10.0.0.2"), 80, Forward.NAT),)
        ),
    )
)


def examine(name, **settings):
    with empty_namespace():
        for device in ("front", "back"):
            run(f"ip link add {device} type veth peer name {device}1; ip link set {device} up")
        run("ip addr add 10.0.0.1/24 dev back; nft -f -", data=FIREWALLS[name])
        spec = DirectorSpec(virtual_servers=SPEC.virtual_servers, **settings)
        (found,) = firewalls(needs_of(spec, None))
        return found.verdict, found.command


def test_the_daemon_sets_what_plain_nat_needs():
    assert examine("firewalld") == (Grade.OK, "")


@pytest.mark.parametrize(
    ("settings", "command"),
    [
        ({"manage_sysctls": False}, "sysctl -w net.ipv4.vs.conntrack=1"),
        (
            {"sysctls": (("conntrack", 0),)},
            "(remove `conntrack 0` from `ipvs_sysctls`, then lvskeeper reload)",
        ),
    ],
)
def test_plain_nat_where_the_daemon_may_not(settings, command):
    assert examine("firewalld", **settings) == (Grade.PROBLEM, command)


def test_a_rule_that_only_the_administrator_can_change():
    verdict, command = examine("Docker")
    assert verdict is Grade.PROBLEM
    assert command.startswith("iptables -I DOCKER-USER")


PAIR = """
global_defs {
    web_listen 0.0.0.0 9650
    web_allow 10.0.0.50
}
vrrp_instance web {
    interface back
    virtual_router_id 51
    fast_failover
    virtual_ipaddress {
        10.0.0.100
    }
}
state_sync {
    interface back
    address 10.0.0.1
    peer 10.0.0.3
}
"""
CLOSED = "table {} {{\n chain INPUT {{ type filter hook input priority 0; policy drop; }}\n}}"


def commands_for_the_pair(folder):
    (file := folder / "pair.conf").write_text(PAIR)
    words = [sys.executable, "-m", "lvskeeper", "doctor", "-f", file, "--listen", "0", "-o", "json"]
    done = subprocess.run(words, check=False, capture_output=True, text=True)
    findings = json.loads(done.stdout)
    return [it["command"] for it in findings if it["topic"] == "firewall" and it["command"]]


@pytest.mark.parametrize(
    ("rules", "parts"),
    [
        (
            FIREWALLS["firewalld"],
            ("--add-protocol=112", "=3784/udp", "3 port port=3780", "port=9650"),
        ),
        (FIREWALLS["ufw"], ("to 224.0.0.18", "port 3784", "port 3780", "port 9650")),
        (CLOSED.format("inet own"), ("l4proto 112", "dport 3784", "dport 3780", "dport 9650")),
    ],
    ids=["firewalld", "ufw", "nftables"],
)
def test_it_has_a_command_for_all_that_directors_send_each_other(rules, parts, tmp_path):
    with empty_namespace():
        run("ip link add back type veth peer name far; ip link set back up; ip link set far up")
        run("ip link set lo up; ip addr add 10.0.0.1/24 dev back; nft -f -", data=rules)
        commands = commands_for_the_pair(tmp_path)
        assert [sum(part in command for command in commands) for part in parts] == [1] * 4, commands
        if commands[0].startswith("nft"):
            run("; ".join(commands))
            assert commands_for_the_pair(tmp_path) == []
