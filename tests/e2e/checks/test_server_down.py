"""``on_server_down reset`` with the kernel's IPVS: each kind of client reaches a living server.

Each service has a real server and a backup server. Their health is a port on the director, so the
failed server stays silent, as a dead one does.
"""

import contextlib
import json
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from support.networks.flat_network import LIPS, flat_network, real_servers, server_address
from support.traffic.single_requests import family_of
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.topology import VIPS4, VIPS6
from lvskeeper.lab.vm.kernels import inside_vm

pytestmark = [pytest.mark.root, pytest.mark.ipvs]

HEALTH = 9000
WAIT_TIMEOUT = 15.0
FNAT = "lb_kind FNAT\nladdr_group_name lips"
SYSCTL = Path("/proc/sys/net/ipv4/vs/expire_nodest_conn")


class Service(NamedTuple):
    vip: str
    port: int
    protocol: str
    lines: str
    own: str = ""
    """Lines of its real server."""

    def text(self) -> str:
        first, second = (server_address(n, ipv6=":" in self.vip) for n in (1, 2))
        check = f"TCP_CHECK {{\nconnect_ip 127.0.0.1\nconnect_port {HEALTH}\nconnect_timeout 10\n}}"
        return (
            f"virtual_server {self.vip} {self.port} {{\nprotocol {self.protocol}\n{self.lines}\n"
            "delay_loop 0.5\nretry 0\n"
            f"real_server {first} {self.port} {{\n{self.own}\n{check}\n}}\n"
            f"backup_real_server {second} {self.port} {{\n}}\n}}\n"
        )


RESET = "on_server_down reset"
STREAMS = (
    Service(VIPS4[0], 80, "TCP", f"lb_kind NAT\n{RESET}"),
    Service(VIPS4[0], 81, "TCP", f"{FNAT}\n{RESET}"),
    Service(VIPS4[0], 82, "TCP", f"{FNAT}\nsyn_proxy always\n{RESET}"),
    Service(VIPS4[0], 83, "TCP", "lb_kind NAT\ninhibit_on_failure", RESET),
    Service(VIPS4[1], 80, "TCP", f"lb_kind DR\n{RESET}"),
    Service(VIPS6[0], 80, "TCP", f"{FNAT}\n{RESET}"),
    Service(VIPS6[1], 80, "TCP", f"lb_kind DR\n{RESET}"),
)
FLOWS = (
    Service(VIPS4[0], 53, "UDP", f"{FNAT}\n{RESET}"),
    Service(VIPS4[1], 53, "UDP", f"lb_kind DR\n{RESET}"),
)
SPARED = (
    Service(VIPS4[2], 84, "TCP", "lb_kind NAT\nlb_algo sh"),
    Service(VIPS4[2], 85, "TCP", f"lb_kind NAT\n{RESET}", "on_server_down keep"),
    Service(VIPS4[3], 80, "TCP", f"lb_kind DR\n{RESET} 3600"),
)


def connect(client: Namespace, service: Service, port: int = 0) -> socket.socket:
    kind = socket.SOCK_STREAM if service.protocol == "TCP" else socket.SOCK_DGRAM
    made = inside(client.name, lambda: socket.socket(family_of(service.vip), kind))
    made.settimeout(WAIT_TIMEOUT)
    made.bind(("", port))
    if kind == socket.SOCK_STREAM:
        made.connect((service.vip, service.port))
    return made


def server_of(connection: socket.socket, service: Service) -> str:
    """Return the name of the server that answers."""
    if service.protocol == "UDP":
        connection.sendto(b"?", (service.vip, service.port))
        return json.loads(connection.recv(2000).partition(b"\n")[0])["server"]
    connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
    return json.loads(connection.recv(2000).partition(b"\r\n\r\n")[2])["server"]


def answers(connection: socket.socket, service: Service, server: str) -> bool:
    connection.settimeout(0.5)
    with contextlib.suppress(TimeoutError):
        return server_of(connection, service) == server
    return False


@contextlib.contextmanager
def healthy(director: Namespace) -> Iterator[None]:
    with inside(director.name, lambda: socket.create_server(("127.0.0.1", HEALTH), backlog=4096)):
        yield


@pytest.mark.integration
def test_clients_of_a_failed_server_reach_a_living_one(tmp_path: Path) -> None:
    services = (*STREAMS, *FLOWS, *SPARED)
    file = tmp_path / "lvskeeper.conf"
    file.write_text(LIPS + "".join(one.text() for one in services))
    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(flat_network(2))
        daemon = stack.enter_context(Daemon(lab.director, file, tmp_path / "run"))
        with healthy(lab.director):
            daemon.start(wait=False)
            start_servers([
                Server(space, f"rs{number}", http=range(80, 86), udp=[53])
                for number, space in enumerate(real_servers(lab), 1)
            ])  # fmt: skip
            daemon.wait_for("daemon_ready", timeout=180)
            clients = {one: stack.enter_context(connect(lab.client, one)) for one in services}
            assert {server_of(client, one) for one, client in clients.items()} == {"rs1"}
            ports = {one: client.getsockname()[1] for one, client in clients.items()}

        for service in STREAMS:
            with pytest.raises(ConnectionResetError):  # although the client sends nothing
                clients[service].recv(1)
            clients[service].close()
        for service in STREAMS:
            # NFS comes back from the same port.
            with connect(lab.client, service, ports[service]) as again:
                assert server_of(again, service) == "rs2", service
        for service in FLOWS:
            wait_until(lambda one=service: answers(clients[one], one, "rs2"), str(service))
        assert inside(lab.director.name, SYSCTL.read_text) == "0\n"
        director = Client(daemon.run_dir).snapshot().director
        assert director.reset_clients == len(STREAMS) + len(FLOWS)

        since = time.monotonic()
        with healthy(lab.director):
            for service in SPARED:
                name = f"tcp {service.vip}:{service.port}"
                daemon.wait_for("real_server_up", since=since, virtual_server=name)
                assert server_of(clients[service], service) == "rs1", service
        assert not daemon.events("drift_repaired", "upkeep_failed")


@pytest.mark.long
@pytest.mark.skipif(not inside_vm(), reason="it judges a duration: only in a VM")
def test_a_large_table_of_connections_delays_no_reset(tmp_path: Path) -> None:
    translated, direct, padding = STREAMS[1], FLOWS[1], f"{VIPS4[2]}:0"
    file = tmp_path / "lvskeeper.conf"
    file.write_text(LIPS + translated.text() + direct.text())
    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(flat_network(2))
        daemon = stack.enter_context(Daemon(lab.director, file, tmp_path / "run"))
        start_servers([
            Server(space, f"rs{number}", http=[81], udp=[53])
            for number, space in enumerate(real_servers(lab), 1)
        ])  # fmt: skip
        rules = f"-A -u {padding} -p 300\n-a -u {padding} -r {server_address(2)} -g\n"
        lab.director.run(["ipvsadm", "-R"], input_text=rules)
        with connect(lab.client, direct) as filler:
            for port in range(1000, 65_000):
                filler.sendto(b"", (VIPS4[2], port))
        with healthy(lab.director):
            daemon.start()
            stream = stack.enter_context(connect(lab.client, translated))
            flow = stack.enter_context(connect(lab.client, direct))
            assert server_of(stream, translated) == server_of(flow, direct) == "rs1"
        with pytest.raises(ConnectionResetError):
            stream.recv(1)
        wait_until(lambda: answers(flow, direct, "rs2"))
        assert time.monotonic() - daemon.events("real_server_down")[-1].seen < 4
