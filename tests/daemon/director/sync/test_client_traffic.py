"""Which packets show a master that it has clients."""

import asyncio
import socket

import pytest
from support.pair.sync_pair import FRONT, VIP, VIP6, Pair
from support.waiting import until

from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.daemon.director.sync.client_traffic import ClientTraffic
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.units import parse_address

pytestmark = pytest.mark.root


def send(pair, sender, address):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with pair.inside(sender), socket.socket(family, socket.SOCK_DGRAM) as client:
        client.sendto(b"?", (address, 53))


@pytest.mark.parametrize(("vip", "fwmark"), [(VIP, 0), (VIP6, 0), (VIP, 7)])
def test_only_packets_of_other_machines_to_a_virtual_address_count(tmp_path, vip, fwmark):
    address = parse_address(vip)
    where = {"fwmark": fwmark} if fwmark else {"address": address, "port": 53}
    key = ServiceKey(Family.of(address), Protocol.UDP, **where)
    service = VirtualServerSpec(str(key), (key,), "rr", ())
    with Pair(tmp_path) as pair, pair.inside("a"):
        traffic = ClientTraffic()
        traffic.start(DirectorSpec(virtual_servers=(service,), moving=(address,)))
        send(pair, "a", vip)
        send(pair, "client", FRONT["a"])
        send(pair, "client", VIP6.replace("::", ":0:1::"))
        assert not traffic.has_arrived()
        send(pair, "client", vip)
        asyncio.run(until(traffic.has_arrived))
        asyncio.run(traffic.stop())
