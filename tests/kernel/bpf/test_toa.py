"""The director's programs with IPVS or its stand-in, up to the address that a server sees."""

import contextlib
import hashlib
import ipaddress
import socket
import socketserver
import threading
from ipaddress import ip_network
from pathlib import Path

import pytest
from support.kernel.offloads import set_offload
from support.kernel.toa import NEEDS_PROGRAMS, place
from support.networks.fullnat_net import (
    CLIENT,
    DIRECTOR,
    LIPS4,
    LIPS6,
    MARK,
    MARKING,
    PORT,
    SERVER,
    SERVER4,
    SERVER6,
    STAND_IN,
    VIP4,
    VIP4_ANY,
    VIP4_MARKED,
    VIP4_OTHER,
    VIP6,
    VPORT,
    run,
    translating,
)
from support.traffic.handshake import FORK, Handshake, mac_address, toa
from support.traffic.single_requests import family_of
from support.waiting import LIMIT

from lvskeeper.core.fullnat.ruleset import Ruleset, render
from lvskeeper.core.fullnat.toa import ToaTables
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.kernel.bpf.device_programs import attached_devices, detach
from lvskeeper.kernel.bpf.objects import TOA
from lvskeeper.kernel.bpf.toa import DirectorPrograms
from lvskeeper.kernel.bpf.toa_server import disable, enable

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]

STRANGERS = {VIP4: "192.0.2.99", VIP4_OTHER: "192.0.2.98", VIP6: "2001:db8:c::99"}
"""A client without a kernel, by the VIP that it uses."""

HASH_PORT, MULTIPATH_PORT = 81, 82
"""Ports of both VIPs; the servers there have ports of their own."""
SERVER_PORTS = {HASH_PORT: 9000, MULTIPATH_PORT: 9001}
MULTIPATH = 262
"""``IPPROTO_MPTCP``"""
FAST_OPEN_CLIENT, FAST_OPEN_LISTENERS = 0x1, 0x402
"""``net.ipv4.tcp_fastopen``: the second lets every listener accept it."""
TCP_FASTOPEN_CONNECT, SYN_DATA = 30, 32
"""``linux/tcp.h``: the option, and the flag in ``tcp_info`` of a SYN whose data was accepted."""

RULES = "".join(
    f"ip daddr {VIP4} tcp dport {port} dnat ip to {SERVER4}:{theirs}\n"
    f"ip6 daddr {VIP6} tcp dport {port} dnat ip6 to [{SERVER6}]:{theirs}\n"
    for port, theirs in SERVER_PORTS.items()
)
HASHED = f"""
table inet hashed {{
  chain pre {{ type nat hook prerouting priority dstnat;
    {RULES}
  }}
}}
"""
SOURCES = f"""
table inet sources {{
  chain post {{ type nat hook postrouting priority srcnat;
    meta l4proto tcp oifname back snat ip to {LIPS4[0]}
    meta l4proto tcp oifname back snat ip6 to {LIPS6[0]}
  }}
}}
"""


def program_ipvs():
    Path("/proc/sys/net/ipv4/vs/conntrack").write_text("1", encoding="ascii")
    for vip, real in (
        (f"{VIP4}:{VPORT}", f"{SERVER4}:{PORT}"),
        (f"{VIP4_OTHER}:{VPORT}", f"{SERVER4}:{PORT}"),
        (f"[{VIP6}]:{VPORT}", f"[{SERVER6}]:{PORT}"),
        *((f"{VIP4}:{port}", f"{SERVER4}:{theirs}") for port, theirs in SERVER_PORTS.items()),
        *((f"[{VIP6}]:{port}", f"[{SERVER6}]:{theirs}") for port, theirs in SERVER_PORTS.items()),
    ):
        run(f"ipvsadm -A -t {vip} -s rr; ipvsadm -a -t {vip} -r {real} -m")
    run(f"ipvsadm -A -t {VIP4_ANY}:0 -p 60; ipvsadm -a -t {VIP4_ANY}:0 -r {SERVER4}:0 -m")
    run(f"ipvsadm -A -f {MARK}; ipvsadm -a -f {MARK} -r {SERVER4}:0 -m")


def packed(text):
    return ipaddress.ip_address(text).packed


def service(vip, port=VPORT):
    address = packed(vip)
    return ServiceKey(Family.of(address), Protocol.TCP, address, port)


TABLES = ToaTables(
    frozenset(map(packed, (LIPS4[0], LIPS6[0]))),
    {service(vip, port): 254 for vip in (VIP4, VIP6) for port in (VPORT, *SERVER_PORTS)},
)


class HashServer(socketserver.ThreadingTCPServer):
    """Answers with the peer and the hash of all that it receives."""

    address_family = socket.AF_INET6
    daemon_threads = True
    block_on_close = False

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            digest = hashlib.sha256(self.rfile.read()).hexdigest()
            self.wfile.write(f"{self.connection.getpeername()[0]} {digest}".encode())

    def __init__(self, port, protocol=0):
        super().__init__(("::", port), self.Handler, bind_and_activate=False)
        self.socket.close()
        self.socket = socket.socket(self.address_family, self.socket_type, protocol)
        self.server_bind()
        self.server_activate()


def multipath():
    """Return the protocol, or ordinary TCP where the current network namespace does not have it."""
    switch = Path("/proc/sys/net/mptcp/enabled")
    return MULTIPATH if switch.exists() and int(switch.read_text()) else 0


@pytest.fixture(
    scope="module",
    params=["stand-in", pytest.param("ipvs", marks=(pytest.mark.long, pytest.mark.ipvs))],
)
def network(request, tmp_path_factory):
    with (
        place(tmp_path_factory.mktemp("toa")) as room,
        room.joined(),
        translating(request.param, STAND_IN + HASHED, program_ipvs) as made,
    ):
        enable([ip_network(LIPS4[0]), ip_network(LIPS6[0])], room.cgroup, room.pins)
        with made.inside(DIRECTOR):
            run("nft -f -", data=MARKING + SOURCES)
        with made.inside(SERVER):
            Path("/proc/sys/net/ipv4/tcp_fastopen").write_text(str(FAST_OPEN_LISTENERS))
            protocols = {HASH_PORT: 0, MULTIPATH_PORT: multipath()}
            servers = [HashServer(SERVER_PORTS[port], one) for port, one in protocols.items()]
        for server in servers:
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        mac = mac_address(made.name(CLIENT), "eth0")
        for address in STRANGERS.values():
            run(f"ip -n {made.name(DIRECTOR)} neigh add {address} lladdr {mac} dev front")
        yield made
        for server in servers:
            server.shutdown()
            server.server_close()
        disable(room.pins)


@pytest.fixture
def programs(network):
    with network.inside(DIRECTOR):
        made = DirectorPrograms()
        made.fill(TABLES)
        made.attach_to([socket.if_nametoindex("back")])
        yield made
        made.close()
        detach(TOA.hook, attached_devices(TOA.hook))
        assert not run("tc filter show dev back ingress") + run("tc filter show dev back egress")
        assert "clsact" not in run("tc qdisc show dev back")


@pytest.fixture
def forger(network):
    """Return a function that starts a connection of a client that writes its own options."""
    mac = mac_address(network.name(DIRECTOR), "front")
    with contextlib.ExitStack() as stack:

        def start(vip):
            place, source = (network.name(CLIENT), "eth0"), STRANGERS[vip]
            made = Handshake(place, mac, source, (vip, VPORT))
            return stack.enter_context(contextlib.closing(made))

        yield start


def checksum_errors(network):
    with network.inside(SERVER):
        text = Path("/proc/thread-self/net/snmp").read_text(encoding="ascii")
    names, values = (line.split() for line in text.splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("InCsumErrors")])


def own(connection):
    return connection._socket.getsockname()[:2]


@pytest.mark.parametrize("vip", [VIP4, VIP6])
def test_the_server_sees_the_client(network, programs, vip):
    connection = network.connect(vip)

    assert connection.peer() == own(connection)
    assert programs.counters()["inserted"] >= 2


@pytest.mark.parametrize(
    ("vip", "key"),
    [
        (VIP4_ANY, service(VIP4_ANY, 0)),
        (VIP4_MARKED, ServiceKey(Family.INET, Protocol.TCP, fwmark=MARK)),
    ],
    ids=["all ports", "firewall mark"],
)
def test_services_without_a_port(network, programs, vip, key):
    programs.fill(ToaTables(TABLES.local, {key: 254}))
    connection = network.connect(vip, port=PORT)
    # An Ethernet's 1500 bytes without the headers, the timestamps and the option
    assert connection._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) == 1440
    assert connection.peer() == own(connection)

    programs.fill(ToaTables(TABLES.local, {key: 254}, {(key, packed(SERVER4), 0): 0}))
    assert network.connect(vip, port=PORT).peer()[0] == LIPS4[0]


def test_a_service_without_toa_shows_the_lip(network, programs):
    assert network.connect(VIP4_OTHER).peer()[0] == LIPS4[0]
    assert programs.counters()["inserted"] == 0


OFFLOADS = ("tx", "tso", "gso")


def peer_after(size, connection):
    """Send *size* bytes; return the address that the server saw after it got them unchanged."""
    data = bytes(number % 251 for number in range(size))
    connection.sendall(data)
    connection.shutdown(socket.SHUT_WR)
    peer, digest = connection.recv(200).decode().split()
    assert digest == hashlib.sha256(data).hexdigest(), size
    return peer.removeprefix("::ffff:")


@pytest.mark.parametrize("vip", [VIP4, VIP6])
@pytest.mark.parametrize(
    ("client", "director"), [(True, True), (False, False), (True, False), (False, True)]
)
@pytest.mark.usefixtures("programs")
def test_payloads_arrive_intact_with_any_offload(network, vip, client, director):
    with network.inside(CLIENT):
        set_offload("eth0", OFFLOADS, on=client)
    with network.inside(DIRECTOR):
        set_offload("back", OFFLOADS, on=director)
    for size in (1, 2, 7, 536, 1421, 1440, 1448, 1449, 5000, 65536, 200_001):
        connection = network.connect(vip, port=HASH_PORT)._socket
        assert peer_after(size, connection) == connection.getsockname()[0]
    assert checksum_errors(network) == 0


@pytest.mark.parametrize(("vip", "own"), [(VIP4, False), (VIP6, True)])
@pytest.mark.usefixtures("programs")
def test_multipath_connections_are_intact(network, vip, own):
    """With IPv6 the option takes the place of Multipath TCP's, which becomes ordinary TCP."""
    with network.inside(CLIENT):
        if not multipath():
            pytest.skip("this kernel has no Multipath TCP, or has it switched off")
    for size in (1, 1448, 200_001):
        with network.inside(CLIENT):
            connection = socket.socket(family_of(vip), socket.SOCK_STREAM, MULTIPATH)
        with connection:
            connection.settimeout(LIMIT)
            connection.connect((vip, MULTIPATH_PORT))
            assert (peer_after(size, connection) == connection.getsockname()[0]) is own


@pytest.mark.parametrize(("vip", "own"), [(VIP4, True), (VIP6, False)])
@pytest.mark.usefixtures("programs")
def test_data_in_a_syn(network, vip, own):
    """With IPv6 such a SYN has no room for the client's address."""
    with network.inside(CLIENT):
        Path("/proc/sys/net/ipv4/tcp_fastopen").write_text(str(FAST_OPEN_CLIENT))
    for _ in range(2):  # the first gets the cookie for the second
        with network.inside(CLIENT):
            connection = socket.socket(family_of(vip))
        with connection:
            connection.setsockopt(socket.IPPROTO_TCP, TCP_FASTOPEN_CONNECT, 1)
            connection.connect((vip, HASH_PORT))
            seen = peer_after(100, connection)
            took = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 8)[5] & SYN_DATA
            assert (seen == connection.getsockname()[0]) is (own or not took)
    assert took


@pytest.mark.parametrize("kind", [254, FORK])
@pytest.mark.parametrize("vip", [VIP4, VIP6])
def test_a_forged_address_does_not_arrive(programs, forger, vip, kind):
    connection = forger(vip)
    lie = toa("2001:db8::666" if vip == VIP6 else "6.6.6.6", 666, kind)

    assert connection.peer(lie) == connection.own
    assert programs.counters()["forged"] == 2


@pytest.mark.parametrize("vip", [VIP4, VIP6])
def test_a_client_that_leaves_no_room_cannot_hide(programs, forger, vip):
    connection = forger(vip)

    assert connection.peer(toa("6.6.6.6", 666) * 5) == connection.own
    assert programs.counters()["no_room"] == 0


@pytest.mark.parametrize(("size", "counter"), [(1453, "above_mtu"), (1452, "inserted")])
def test_a_full_segment_without_options_is_left_alone(programs, forger, size, counter):
    connection = forger(VIP4)
    connection.open()
    before = programs.counters()

    connection.send("PA", data=b"x" * (size - 1) + b"\n")

    assert connection.answer() == connection.own
    after = programs.counters()
    assert {name for name in after if after[name] != before[name]} == {counter}


def hidden(client, port):
    """Return two unknown options: the first one's data is the address of a client.

    The second one's length exceeds the options. A reader that goes on would return to that data.
    """
    lie = toa(client, port)
    first = bytes([99, 2 + len(lie)]) + lie
    return first + bytes([99, 64 + 2 - len(first)])


@pytest.mark.parametrize(("vip", "address"), [(VIP4, "6.6.6.6"), (VIP6, "2001:db8::666")])
def test_an_address_in_the_data_of_another_option_is_none(network, forger, vip, address):
    """Neither without the programs, nor in packets that they do not read."""
    with network.inside(DIRECTOR):
        run("nft -f -", data=render(Ruleset(strips_toa=True)))
        try:
            assert forger(vip).peer(hidden(address, 666))[0] in {LIPS4[0], LIPS6[0]}
        finally:
            run("nft -f -", data=render(Ruleset()))


@pytest.mark.parametrize(
    ("vip", "lie"),
    [
        (VIP4, toa("6.6.6.6", 666)),
        (VIP6, toa("2001:db8::666", 666)),
        (VIP6, toa("2001:db8::666", 666, FORK)),
    ],
)
def test_the_ruleset_removes_forged_addresses_if_there_are_no_programs(network, forger, vip, lie):
    assert forger(vip).peer(lie)[1] == 666
    with network.inside(DIRECTOR):
        run("nft -f -", data=render(Ruleset(strips_toa=True)))
        try:
            assert forger(vip).peer(lie)[0] in {LIPS4[0], LIPS6[0]}
            connection = forger(vip)
            connection.open(lie * 2)
            connection.send("PA", data=b"who\n")
            assert connection.answer()[0] in {LIPS4[0], LIPS6[0]}
        finally:
            run("nft -f -", data=render(Ruleset()))


@pytest.mark.usefixtures("programs")
def test_a_forged_address_to_a_service_without_toa_shows_the_lip(forger):
    assert forger(VIP4_OTHER).peer(toa("6.6.6.6", 666))[0] == LIPS4[0]


@pytest.mark.usefixtures("programs")
def test_the_first_segment_has_room(forger):
    connection = forger(VIP4)
    answer = connection.open(syn_options=b"\x02\x04\x05\xb4")
    assert dict(answer.options)["MSS"] == 1460 - 8


@pytest.mark.usefixtures("programs")
def test_new_programs_replace_the_old_ones_under_load(network):
    wrong, done = [], threading.Event()

    def connect():
        while not done.is_set():
            connection = network.connect(VIP4)
            if connection.peer() != own(connection):
                wrong.append(own(connection))
            connection.close()
            count.append(1)

    count = []
    threads = [threading.Thread(target=connect) for _ in range(4)]
    for thread in threads:
        thread.start()
    for _ in range(4):
        before = len(count)
        successor = DirectorPrograms()
        successor.fill(TABLES)
        successor.attach_to([socket.if_nametoindex("back")])
        successor.close()
        while len(count) < before + 20:
            threading.Event().wait(0.01)
    done.set()
    for thread in threads:
        thread.join()
    assert not wrong
    assert len(count) >= 80
