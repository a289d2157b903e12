"""A pair of directors with DR: open connections, and directors that are real servers themselves."""

import contextlib
import subprocess
import sys
import time

import pytest
from support.networks.forwarding_net import answers, ask, forwarding_network, set_up_direct

from lvskeeper.kernel.ipvs.proc import open_connections
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.synced import wait_until

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(300)]

VIP = "192.0.2.10"
CONNECTIONS = 20
ECHO = """
import socket, threading
def answer(sock):
    while data := sock.recv(100):
        sock.sendall(data)
listener = socket.create_server(("0.0.0.0", 7), backlog=100)
print("ready", flush=True)
while True:
    threading.Thread(target=answer, args=(listener.accept()[0],), daemon=True).start()
"""
CLIENT = f"""
import socket, sys, time
members = [socket.create_connection(("{VIP}", 7), timeout=10) for _ in range({CONNECTIONS})]
def alive(sock):
    try:
        return sock.recv(100) == b"x"
    except OSError:
        return False
while True:
    for sock in members:
        try:
            sock.sendall(b"x")
        except OSError:
            pass
    print(sum(map(alive, members)), flush=True)
    sys.stdin.readline()
"""
SILENCE = """
table inet silence {
    chain in {
        type filter hook input priority 0
        udp dport 8848 @th,96,8 > 0 counter  # the number of connections in a message
        udp dport 8848 drop
    }
}
"""
INSTANCE = f"""
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    virtual_ipaddress {{
        {VIP}
    }}
}}
"""


def virtual_server(port, *servers):
    reals = "".join(
        f"    real_server {one} {port} {{\n        TCP_CHECK {{\n        }}\n    }}\n"
        for one in servers
    )
    return (
        f"virtual_server {VIP} {port} {{\n    protocol TCP\n    lb_algo rr\n    lb_kind DR\n"
        f"    check_vip\n    delay_loop 1\n    connect_timeout 1\n{reals}}}\n"
    )


def state_sync(own, peer):
    return (
        f"state_sync {{\n    interface eth1\n    address 198.51.100.{own}\n"
        f"    peer 198.51.100.{peer}\n}}\n"
    )


@pytest.fixture
def network():
    with forwarding_network() as hosts:
        yield hosts


def start_pair(network, folder, text):
    """Start both directors; return the master and the backup."""
    made = []
    for name, own, peer in (("one", 2, 3), ("two", 3, 2)):
        file = folder / f"{name}.conf"
        file.write_text(f"{INSTANCE}{state_sync(own, peer)}{text}")
        made.append(Daemon(network[name], file, folder / name))
    made[0].start()
    made[0].wait_for("vrrp_state_changed", new="MASTER", timeout=60)
    made[1].start()
    made[1].wait_for("vrrp_master_learned", timeout=60)
    return made


class OpenConnections:
    """Connections of the client that stay open."""

    def __init__(self, client):
        self._process = client.popen(
            [sys.executable, "-c", CLIENT], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def alive(self, *, ask=True):
        """Return how many connections still answer."""
        if ask:
            self._process.stdin.write("\n")
            self._process.stdin.flush()
        return int(self._process.stdout.readline())

    def close(self):
        self._process.kill()
        self._process.wait()
        self._process.stdin.close()
        self._process.stdout.close()


def test_open_connections_outlive_a_stop_and_a_cut_link(network, tmp_path):
    servers = []
    for name in ("near1", "near2"):
        set_up_direct(network[name])
        server = network[name].popen([sys.executable, "-c", ECHO], stdout=subprocess.PIPE)
        assert server.stdout.readline() == "ready\n"
        servers.append(server)
    text = virtual_server(7, "192.0.2.21", "192.0.2.22")
    one, two = start_pair(network, tmp_path, text)
    connections = None
    try:
        for daemon in (one, two):
            daemon.wait_for("state_sync_keeps", timeout=60)
        connections = OpenConnections(network["client"])
        assert connections.alive(ask=False) == CONNECTIONS
        time.sleep(3)  # IPVS sends what it has collected every two seconds
        mark = time.monotonic()
        one.stop()
        two.wait_for("vrrp_state_changed", new="MASTER", since=mark, timeout=30)
        assert connections.alive() == CONNECTIONS

        one.start()
        one.wait_for("vrrp_master_learned", since=mark, timeout=60)
        time.sleep(12)  # IPVS sends a connection again with its first packet after 10 s
        assert connections.alive() == CONNECTIONS
        time.sleep(3)
        mark = time.monotonic()
        network["switch"].ip("link set two-eth0 down")  # the front of the second director
        one.wait_for("vrrp_state_changed", new="MASTER", since=mark, timeout=30)
        assert connections.alive() == CONNECTIONS
    finally:
        if connections is not None:
            connections.close()
        for process in servers:
            process.kill()
            process.wait()
            process.stdout.close()
        for daemon in (one, two):
            daemon.kill()


def open_ports(host):
    listed = inside(host.name, lambda: list(open_connections(TIMEOUT)))
    return {entry.client.port for entry in listed}


def has_missed_a_message(host):
    return "packets 0" not in host.run(["nft", "list table inet silence"]).stdout


def test_a_rolling_restart_revives_no_closed_connection(network, tmp_path):
    def start(daemon):
        mark = time.monotonic()
        daemon.start()
        daemon.wait_for("state_sync_keeps", since=mark, timeout=TIMEOUT)

    set_up_direct(network["near1"])
    start_servers([Server(network["near1"], "near1", http=[80])])
    one, two = start_pair(network, tmp_path, virtual_server(80, "192.0.2.21"))
    with contextlib.ExitStack() as stack:
        for daemon in (one, two):
            stack.callback(daemon.kill)
        two.wait_for("state_sync_keeps", timeout=TIMEOUT)
        closed, idle = (
            stack.enter_context(connect_in(network["client"], VIP, 80, TIMEOUT)) for _ in range(2)
        )
        wait_until(lambda: len(open_ports(network["two"])) == 2, "the backup has both")
        network["two"].run(["nft", SILENCE])
        closed.close()
        wait_until(lambda: has_missed_a_message(network["two"]), "IPVS sends the end")
        two.stop()
        network["two"].run(["nft", "delete table inet silence"])
        start(two)
        one.stop()
        start(one)
        assert open_ports(network["one"]) == {idle.getsockname()[1]} < open_ports(network["two"])


@pytest.mark.parametrize(("cut", "serving"), [("two", "one"), ("one", "two")])
def test_a_cut_off_director_revives_no_closed_connection(network, tmp_path, cut, serving):
    def connect():
        client = stack.enter_context(connect_in(network["client"], VIP, 80, TIMEOUT))
        return client, client.getsockname()[1]

    def wait_for_both(event, since=0):
        for daemon in daemons:
            daemon.wait_for(event, since=since, timeout=TIMEOUT)

    set_up_direct(network["near1"])
    start_servers([Server(network["near1"], "near1", http=[80])])
    daemons = start_pair(network, tmp_path, virtual_server(80, "192.0.2.21"))
    with contextlib.ExitStack() as stack:
        for daemon in daemons:
            stack.callback(daemon.kill)
        wait_for_both("state_sync_keeps")
        earlier, port = connect()
        wait_until(lambda: port in open_ports(network["two"]), "the backup has the connection")
        mark = time.monotonic()
        network["switch"].ip(f"link set {cut}-eth0 nomaster")
        network[cut].run(["nft", SILENCE])
        daemons[1].wait_for("vrrp_state_changed", new="MASTER", since=mark, timeout=TIMEOUT)
        wait_for_both("state_sync_cuts", mark)
        earlier.close()
        wait_until(lambda: has_missed_a_message(network[cut]), "IPVS sends the end")
        _, port = connect()
        mark = time.monotonic()
        network[cut].run(["nft", "delete table inet silence"])
        wait_until(lambda: port in open_ports(network[cut]), "the directors meet")
        _, later = connect()
        wait_until(lambda: later in open_ports(network[cut]), "the kernel sends its next messages")
        assert open_ports(network[serving]) == {port, later} < open_ports(network[cut])
        network["switch"].ip(f"link set {cut}-eth0 master near")
        wait_for_both("state_sync_keeps", mark)


def test_two_machines_are_directors_and_real_servers(network, tmp_path):
    names = ("one", "two")
    for name in names:
        set_up_direct(network[name])
    start_servers([Server(network[name], name, http=[80]) for name in names])
    one, two = start_pair(network, tmp_path, virtual_server(80, "192.0.2.1", "192.0.2.2"))
    try:
        assert all(ask(network["client"], VIP) for _ in range(12))
        assert answers(network["client"], VIP, names).keys() == set(names)
        mark = time.monotonic()
        one.stop()
        two.wait_for("vrrp_state_changed", new="MASTER", since=mark, timeout=30)
        assert all(ask(network["client"], VIP) for _ in range(12))
    finally:
        for daemon in (one, two):
            daemon.kill()
