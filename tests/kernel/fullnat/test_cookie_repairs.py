"""A client with a SYN cookie is served like any other."""

import contextlib
import json
import socket
import struct

import pytest
from support.ipvs.entries import key
from support.networks.fullnat_net import (
    CLIENT,
    DIRECTOR,
    LIPS4,
    LIPS6,
    SERVER,
    SERVER4,
    SERVER6,
    VIP4,
    VIP6,
    run,
    translating,
)
from support.traffic.flood import Flood, Kind
from support.traffic.greeting_server import Agreed, retransmissions
from support.waiting import LIMIT, wait_until

from lvskeeper.core.fullnat import cookie_rules
from lvskeeper.core.fullnat.pools import Pool
from lvskeeper.core.fullnat.ruleset import Ruleset, Source, render
from lvskeeper.core.fullnat.synproxy import Cookies, SynProxy
from lvskeeper.lab.netns import Namespace, set_sysctls
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

PORT = 7
TCP_REPAIR = 19
SERVERS = {VIP4: SERVER4, VIP6: f"[{SERVER6}]"}
OPENING = f"tcp dport {PORT} tcp flags & (fin | syn | rst | ack) == syn"
STAND_IN = f"""table inet standin {{ chain out {{ type nat hook output priority -100
    ip daddr {VIP4} {OPENING} dnat ip to {SERVER4}
    ip6 daddr {VIP6} {OPENING} dnat ip6 to {SERVER6}
}}; }}"""
POOL = Pool.of("lips", map(parse_address, (LIPS4[0], LIPS6[0])))


def program_ipvs():
    run("echo 1 >/proc/sys/net/ipv4/vs/conntrack")
    for vip, server in SERVERS.items():
        service = f"-t {f'[{vip}]' if ':' in vip else vip}:{PORT}"
        run(f"ipvsadm -A {service}; ipvsadm -a {service} -r {server}:{PORT} -m")


class Site:
    def __init__(self, network, vip, stack):
        self.network, self.vip, self._stack = network, vip, stack
        with network.inside(SERVER):
            listener = socket.create_server(("", PORT), family=socket.AF_INET6, dualstack_ipv6=True)
        self.listener = stack.enter_context(listener)
        self.listener.settimeout(LIMIT)
        self.load()

    def load(self, proxy=None, **options):
        service = key(self.vip, PORT)
        cookies = Cookies({service: proxy or SynProxy(1440)}, **options)
        self.on_director("nft -f -", render(Ruleset((POOL,), {service: Source("lips")}, cookies)))

    def on_director(self, command, data=""):
        with self.network.inside(DIRECTOR):
            return run(command, data=data)

    def client(self, port=0):
        family = socket.AF_INET6 if ":" in self.vip else socket.AF_INET
        with self.network.inside(CLIENT):
            sock = self._stack.enter_context(socket.socket(family))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.settimeout(LIMIT)
        sock.bind(("", port))
        sock.connect((self.vip, PORT))
        return sock

    def accept(self):
        server = self._stack.enter_context(self.listener.accept()[0])
        server.settimeout(LIMIT)
        return server

    def ends(self, port=0):
        """Return both ends of a connection in which far more has gone to the client."""
        client, server = self.client(port), self.accept()
        server.sendall(bytes(500))
        assert len(client.recv(500)) == 500
        return client, server


@pytest.fixture(
    params=["stand-in", pytest.param("ipvs", marks=[pytest.mark.ipvs, pytest.mark.long])]
)
def network(request):
    with translating(request.param, STAND_IN, program_ipvs) as network:
        yield network


@pytest.fixture(params=SERVERS)
def site(request, network):
    with contextlib.ExitStack() as stack:
        yield Site(network, request.param, stack)


def test_the_servers_segments_fit_a_narrow_link(site):
    def segment_size():
        return site.ends()[1].getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) + 12

    assert segment_size() == 1280 - 60
    site.load(SynProxy(1400, server_mss=1400))
    assert segment_size() == 1400


def test_a_server_with_cookies_of_its_own_learns_the_clients_options(site):
    set_sysctls(site.network.name(SERVER), {"ipv4/tcp_syncookies": "2"})
    for _ in range(5):
        client, server = map(Agreed.of, site.ends())
        assert (server.options, server.sends_scaled) == (client.options, client.receives_scaled)


def test_the_reset_of_a_server_reaches_the_client(site):
    client, server = site.ends()
    server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    server.close()
    with pytest.raises(ConnectionResetError):
        client.recv(1)


def test_the_refusal_of_a_server_reaches_the_client(site):
    site.listener.close()
    with pytest.raises(ConnectionResetError):
        site.client().recv(1)


def keep_alive(sock):
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_KEEPINTVL, socket.TCP_KEEPIDLE):
        sock.setsockopt(socket.IPPROTO_TCP, option, 1)


@pytest.mark.parametrize(
    "act",
    [lambda sock: sock.send(b"?"), lambda sock: sock.shutdown(socket.SHUT_WR), keep_alive],
    ids=["data", "fin", "keepalive"],
)
def test_a_forgotten_connection_gets_a_reset(site, act):
    client, _ = site.ends()
    site.on_director("conntrack -F; ipvsadm -C || true")
    site.on_director("echo 1 >/proc/sys/net/ipv4/vs/expire_nodest_conn || true")
    act(client)
    with pytest.raises(ConnectionResetError):
        client.recv(1)


def test_repeated_forged_packets_get_few_resets(site, monkeypatch):
    monkeypatch.setattr(cookie_rules, "RESET_RATE", 5)
    monkeypatch.setattr("support.traffic.flood.PREFIX", site.network.name("")[:-1])
    site.load()
    counting = "chain o { type filter hook output priority 0; tcp flags & rst == rst counter; }"
    site.on_director("nft -f -", f"table inet resets {{ {counting}; }}")
    for _ in range(2):  # both floods have the same packets
        client = Namespace(site.network.name(CLIENT))
        with Flood(client, site.vip, PORT, count=200, rate=10**6, kind=Kind.ACK):
            pass
    site.ends()
    listing = site.on_director("nft list table inet resets")
    assert 0 < int(listing.partition("packets ")[2].split()[0]) < 100
    saved = site.on_director("nft list table inet lvskeeper")
    assert "expires" in saved.partition(f"set tried{6 if ':' in site.vip else 4}")[2].split("}")[0]
    site.on_director("nft -f -", f"delete table inet lvskeeper\n{saved}")
    json.loads(site.on_director("nft -j list table inet lvskeeper"))


def test_a_client_whose_cookie_was_valid_may_repeat_its_answer(site):
    """Its first SYN to the server gets lost before conntrack has an entry."""
    losing = "chain o { type filter hook postrouting priority 0; tcp flags == syn counter drop; }"
    site.on_director("nft -f -", f"table inet loss {{ {losing}; }}")
    client = site.client()
    client.send(b"?")
    wait_until(lambda: retransmissions(client) >= 2)
    site.on_director("nft delete table inet loss")
    assert site.accept().recv(1) == b"?"


def test_an_old_connection_of_the_server_costs_one_repetition(site):
    client, server = site.ends()
    port = client.getsockname()[1]
    client.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)  # it closes without a packet
    client.close()
    site.on_director("conntrack -F")
    client = site.client(port)
    client.sendall(b"a request")
    with pytest.raises(ConnectionResetError):
        server.recv(1)
    assert site.accept().recv(1) == b"a"
    assert retransmissions(client) <= 1


def test_a_client_reuses_its_port_where_conntrack_is_liberal(site):
    set_sysctls(site.network.name(DIRECTOR), {"netfilter/nf_conntrack_tcp_be_liberal": "1"})
    site.load(is_liberal=True)
    port = 0
    for _ in range(3):
        client, server = site.ends(port)
        port = client.getsockname()[1]
        server.close()
        assert client.recv(1) == b""
        client.close()
