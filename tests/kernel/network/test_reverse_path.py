"""A real kernel drops the packets of a host that arrive off its route, and the watch says so."""

import contextlib
import socket

import pytest
from support.waiting import wait_until

from lvskeeper.kernel.network.reverse_path import ReversePathWatch
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.topology import BACK, FRONT, Laboratory, Plan
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

ASTRAY, ROUTED, OWN, OTHER = "203.0.113.1", "203.0.113.2", "203.0.113.254", "203.0.113.253"


@pytest.mark.parametrize("knows_mac", [False, True], ids=["ARP", "IP"])
def test_only_packets_off_their_route_and_for_this_machine_count(knows_mac):
    with Laboratory(Plan(servers=0)) as lab, contextlib.closing(ReversePathWatch()) as watch:
        director, sender = lab.director, lab.client
        bystander = "203.0.113.3"
        hosts = (ASTRAY, ROUTED, bystander)
        device = next(name for _, name in inside(sender.name, socket.if_nameindex) if name != "lo")
        sender.ip(*(f"address add {host}/24 dev {device}" for host in hosts))
        director.ip(
            f"address add {OWN}/24 dev {FRONT}",
            *(f"route add {host} dev {BACK}" for host in (ASTRAY, bystander)),
        )
        strict = f"ipv4/conf/{FRONT}/rp_filter"
        set_sysctls(director.name, {"ipv4/conf/all/rp_filter": "0", strict: "1"})
        inside(director.name, lambda: watch.watch(map(parse_address, hosts)))

        def send(source, target):
            with inside(sender.name, lambda: socket.socket(type=socket.SOCK_DGRAM)) as endpoint:
                endpoint.bind((source, 0))
                endpoint.sendto(b"", (target, 9))

        def filtered():
            return inside(director.name, watch.filtered)

        send(bystander, OTHER)
        send(ROUTED, OWN)
        wait_until(lambda: "lladdr" in sender.run(["ip", "neigh", "show", OWN]).stdout)
        if not knows_mac:
            sender.ip(f"neigh flush dev {device}")
        send(ASTRAY, OWN)
        wait_until(filtered)
        assert filtered() == {parse_address(ASTRAY): FRONT}
        set_sysctls(director.name, {strict: "2"})
        assert filtered() == {}
