"""What shows a master that it has clients, or that its peer has."""

import asyncio
import socket

import pytest
from support.pair.sync_pair import FRONT, FRONT6, SERVER_ADDRESS, SERVER_ADDRESS6, VIP, VIP6, Pair
from support.waiting import until

from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.daemon.director.sync.listeners import ClientTraffic, CopyEvents
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.kernel.conntrack.listeners import count_listeners
from lvskeeper.kernel.network.ip_signs import MAX_WATCHED
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]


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


@pytest.mark.ipvs
@pytest.mark.parametrize(("others", "fwmark"), [(MAX_WATCHED, 0), (0, 7)])
def test_ipvs_counts_the_clients_of_addresses_that_are_not_watched(tmp_path, others, fwmark):
    addresses = [parse_address(text) for text in (VIP, *(f"10.8.0.{n}" for n in range(others)))]
    places = [{"fwmark": fwmark}] if fwmark else [{"address": vip, "port": 53} for vip in addresses]
    keys = tuple(ServiceKey(Family.of(addresses[0]), Protocol.UDP, **place) for place in places)
    with Pair(tmp_path) as pair, pair.inside("a"):
        pair.run("a", f"ipvsadm -A -u {VIP}:53 && ipvsadm -a -u {VIP}:53 -r {SERVER_ADDRESS}")
        traffic = ClientTraffic()
        traffic.start(DirectorSpec(virtual_servers=(VirtualServerSpec("dns", keys, "rr", ()),)))
        send(pair, "client", FRONT["a"])
        assert not traffic.has_arrived()
        send(pair, "client", VIP)
        asyncio.run(until(traffic.has_arrived))
        asyncio.run(traffic.stop())


@pytest.mark.parametrize(
    ("vip", "front", "server"), [(VIP, FRONT, SERVER_ADDRESS), (VIP6, FRONT6, SERVER_ADDRESS6)]
)
def test_only_copies_for_a_virtual_address_show_clients_of_the_peer(tmp_path, vip, front, server):
    def counts(port, entry, action="-I"):
        flow = f"-p udp -s {front['b']} --sport {port} --dport 53 -d {entry}"
        pair.run("a", f"conntrack {action} {flow} --timeout 100")
        return clients.take_written(spec)

    address = parse_address(vip)
    key = ServiceKey(Family.of(address), Protocol.UDP, address, 53)
    spec = DirectorSpec(virtual_servers=(VirtualServerSpec("dns", (key,), "rr", ()),))
    nat = f"--dst-nat {server}"
    with Pair(tmp_path) as pair, pair.inside("a"):
        clients = CopyEvents()
        clients.follow(written=True, deleted=False)
        assert count_listeners() == 0
        assert not counts(2, server)
        assert not counts(3, f"{front['b']} {nat}")  # such as a port of a container
        assert counts(4, f"{vip} {nat}")
        assert counts(4, vip, "-U")
        clients.follow(written=False, deleted=False)
