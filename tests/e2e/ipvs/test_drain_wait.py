"""`drain --wait` on a real IPVS: closed connections do not count, and half-closed ones go on."""

import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.networks.forwarding_net import forwarding_network
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.client import Client
from lvskeeper.cli.main import main
from lvskeeper.errors import ExitStatus
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.observe.views.director import OverridesView

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

VIP = "192.0.2.10"
NEAR = {"near1": "192.0.2.21", "near2": "192.0.2.22"}
FAR = {"far1": "198.51.100.21", "far2": "198.51.100.22"}
FULLNAT = "FNAT\nladdr_group_name lips"
METHODS = {
    "DR": ("DR", NEAR),
    "TUN": ("TUN", NEAR),
    "NAT": ("NAT", FAR),
    "FULLNAT": (FULLNAT, FAR),
    "syn_proxy": (f"{FULLNAT}\nsyn_proxy always", FAR),
    "fast_path": (f"{FULLNAT}\nfast_path", FAR),
}
PORTS = {name: port for port, name in enumerate(METHODS, 81)}
FILES = ("DR", "TUN", "NAT", "FULLNAT", "syn_proxy"), ("fast_path",)


@pytest.fixture(scope="module")
def site(tmp_path_factory, request):
    folder = tmp_path_factory.mktemp("drain")
    text = "local_address_group lips {\n198.51.100.200 eth1\n}\n"
    for name in request.param:
        kind, servers = METHODS[name]
        reals = "".join(f"real_server {it} {PORTS[name]} {{\n}}\n" for it in servers.values())
        text += f"virtual_server {VIP} {PORTS[name]} {{\n"
        text += f"protocol TCP\nlb_algo rr\nlb_kind {kind}\n{reals}}}\n"
    (folder / "file.conf").write_text(text)
    with (
        forwarding_network() as hosts,
        Daemon(hosts["one"], folder / "file.conf", folder / "run") as daemon,
    ):
        hosts["one"].run(["modprobe", "ipip"])
        hosts["one"].ip(f"address add {VIP}/32 dev eth0")
        for name in NEAR:
            quiet = {"all/arp_ignore": "1", "all/arp_announce": "2", "tunl0/rp_filter": "0"}
            set_sysctls(hosts[name].name, {f"ipv4/conf/{key}": it for key, it in quiet.items()})
            hosts[name].ip("link set tunl0 up", f"address add {VIP}/32 dev tunl0")
        for name in FAR:
            hosts[name].ip("route replace default via 198.51.100.2")
        daemon.start()
        yield hosts, daemon


@pytest.mark.parametrize(
    ("site", "method"),
    [pytest.param(file, name, id=name) for file in FILES for name in file],
    indirect=["site"],
)
def test_it_waits_for_open_connections_only_and_cuts_none(site, method, request):
    (hosts, daemon), port = site, PORTS[method]
    (first, address), (second, other) = METHODS[method][1].items()

    def order(line):
        return main([*line.split(), "--vs", f"{VIP}:{port}", "--run-dir", str(daemon.run_dir)])

    def opened(name, make):
        request.addfinalizer((made := inside(hosts[name].name, make)).close)
        made.settimeout(LIMIT)
        return made

    def connect(name, source=0):
        client = opened(
            "client", lambda: socket.create_connection((VIP, port), LIMIT, ("", source))
        )
        return client, opened(name, lambda: listeners[name].accept()[0])

    def close(one, two):
        one.close()
        assert two.recv(1) == b""
        two.close()

    def is_drained():
        began, status = time.monotonic(), order(f"drain {address} --wait --limit 30")
        sys.stdout.write(f"{method}: waited {time.monotonic() - began:.1f} s\n")
        return status == ExitStatus.OK

    listeners = {it: opened(it, lambda: socket.create_server(("", port))) for it in (first, second)}
    order(f"weight {other} 0")
    close(*connect(first))
    close(*reversed(connect(first, 20_000 + port)))
    order(f"undrain {other}")
    assert is_drained()
    close(*connect(second, 20_000 + port))  # the entry of this port must not lead to the first

    order(f"undrain {address}")
    order(f"weight {other} 0")
    client, server = connect(first)
    order(f"undrain {other}")
    client.shutdown(socket.SHUT_WR)
    order(f"drain {address}")

    def has_downloaded():
        server.send(b"x")
        (found,) = Client(daemon.run_dir).get("/overrides", OverridesView).orders
        assert (client.recv(1), found.override.state) == (b"x", "draining")
        return found.override.age > 6

    wait_until(has_downloaded, pause=0.3)
    if method in {"DR", "TUN"}:  # a silent one looks closed there
        assert is_drained()
    else:
        assert order(f"drain {address} --wait --limit 6") == ExitStatus.TIMED_OUT
    for _ in range(30):  # more than the server sends without an acknowledgement
        server.send(bytes(1000))
        assert len(client.recv(1000)) == 1000
    close(server, client)
    assert is_drained()
    order(f"undrain {address}")
    mode = ["sysctl", "-n", "net.ipv4.vs.conn_reuse_mode"]
    wait_until(lambda: hosts["one"].run(mode).stdout == "1\n")


@pytest.mark.parametrize(
    ("site", "method"),
    [pytest.param(file, name, id=name) for file in FILES for name in file],
    indirect=["site"],
)
def test_idle_ends_the_wait_for_a_silent_client_and_cuts_none(site, method, request, capsys):
    (hosts, daemon), port = site, PORTS[method]
    (first, address), (_, other) = METHODS[method][1].items()

    def order(line):
        return main([*line.split(), "--vs", f"{VIP}:{port}", "--run-dir", str(daemon.run_dir)])

    listener = inside(hosts[first].name, lambda: socket.create_server(("", port)))
    order(f"weight {other} 0")
    client = inside(hosts["client"].name, lambda: socket.create_connection((VIP, port), LIMIT))
    server = listener.accept()[0]
    for sock in (listener, client, server):
        request.addfinalizer(sock.close)
    order(f"undrain {other}")
    request.addfinalizer(lambda: order(f"undrain {address}"))

    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(order, f"drain {address} --idle 6 --limit 60")
        used = began = time.monotonic()
        while used - began < 9:
            time.sleep(1.5)
            used = time.monotonic()
            client.send(b"x")
            assert server.recv(1) == b"x"
        assert waiting.result() == ExitStatus.OK
    assert time.monotonic() - used >= 6
    printed = capsys.readouterr().out
    assert "1 open or closing connections left, silent for " in printed
    assert "the remaining connections have been silent for 6" in printed
    server.send(b"x")
    assert client.recv(1) == b"x"
