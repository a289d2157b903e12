"""Requests to kernels that refuse attributes which they do not know, as Linux 2.6.32 does."""

from collections.abc import Iterator
from typing import final

import pytest
from support.kernel.old_kernel import spoil_unknown
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route, Rule
from lvskeeper.kernel.netlink.channel import open_route_socket
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import (
    AddAddress,
    AddMacvlan,
    AddRoute,
    AddRule,
    DeleteRule,
)
from lvskeeper.units import Address, parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP, VIP6, THERE = map(parse_address, ("192.0.2.100", "2001:db8::100", "198.51.100.0"))
RULE = Rule(4, 100, table=200)


@final
class OldSocket:
    """An rtnetlink socket whose kernel knows the attributes of Linux 2.6.32 only."""

    def __init__(self) -> None:
        self._socket = open_route_socket()
        self.sent = 0

    def send(self, data: bytes) -> None:
        self.sent += 1
        self._socket.send(spoil_unknown(data))

    def recv(self) -> bytes:
        return self._socket.recv()

    def close(self) -> None:
        self._socket.close()


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link add eth0 type veth peer name far0; ip link set eth0 up; ip link set far0 up")
        run("ip link set lo up")
        yield


def test_unknown_attributes_are_tried_once_and_then_left_out() -> None:
    made = OldSocket()
    with RouteClient(lambda: made) as client:
        first = [
            AddAddress(HeldAddress(VIP, 32, "eth0")),
            AddAddress(HeldAddress(VIP6, 128, "eth0")),
            # Refused at first as well, because the kernel lacks its source
            AddRoute(Route(THERE, 24, device="eth0", source=VIP)),
            AddRule(RULE),
        ]
        assert client.apply(first) == ()
        assert "192.0.2.100/32" in run("ip addr show dev eth0")
        assert "nodad" in run("ip addr show dev eth0")
        assert "src 192.0.2.100" in run("ip route show 198.51.100.0/24")
        assert RULE in client.rules()
        before = made.sent
        many = [Address(VIP[:-1] + bytes((number,))) for number in range(1, 100)]
        changes = [AddAddress(HeldAddress(each, 32, "eth0")) for each in many]
        assert client.apply([*changes, DeleteRule(RULE)]) == ()
        assert made.sent == before + 1
        assert RULE not in client.rules()


def test_devices_are_deleted_without_groups() -> None:
    with RouteClient(OldSocket) as client:
        names = ["vrrp.1", "vrrp.2"]
        macs = [bytes((2, 0, 0, 0, 0, number)) for number in (1, 2)]
        made = [AddMacvlan(name, "eth0", mac) for name, mac in zip(names, macs, strict=True)]
        assert client.apply(made) == ()
        assert client.delete_links([*names, "nowhere0"]) == ()
        assert not {link.name for link in client.links()} & set(names)


def test_an_invalid_change_does_not_make_a_new_kernel_old() -> None:
    with RouteClient() as client:
        (refusal,) = client.apply([AddAddress(HeldAddress(VIP, 77, "eth0"))])
        assert refusal.reason == "Invalid argument"
        unrouted = HeldAddress(VIP6, 128, "eth0", flags=0x200)
        assert client.apply([AddAddress(unrouted)]) == ()
        assert "noprefixroute" in run("ip addr show dev eth0")


def test_a_rule_that_the_kernel_lacks_is_refused_with_a_hint() -> None:
    with RouteClient(OldSocket) as client:
        (refusal,) = client.apply([AddRule(Rule(4, 100, oif="eth0"))])
        assert refusal.hint == "rules with oif need Linux 2.6.33"
