"""``doctor`` beside the firewall of the machine."""

import pytest
from support.kernel.firewall_rule_sets import FIREWALLS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.doctor.findings import Grade
from lvskeeper.doctor.firewalls import firewalls
from lvskeeper.doctor.needs import needs_of
from lvskeeper.units import parse_address

pytestmark = pytest.mark.root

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
