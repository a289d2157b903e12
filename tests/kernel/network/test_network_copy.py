"""What the kernel refuses, tried in a copy of the network."""

import pytest
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route
from lvskeeper.kernel.netlink.rtnetlink_changes import AddAddress, AddRoute
from lvskeeper.kernel.network.network_copy import refused_in_copy
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP = HeldAddress(parse_address("192.0.2.100"), 24, "one")


def route(destination: str, gateway: str) -> AddRoute:
    return AddRoute(Route(parse_address(destination), 24, gateway=parse_address(gateway)))


def test_it_finds_what_the_kernel_refuses_and_changes_nothing() -> None:
    with empty_namespace():
        run("ip link add one type veth peer two")
        run("ip link set two up")
        run("ip link set one up")
        run("ip address add 192.0.2.1/24 dev one")
        run("ip address add 192.0.2.100/24 dev one")
        before = run("ip -o address")
        good = [AddAddress(VIP), route("203.0.113.0", "192.0.2.9")]
        other_scope = AddAddress(HeldAddress(parse_address("192.0.2.101"), 24, "one", scope=253))
        unreachable = route("203.0.114.0", "198.51.100.9")
        tried = [*good, other_scope, unreachable]
        refused = refused_in_copy(tried, {"one"}, {VIP.address})
        assert [one.change for one in refused] == [other_scope, unreachable]
        assert refused[1].reason == "Network is unreachable"
        assert run("ip -o address") == before
