"""The real server's programs, against handshakes that the test writes packet by packet."""

import contextlib
import socket
import sys
from ipaddress import ip_network
from socket import AF_INET6

import pytest
from support.kernel.toa import NEEDS_PROGRAMS, place
from support.networks.fullnat_net import (
    DIRECTOR,
    PORT,
    SERVER,
    SERVER4,
    SERVER6,
    Network,
    namespace,
    run,
)
from support.traffic.handshake import FORK, USUAL, Handshake, mac_address, toa
from support.waiting import LIMIT

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.toa_server import disable, enable, status

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]

LIP4, OTHER4, LIP6 = "10.0.0.99", "10.0.0.98", "fd00::99"
OTHER_PORT = 8443
LIST = "from lvskeeper.kernel.bpf.deferring_listeners import *; print(deferring_listeners())"


@pytest.fixture(scope="module")
def room(tmp_path_factory):
    with place(tmp_path_factory.mktemp("toa")) as made:
        yield made


@pytest.fixture(scope="module")
def network(room):
    with room.joined(), Network() as made:
        mac = mac_address(made.name(DIRECTOR), "back")
        for address in (LIP4, OTHER4, LIP6):
            run(f"ip -n {made.name(SERVER)} neigh add {address} lladdr {mac} dev eth0")
        yield made


@pytest.fixture
def enabled(room):
    enable([ip_network(f"{LIP4}/32"), ip_network("fd00::/64")], room.cgroup, room.pins)
    yield room
    disable(room.pins)


@pytest.fixture
def handshake(network):
    """Return a function that starts a connection from a source address."""
    mac = mac_address(network.name(SERVER), "eth0")
    with contextlib.ExitStack() as stack:

        def start(source, port=PORT):
            target = (SERVER6 if ":" in source else SERVER4, port)
            made = Handshake((network.name(DIRECTOR), "back"), mac, source, target)
            return stack.enter_context(contextlib.closing(made))

        yield start


@pytest.mark.parametrize(
    ("lip", "options", "client"),
    [
        (LIP4, toa("203.0.113.7", 4711), ("203.0.113.7", 4711)),
        (LIP4, b"\x01\x01\x08\x0a" + bytes(8) + toa("203.0.113.7", 1), ("203.0.113.7", 1)),
        (LIP6, toa("2001:db8::7", 4711), ("2001:db8::7", 4711)),
        (LIP6, toa("2001:db8::7", 65535, FORK), ("2001:db8::7", 65535)),
    ],
    ids=["ipv4", "behind other options", "ipv6 of DPVS", "ipv6 of the FULLNAT kernels"],
)
@pytest.mark.usefixtures("enabled")
def test_the_application_sees_the_client(handshake, lip, options, client):
    assert handshake(lip).peer(options) == client


@pytest.mark.parametrize(
    ("lip", "options", "counter"),
    [
        (OTHER4, toa("203.0.113.7", 4711), "untrusted"),
        (LIP4, b"", "missing"),
        (LIP4, bytes([USUAL, 4, 0xF9, 0x89]), "malformed"),
        (LIP4, bytes([USUAL, 0, 1, 1]), "malformed"),
        (LIP4, bytes([1, 1, USUAL, 20]), "malformed"),
        (LIP4, bytes([1, 1, 1, USUAL]), "malformed"),
        (LIP4, bytes([FORK, 8]) + bytes(6), "malformed"),
    ],
)
def test_other_options_leave_the_address_and_are_counted(handshake, enabled, lip, options, counter):
    before = status(enabled.pins).counters
    connection = handshake(lip)

    assert connection.peer(options) == connection.own

    after = status(enabled.pins).counters
    assert {name for name in after if after[name] != before[name]} == {counter}


@pytest.mark.parametrize(("lip", "client"), [(LIP4, "203.0.113.7"), (LIP6, "2001:db8::7")])
def test_a_listener_gets_the_client_from_the_syn_even_if_it_is_older_than_the_programs(
    network, handshake, room, lip, client
):
    def listen():
        with room.joined(), namespace(network.name(SERVER)):
            family = AF_INET6 if ":" in lip else socket.AF_INET
            made = socket.create_server(("", OTHER_PORT), family=family)
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 30)
        made.settimeout(LIMIT)
        return made

    def seen_by(listener):
        connection = handshake(lip, OTHER_PORT)
        connection.open(toa(client, 1), syn_options=toa(client, 1))
        connection.send("PA", data=b"no room for the option")
        accepted, (address, *_) = listener.accept()
        accepted.close()
        status = run(f"ip netns exec {network.name(SERVER)} {sys.executable} -c '{LIST}'")
        return address, f"on port {OTHER_PORT}" in status

    with contextlib.ExitStack() as stack:
        with listen() as older:
            with namespace(network.name(SERVER)):
                enable([ip_network(lip)], room.cgroup, room.pins)
            stack.callback(disable, room.pins)
            assert seen_by(older) == (client, ":" in lip)
        with listen() as newer:
            assert seen_by(newer) == (client, ":" in lip)


def test_enable_again_changes_the_trust_and_keeps_counters(handshake, enabled):
    handshake(LIP4).peer(toa("203.0.113.7", 1))
    read = status(enabled.pins).counters["read"]

    enable([ip_network("10.0.0.96/30"), ip_network("fd00::99/128")], enabled.cgroup, enabled.pins)

    assert status(enabled.pins).trusted == ("10.0.0.96/30", "fd00::99/128")
    assert handshake(OTHER4).peer(toa("203.0.113.7", 2)) == ("203.0.113.7", 2)
    assert status(enabled.pins).counters["read"] == read + 1


def test_open_connections_keep_their_client_through_an_upgrade(handshake, enabled):
    connection = handshake(LIP4)
    connection.open(toa("203.0.113.7", 5))

    enable([ip_network("10.0.0.0/24")], enabled.cgroup, enabled.pins)
    connection.send("PA", data=b"who\n")

    assert connection.answer() == ("203.0.113.7", 5)


def test_disable_removes_everything(handshake, room):
    enable([ip_network(f"{LIP4}/32")], room.cgroup, room.pins)

    assert disable(room.pins)

    assert status(room.pins) is None
    assert not room.pins.exists()
    assert not disable(room.pins)
    connection = handshake(LIP4)
    assert connection.peer(toa("203.0.113.7", 1)) == connection.own


def test_a_folder_outside_a_bpf_file_system_is_refused(room, tmp_path):
    with pytest.raises(OperatorError) as caught:
        enable([], room.cgroup, tmp_path / "toa")
    assert caught.value.status is ExitStatus.UNSUPPORTED
    assert "bpf file system" in str(caught.value)
