"""The guides to schedulers, sticky sessions and the sorry server: clients go where they say."""

import collections
import contextlib
import http.client
import itertools
import json
import re
import socket
import sys
import time

import pytest
from support.manual import assert_as_shown, command_of, configurations, page
from support.networks.forwarding_net import forwarding_network
from support.pair.joined_pair import STATE_SYNC, VIP, joined_pair
from support.traffic import single_requests
from support.waiting import LIMIT, wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.lab.servers import Server, start_servers

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs]

HOSTS = {"21": "near1", "22": "near2", "23": "gateway", "30": "two"}
"""A server's name is the last number of its address."""
REAL = ("21", "22", "23")
REQUEST = b"GET / HTTP/1.1\r\n\r\n"
SOURCE_PORTS = itertools.count(2000)
"""No port comes twice, since IPVS would take it for the old connection."""


class Connection:
    """An HTTP connection to the VIP from 203.0.113.*client*, which has had its first answer."""

    def __init__(self, hosts, port=80, client=7):
        self.sock = inside(hosts["client"].name, socket.socket)
        self.sock.settimeout(LIMIT)
        self.sock.bind((f"203.0.113.{client}", next(SOURCE_PORTS)))
        self.sock.connect((VIP, port))
        self.server = self.ask()

    def ask(self):
        self.sock.sendall(REQUEST)
        with http.client.HTTPResponse(self.sock) as response:
            response.begin()
            return json.load(response)["server"]

    def close(self):
        """Return when IPVS has seen the end."""
        with self.sock:
            self.sock.shutdown(socket.SHUT_WR)
            assert not self.sock.recv(1)


def visit(hosts, port=80, client=7):
    """Return the server that answers one short request."""
    with contextlib.closing(Connection(hosts, port, client)) as connection:
        return connection.server


def populate(hosts, names):
    """Give the client a whole network; return the running servers."""
    hosts["client"].ip("route add local 203.0.113.0/24 dev lo")
    for director in ("one", "two"):
        hosts[director].ip("route add 203.0.113.0/24 via 192.0.2.100")
    for name in names:
        hosts[HOSTS[name]].ip(f"address replace 192.0.2.{name}/24 dev eth0")
    servers = {name: Server(hosts[HOSTS[name]], name, http=[80, 443]) for name in names}
    start_servers(list(servers.values()))
    return servers


@pytest.fixture
def hosts():
    with forwarding_network() as hosts:
        yield hosts


@contextlib.contextmanager
def director(hosts, folder, text):
    """Yield a master with the file *text*, and its command line."""
    (folder / "file").write_text(text)
    with Daemon(hosts["one"], folder / "file", folder / "run") as daemon:
        daemon.start()
        daemon.wait_for("vrrp_state_changed", new="MASTER")
        wait_until(lambda: VIP in hosts["one"].run(["ip", "address"]).stdout)
        of_daemon = command_of(hosts["one"], daemon)

        def command(*words):
            if words[0] == "ipvs":
                return hosts["one"].run([sys.executable, "-m", "lvskeeper", *words])
            return of_daemon(*words)

        yield daemon, command


def variant(text, port, old="", new=""):
    """Return the virtual server of *text* at another port, and with *new* in place of *old*."""
    block = text[text.index("virtual_server ") :]
    assert old in block
    return block.replace(f"{VIP} 80", f"{VIP} {port}").replace(old, new)


def switch(daemon, server, *, up, services):
    """Start or kill a server, and wait until that many *services* have noticed."""
    mark = time.monotonic()
    (server.start if up else server.kill)()
    event = "real_server_up" if up else "real_server_down"
    wait_until(lambda: len(daemon.events(event, since=mark)) >= services)


def wait_for_weights(hosts, port, expected):
    """Wait until the kernel gives new clients of *port* to just these servers."""

    def serving():
        listed = hosts["one"].run(["ipvsadm", "-Ln", "-t", f"{VIP}:{port}"]).stdout
        return set(re.findall(r"-> 192\.0\.2\.(\d+):\d+ +\w+ +[1-9]", listed))

    wait_until(lambda: serving() == set(expected), lambda: str(serving()), pause=0.2)


def spread(servers):
    counts = collections.Counter(servers)
    return " / ".join(str(counts[name]) for name in REAL)


def test_schedulers(hosts, tmp_path):
    (text,) = configurations(page("guides/schedulers"))
    names = ("rr", "wrr", "lc", "wlc", "sh", "mh")
    # Each measurement has a service of its own, whose counters start at 0
    short, lasting = (dict(zip(names, itertools.count(first))) for first in (1000, 1100))
    copies = [
        variant(text, ports[name], "wlc", name) for ports in (short, lasting) for name in names
    ]
    servers = populate(hosts, REAL)
    rows = []
    with director(hosts, tmp_path, text + "".join(copies)) as (daemon, command):
        assert spread(visit(hosts) for _ in range(12)) == "3 / 3 / 6"
        assert_as_shown("guides/schedulers", command)
        for name in names:
            requests = spread(visit(hosts, short[name]) for _ in range(48))
            first = [Connection(hosts, lasting[name]) for _ in range(48)]
            for connection in first:
                if connection.server == "22":
                    connection.close()
            later = [Connection(hosts, lasting[name]) for _ in range(12)]
            cells = [spread(one.server for one in some) for some in (first, later)]
            rows.append(f"| `{name}` | {requests} | {' | '.join(cells)} |")
            for connection in first + later:
                connection.sock.close()

        def places(name):
            return [visit(hosts, short[name], client) for client in range(1, 201)]

        before = {name: places(name) for name in ("sh", "mh")}
        switch(daemon, servers["22"], up=False, services=len(copies) + 1)
        for name, old in before.items():
            wait_for_weights(hosts, short[name], ("21", "23"))
            new = places(name)
            moved = sum(was not in {"22", now} for was, now in zip(old, new, strict=True))
            rows.append(f"| `{name}` | {spread(old)} | {spread(new)} | {moved} |")
    assert [row for row in rows if row not in page("guides/schedulers")] == []


def test_sticky_sessions(hosts, tmp_path):
    text, _ = configurations(page("guides/sticky-sessions"))
    timeout = "persistence_timeout 1800"
    brief = variant(text, 81, timeout, "persistence_timeout 1")
    wide = variant(text, 82, timeout, f"{timeout}\npersistence_granularity 255.255.255.0")
    servers = populate(hosts, REAL[:2])
    with director(hosts, tmp_path, text + brief + wide) as (daemon, command):
        (own,) = {visit(hosts) for _ in range(5)}
        other = visit(hosts, client=8)
        assert other != own
        assert_as_shown("guides/sticky-sessions", command)
        assert len({visit(hosts, 82, client) for client in range(1, 5)}) == 1

        def seconds_left():
            listed = hosts["one"].run(["ipvsadm", "-Lnc"]).stdout
            minutes, seconds = re.search(rf"(\d+):(\d+) +\w+ +\S+:0 +{VIP}:81 ", listed).groups()
            return 60 * int(minutes) + int(seconds)

        # The closed connection keeps the template beyond its timeout, a minute at a time
        first = visit(hosts, 81)
        wait_until(lambda: 1 < seconds_left() <= 60, pause=0.2)
        assert visit(hosts, 81) == first
        assert 1 < seconds_left() <= 60

        with contextlib.closing(Connection(hosts)) as connection:
            assert command("drain", f"192.0.2.{own}").returncode == 0
            wait_for_weights(hosts, 80, [other])
            assert (visit(hosts), connection.ask()) == (other, own)
        assert command("undrain", f"192.0.2.{own}", "--wait").returncode == 0
        assert visit(hosts) == other
        switch(daemon, servers[other], up=False, services=3)
        wait_for_weights(hosts, 80, [own])
        assert visit(hosts) == own
        switch(daemon, servers[other], up=True, services=3)
        wait_for_weights(hosts, 80, [own, other])
        assert visit(hosts) == own
        assert visit(hosts, client=8) == other  # it was silent during the failure
        server = f"real_server 192.0.2.{other} 80 {{"
        (tmp_path / "file").write_text(text.replace(server, f"{server}\nweight 100"))
        assert command("reload").returncode == 0
        assert (visit(hosts), visit(hosts, client=9)) == (own, other)


@pytest.mark.parametrize("way", ["mark", "port 0", "group"])
def test_two_ports(hosts, tmp_path, way):
    guide = page("guides/sticky-sessions")
    _, text = configurations(guide)
    if way == "port 0":
        text = text.replace("fwmark 1 {", f"{VIP} 0 {{\nprotocol TCP")
    elif way == "group":
        text = text.replace("fwmark 1 {", "group web {\nprotocol TCP")
        text += f"virtual_server_group web {{\n{VIP} 80\n{VIP} 443\n}}\n"
    populate(hosts, REAL[:2])
    with director(hosts, tmp_path, text):
        if way == "mark":
            with pytest.raises(ConnectionRefusedError):
                single_requests.ask(hosts["client"], VIP, 80)
            (tmp_path / "rules").write_text(re.search(r"(?ms)^table ip .*?^\}\n", guide)[0])
            hosts["one"].run(["nft", "-f", str(tmp_path / "rules")])
        plain = {client: visit(hosts, 80, client) for client in (7, 8)}
        secure = {client: visit(hosts, 443, client) for client in (8, 7)}
        assert plain[7] != plain[8]
        assert (plain == secure) is (way != "group")


def test_sticky_sessions_at_a_fail_over(tmp_path):
    text, _ = configurations(page("guides/sticky-sessions"))
    text += variant(text, 81, "wlc", "mh") + STATE_SYNC
    with joined_pair(tmp_path, text) as (hosts, master, backup):
        populate(hosts, REAL[:2])
        master.start(master=True)
        backup.start(master=False)
        backup.wait_for_outlook(keeps=True)
        chosen = {client: visit(hosts, 80, client) for client in (7, 8)}
        hashed = {client: visit(hosts, 81, client) for client in range(1, 21)}
        assert len(set(hashed.values())) == 2
        assert master.daemon.stop() == 0
        backup.daemon.wait_for("vrrp_state_changed", new="MASTER")
        assert visit(hosts, 80, 8) == chosen[7] != chosen[8]
        assert {client: visit(hosts, 81, client) for client in reversed(hashed)} == hashed


def test_sorry_server(hosts, tmp_path):
    (text,) = configurations(page("guides/sorry-server"))
    steady = variant(text, 81, "quorum 2", "weight 2\nquorum 4\nhysteresis 1")
    plain = variant(text, 82, "    sorry_server_inhibit\n    inhibit_on_failure\n")
    alone = variant(text, 83, "    sorry_server 192.0.2.30 80\n    sorry_server_inhibit\n")
    servers = populate(hosts, HOSTS)
    with director(hosts, tmp_path, text + steady + plain + alone) as (daemon, command):

        def expect(serving):
            for port, names in serving.items():
                wait_for_weights(hosts, port, names)
                assert {visit(hosts, port) for _ in range(12)} <= set(names)

        switch(daemon, servers["23"], up=False, services=4)
        expect(dict.fromkeys((80, 81, 82, 83), ("21", "22")))
        opened = [Connection(hosts, port) for port in (80, 82) for _ in range(2)]
        inhibited, draining = (one for one in opened if one.server == "21")
        switch(daemon, servers["22"], up=False, services=4)
        expect({80: ["30"], 81: ["30"], 82: ["30"], 83: ["21"]})
        assert inhibited.ask() == draining.ask() == "21"
        states = re.findall(rf"(?m)^tcp {VIP}:8[03] +(\w+)", command("status").stdout)
        assert states == ["SORRY", "WEAK"]
        assert_as_shown("guides/sorry-server", command)
        sorry = [Connection(hosts, port) for port in (80, 82)]
        switch(daemon, servers["22"], up=True, services=4)
        expect({80: ["21", "22"], 81: ["30"], 82: ["21", "22"]})
        assert sorry[0].ask() == sorry[1].ask() == "30"
        switch(daemon, servers["23"], up=True, services=4)
        expect({80: REAL, 81: REAL})
        assert command("drain", "192.0.2.23").returncode == 0
        assert "would lose its quorum" in command("drain", "192.0.2.22").stderr
        assert command("disable", f"{VIP}:80").returncode == 0
        expect({80: ["30"]})
        for connection in opened + sorry:
            connection.sock.close()
