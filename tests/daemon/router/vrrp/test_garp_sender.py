"""Announcements reach the neighbours, also for an address on the loopback."""

import json

import pytest
from support.networks.fullnat_net import namespace
from support.vrrp.two_hosts import DEVICE, two_hosts
from support.waiting import wait_until

from lvskeeper.core.vrrp.announce import Announcement, Place
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.vrrp.garp_sender import GarpSender
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]


@pytest.mark.parametrize("device", [DEVICE, "lo"])
@pytest.mark.parametrize(("vip", "family"), [("192.0.2.100", 4), ("2001:db8::100", 6)])
def test_a_neighbour_learns_the_address(device: str, vip: str, family: int) -> None:
    with two_hosts() as (here, there), namespace(here.name):
        there.ip(f"neigh replace {vip} lladdr 02:00:00:00:00:99 dev {DEVICE} nud reachable")
        (link,) = json.loads(here.run(["ip", "-j", "link", "show", DEVICE]).stdout)
        sender = GarpSender(lambda *what: pytest.fail(str(what)))
        place = Place(device, parse_address(vip))
        sender.announce([Announcement(InstanceKey(DEVICE, family, 51), place)])

        def known() -> str:
            return there.run(["ip", "neigh", "show", vip]).stdout

        wait_until(lambda: link["address"] in known(), known)
        sender.close()
