"""Which ports must answer at a VIP."""

import pytest

from lvskeeper.core.vrrp.served_ports import (
    START_DELAY,
    TRIAL_DELAY,
    Listener,
    Port,
    ServedPorts,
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


def taken_over(text):
    ports = ServedPorts()
    ports.restart(is_takeover=True)
    assert not ports.gone(sockets(text), [VIP], 0)
    return ports


def test_a_port_has_gone_until_it_returns_or_a_reload_accepts_that():
    ports = taken_over("0.0.0.0:80 0.0.0.0:53/udp 192.0.2.10:443")
    left = sockets("127.0.0.1:80 0.0.0.0:443")
    for now in (1, 1000):
        assert ports.gone(left, [VIP], now) == {port("80"): VIP, port("53/udp"): VIP}
    assert ports.gone(left | sockets("192.0.2.10:80"), [VIP], 1001) == {port("53/udp"): VIP}
    ports.restart(is_takeover=False)
    assert not ports.gone(left, [VIP], 1002)


def test_ports_of_the_machine_of_calls_and_of_other_addresses_may_close():
    ports = taken_over("0.0.0.0:22 0.0.0.0:40000 192.0.2.10:10002/udp 192.0.2.1:80 192.0.2.11:25")
    assert not ports.gone(set(), [VIP], 1000)


@pytest.mark.parametrize(
    ("later", "needs", "after_reload"),
    [("0.0.0.0:8000", TRIAL_DELAY, False), ("192.0.2.10:8080", START_DELAY, False),
     ("0.0.0.0:80", START_DELAY, True)],
)  # fmt: skip
def test_a_later_port_counts_once_it_has_lasted(later, needs, after_reload):
    for lasted, counts in ((needs - 1, False), (needs + 1, True)):
        ports = taken_over("")
        if after_reload:
            ports.restart(is_takeover=False)
        ports.gone(sockets(later), [VIP], 10)
        assert bool(ports.gone(set(), [VIP], 10 + lasted)) is counts


def test_a_well_known_port_that_a_program_binds_to_the_vip_counts_at_once():
    ports = taken_over("")
    ports.gone(sockets("192.0.2.10:80"), [VIP], 10)
    assert ports.gone(set(), [VIP], 11) == {port("80"): VIP}
