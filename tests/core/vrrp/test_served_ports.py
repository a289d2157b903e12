"""Which ports must answer at a VIP."""

import pytest

from lvskeeper.core.vrrp.served_ports import (
    MAX_SERVED,
    MIN_LIFETIME,
    Listener,
    Port,
    ServedPorts,
    VipSockets,
    vip_to_probe,
)
from lvskeeper.units import parse_address

VIP, OTHER, VIP6 = map(parse_address, ("192.0.2.10", "192.0.2.11", "2001:db8::10"))


def port(text):
    return Port(int(text.removesuffix("/udp")), text.endswith("/udp"))


def sockets(text):
    pairs = (word.rpartition(":") for word in text.split())
    return {Listener(port(number), parse_address(address)) for address, _, number in pairs}


@pytest.mark.parametrize(
    ("checked", "listening", "is_asked"),
    [
        ("80", "127.0.0.1:80", True),
        ("80", "127.0.0.1:80 192.0.2.1:80 0.0.0.0:22 :::9100 0.0.0.0:41000/udp", True),
        ("80", "0.0.0.0:80", False),
        ("80", ":::80", False),
        ("80", "127.0.0.1:80 192.0.2.11:80", False),
        ("80", "", False),  # it has just stopped, which its check will find
        ("8404", "127.0.0.1:8404 0.0.0.0:80", False),
        ("8404", "127.0.0.1:8404 0.0.0.0:5432", False),
        ("80", "127.0.0.1:80 0.0.0.0:8404", True),
        ("80", "127.0.0.1:80 0.0.0.0:443", False),
        ("8404", "127.0.0.1:8404 192.0.2.1:80", True),
        ("53/udp", "127.0.0.1:53/udp 0.0.0.0:80", True),
        ("53/udp", "0.0.0.0:53/udp", True),
    ],
)
def test_a_checked_port_is_tried_at_the_vip_unless_the_sockets_show_enough(
    checked, listening, is_asked
):
    found = vip_to_probe(port(checked), [VIP], [VIP, OTHER], sockets(listening))
    assert found == (VIP if is_asked else None)


def test_a_socket_for_ipv4_does_not_serve_an_ipv6_vip():
    assert vip_to_probe(port("80"), [VIP6], [VIP6], sockets("0.0.0.0:80")) == VIP6


def gone(ports, listening, now, clients="", *, checked=(), vips=(VIP,)):
    reading = VipSockets(sockets(listening), sockets(clients))
    return ports.gone(reading, vips, [*map(port, checked)], now)


def test_a_port_with_a_client_has_gone_until_it_returns():
    ports = ServedPorts()
    assert not gone(ports, "0.0.0.0:80 192.0.2.10:443", 0, "192.0.2.10:80 192.0.2.10:443")
    for now in (1, 1000):
        assert gone(ports, "127.0.0.1:80 0.0.0.0:443", now) == {port("80"): VIP}
    assert not gone(ports, "0.0.0.0:80", 1001)
    assert gone(ports, "", 1002) == {port("80"): VIP}


def test_a_port_without_a_client_may_close_unless_a_check_names_it():
    ports = ServedPorts()
    listening = "0.0.0.0:8080 192.0.2.10:25 0.0.0.0:53/udp 0.0.0.0:53 127.0.0.1:8404"
    gone(ports, listening, 0, checked=["53/udp", "8404"])
    assert gone(ports, "", 1000) == {port("53/udp"): VIP}


def test_a_port_is_missed_at_the_vip_of_its_client_while_the_master_has_that():
    ports = ServedPorts()
    gone(ports, "0.0.0.0:80", 0, "192.0.2.11:80", vips=[VIP, OTHER])
    assert gone(ports, "", 1, vips=[VIP, OTHER]) == {port("80"): OTHER}
    assert not gone(ports, "", 2, vips=[VIP])
    assert not gone(ports, "", 3, vips=[VIP, OTHER])


@pytest.mark.parametrize(("lasted", "counts"), [(MIN_LIFETIME - 1, False), (MIN_LIFETIME, True)])
def test_a_later_port_counts_once_it_has_lasted(lasted, counts):
    ports = ServedPorts()
    gone(ports, "", 0)
    gone(ports, "192.0.2.10:30000", 10, "192.0.2.10:30000")
    assert bool(gone(ports, "", 10 + lasted)) is counts
    assert bool(gone(ports, "", 1000)) is counts


def test_the_number_of_ports_that_count_is_limited():
    ports, many = ServedPorts(), " ".join(f"192.0.2.10:{2000 + it}" for it in range(1000))
    gone(ports, many, 0, many)
    assert len(gone(ports, "", 1)) == MAX_SERVED
