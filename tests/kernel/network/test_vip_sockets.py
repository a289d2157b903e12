"""What the kernel's filter returns of the sockets at a VIP."""

import contextlib
import socket

import pytest
from support.networks.forwarding_net import forwarding_network

from lvskeeper.core.vrrp.served_ports import Listener, Port
from lvskeeper.kernel.network import vip_sockets
from lvskeeper.kernel.network.vip_sockets import MAX_SAMPLE, read_vip_sockets, reply_source
from lvskeeper.lab.netns import inside
from lvskeeper.units import format_address, parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP, VIP6 = "192.0.2.10", "2001:db8::10"


class Master:
    def __init__(self, hosts, stack):
        self.host, self.client, self.stack = hosts["one"], hosts["client"], stack
        self.host.ip(f"address add {VIP}/32 dev eth0", f"address add {VIP6}/64 dev eth0 nodad")

    def listen(self, address, port, *, is_udp=False):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        kind = socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM
        sock = self.stack.enter_context(inside(self.host.name, lambda: socket.socket(family, kind)))
        sock.bind((address, port))
        if not is_udp:
            sock.listen(1000)
        return Listener(Port(port, is_udp), parse_address(address.removeprefix("::ffff:")))

    def connect(self, *target):
        self.stack.enter_context(inside(self.client.name, lambda: socket.create_connection(target)))

    def read(self, checked=(), served=()):
        vips, others = {*map(parse_address, (VIP, VIP6))}, {parse_address("127.0.0.1")}
        return inside(self.host.name, lambda: read_vip_sockets(vips, others, {*checked}, {*served}))


@pytest.fixture
def master():
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:
        yield Master(hosts, stack)


def clients(reading):
    return {(format_address(vip), port.number) for port, vip in reading.clients}


def test_only_listeners_and_clients_that_concern_a_vip_are_read(master):
    wanted = [
        ("0.0.0.0", 80),
        ("::", 443),
        (VIP6, 8443),
        (f"::ffff:{VIP}", 8080),
        ("127.0.0.1", 81),
    ]
    listeners = {master.listen(*it) for it in (*wanted, (VIP, 22), (VIP, 40001))}
    master.listen("192.0.2.1", 82)
    master.listen(VIP, 40002)
    used = {(VIP, 443), (VIP6, 443), (VIP6, 8443), (VIP, 8080)}
    for target in (*used, ("192.0.2.1", 80), (VIP, 22)):
        master.connect(*target)
    reading = master.read(checked=[Port(40001)])
    assert reading.listeners == listeners
    assert clients(reading) == used


def test_a_busy_port_does_not_hide_the_client_of_another(master):
    busy = master.listen("0.0.0.0", 80)
    master.listen("0.0.0.0", 25)
    for port in (25, *[80] * (MAX_SAMPLE + 50)):
        master.connect(VIP, port)
    assert clients(master.read(served=[busy])) == {(VIP, 25)}


def test_many_listeners_are_a_sample_that_has_all_the_needed_ones(master, monkeypatch):
    many = [master.listen("0.0.0.0", 10000 + it, is_udp=True) for it in range(3 * MAX_SAMPLE)]
    well_known = master.listen(VIP, 53, is_udp=True)
    found = master.read([it.port for it in many[:20]], many[-20:]).listeners
    assert {well_known, *many[:20], *many[-20:]} <= found
    assert len(found) <= MAX_SAMPLE + 41
    monkeypatch.setattr(vip_sockets, "MAX_LISTENERS", 10)
    assert master.read(served=many[:20]) is None


def test_the_source_of_replies_is_that_of_a_client_and_not_of_a_neighbouring_vip(master):
    master.host.ip("address add 192.0.2.11/32 dev eth0", "address add 203.0.113.5/24 dev eth0")
    for vip, source in ((VIP, "192.0.2.1"), ("203.0.113.5", "203.0.113.5")):
        found = inside(master.host.name, lambda vip=vip: reply_source(parse_address(vip)))
        assert format_address(found) == source
