"""A director whose kernel or processes are in trouble, on a real IPVS."""

import contextlib
import json
import select
import socket
import time

import pytest
from support.daemon.commands import command
from support.kernel.limits import (
    CONNTRACK_LIMIT,
    NEIGHBOUR_LIMITS,
    without_conntrack,
    without_neighbours,
)
from support.networks.flat_network import LIPS, flat_network, real_servers, server_address
from support.traffic.single_requests import ask
from support.waiting import wait_until

from lvskeeper.lab.clients.survivors import Idle
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.topology import VIPS4
from lvskeeper.lab.vm.kernels import inside_vm

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.first_namespaces,
]

VIP = VIPS4[0]
FULLNAT = "lb_kind FNAT\nladdr_group_name lips"
TEXT = f"""{LIPS}
virtual_server {VIP} 80 {{
    protocol TCP
    {FULLNAT}
    delay_loop 0.5
    connect_timeout 0.5
    retry 0
    on_server_down reset
    real_server {server_address(1)} 80 {{
        TCP_CHECK {{
        }}
    }}
}}
"""
SILENT = "table ip silent { chain in { type filter hook input priority 0; tcp dport 80 drop; }; }"


@pytest.fixture(scope="module")
def lab():
    with flat_network(1) as made:
        start_servers([Server(real_servers(made)[0], "rs1", http=[80], udp=[53])])
        yield made


@pytest.fixture(scope="module")
def daemon(lab, tmp_path_factory):
    folder = tmp_path_factory.mktemp("distress")
    with Daemon(lab.director, folder / "lvskeeper.conf", folder / "run") as made:
        made.file.write_text(TEXT)
        made.start()
        yield made


def wait_for_probes(daemon, result, number):
    """Wait for *number* more probes with *result*."""

    def count():
        lines = command("metrics", "--run-dir", daemon.run_dir).out.splitlines()
        found = [line for line in lines if line.startswith("lvskeeper_probes_total")]
        return sum(float(line.split()[-1]) for line in found if f'"{result}"' in line)

    goal = count() + number
    wait_until(lambda: count() >= goal, lambda: str(daemon.logged), pause=1)


@pytest.mark.skipif(not inside_vm(), reason="it lowers limits of the whole machine: only in a VM")
@pytest.mark.parametrize(
    ("trouble", "limit"),
    [(without_conntrack, CONNTRACK_LIMIT), (without_neighbours, NEIGHBOUR_LIMITS[0])],
)
def test_a_full_table_takes_no_server_out_and_hides_no_later_failure(lab, daemon, trouble, limit):
    (server,), since = real_servers(lab), time.monotonic()
    with contextlib.closing(Idle(lab.client, VIP, 80)) as connection:
        with trouble(lab):
            wait_for_probes(daemon, "broken", 2)
            assert limit in command("explain", "vs", f"{VIP}:80", "--run-dir", daemon.run_dir).out
        connection.begin()
        wait_until(connection.works)
    assert ask(lab.client, VIP, 80).server == "rs1"
    assert not daemon.events("real_server_down", since=since)

    server.run(["nft", SILENT])
    daemon.wait_for("real_server_down", since=since)
    server.run(["nft", "delete table ip silent"])
    back = daemon.wait_for("real_server_up", since=since)
    daemon.wait_for("health_applied", since=back.seen)


@contextlib.contextmanager
def early_flow(lab):
    """Send a datagram before the block; after it, the same port must be served through a LIP."""

    def has_lip():
        flow.sendto(b"?", (VIP, 53))
        if not select.select([flow], [], [], 0)[0]:
            return False
        return json.loads(flow.recv(2000).partition(b"\n")[0])["peer"].startswith("10.0.0.1")

    with inside(lab.client.name, lambda: socket.socket(type=socket.SOCK_DGRAM)) as flow:
        flow.sendto(b"?", (VIP, 53))
        listing = ["conntrack", "-L", "-p", "udp", "--sport", str(flow.getsockname()[1])]
        wait_until(lambda: lab.director.run(listing).stdout)
        yield
        wait_until(has_lip, lambda: lab.director.run(listing).stdout, pause=0.2)


def test_a_udp_flow_that_began_before_its_service_gets_a_local_address(lab, daemon):
    server = f"real_server {server_address(1)} 53 {{\n}}"
    service = f"virtual_server {VIP} 53 {{\nprotocol UDP\n{FULLNAT}\n{server}\n}}\n"
    daemon.file.write_text(TEXT + service)
    with early_flow(lab):
        daemon.wait_for("reload_applied", since=daemon.reload())

    frozen = daemon.freeze(daemon.role("director"))
    lab.director.run(["ipvsadm", "-C"])
    with early_flow(lab):
        daemon.thaw(frozen)
