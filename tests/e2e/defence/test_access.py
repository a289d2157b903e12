"""Access lists and limits with the kernel's IPVS, for each forwarding method and in a pair."""

import contextlib
import re
import socket
import subprocess
import time
from typing import NamedTuple

import pytest
from support.networks.flat_network import LIPS, flat_network, real_servers, server_address
from support.pair.cluster_nodes import make_files
from support.traffic.single_requests import family_of
from support.waiting import wait_until

from lvskeeper.cli.main import main
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.topology import FRONT, VIPS4, VIPS6, Laboratory, Plan, real_server

pytestmark = [pytest.mark.root, pytest.mark.ipvs]

GOOD, GREEDY, STRANGER, DENIED = (
    {4: f"192.0.2.{200 + n}", 6: f"2001:db8:c:{n}::1"} for n in (1, 2, 9, 3)
)
RECEIVE_ERRORS = {4: (socket.IPPROTO_IP, 11), 6: (socket.IPPROTO_IPV6, 25)}
FNAT = "lb_kind FNAT\nladdr_group_name lips"
LISTS = "allow 192.0.2.200/29 2001:db8:c::/61\ndeny 192.0.2.203 2001:db8:c:3::/64"
MARKING = (
    "table inet marking { chain pre { type filter hook prerouting priority mangle;"
    f"ip daddr {VIPS4[2]} tcp dport 84-85 meta mark set 7; }}; }}"
)


class Service(NamedTuple):
    vip: str
    port: int
    lines: str
    protocol: str = "TCP"
    head: str = ""

    def text(self, rules):
        server = server_address(1, ipv6=":" in self.vip)
        return (
            f"virtual_server {self.head or f'{self.vip} {self.port}'} {{\n"
            f"protocol {self.protocol}\nlb_algo rr\n{self.lines}\n{rules}\n"
            f"real_server {server} {self.port} {{\n}}\n}}\n"
        )


SERVICES = (
    Service(VIPS4[0], 80, "lb_kind NAT"),
    Service(VIPS4[0], 81, FNAT),
    Service(VIPS4[0], 82, f"{FNAT}\nsyn_proxy always"),
    Service(VIPS4[0], 83, f"{FNAT}\nsyn_proxy above 1000/s"),
    Service(VIPS4[1], 80, "lb_kind DR"),
    Service(VIPS4[2], 84, "lb_kind NAT", head="fwmark 7"),
    Service(VIPS4[3], 80, "lb_kind TUN"),
    Service(VIPS6[0], 80, FNAT),
    Service(VIPS6[0], 81, f"{FNAT}\nsyn_proxy always"),
    Service(VIPS6[1], 80, "lb_kind DR"),
    Service(VIPS4[0], 53, FNAT, "UDP"),
    Service(VIPS4[1], 53, "lb_kind DR", "UDP"),
    Service(VIPS6[1], 53, "lb_kind DR", "UDP"),
)


def add_clients(lab):
    for client in (GOOD, GREEDY, STRANGER, DENIED):
        lab.client.ip(f"addr add {client[4]}/24 dev eth0", f"addr add {client[6]} dev eth0 nodad")
    for space in lab.directors:
        space.ip("route add 2001:db8:c::/48 via 2001:db8:c::10")


def is_served(connection, service):
    try:
        if service.protocol == "UDP":
            connection.sendto(b"?", (service.vip, service.port))
        else:
            connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
        return b"rs1" in connection.recv(2000)
    except ConnectionError:
        return False
    except TimeoutError:
        pytest.fail(f"no answer from {service}")


def visit(stack, lab, service, client):
    """Return the open connection of a *client* that is served, or ``None`` if it is refused."""
    kind = socket.SOCK_STREAM if service.protocol == "TCP" else socket.SOCK_DGRAM
    made = inside(lab.client.name, lambda: socket.socket(family_of(service.vip), kind))
    stack.enter_context(made).settimeout(15)
    version = 6 if ":" in service.vip else 4
    made.bind((client[version], 0))
    with contextlib.suppress(ConnectionError):
        if kind == socket.SOCK_STREAM:
            made.connect((service.vip, service.port))
        else:  # with DR, the server answers from its own address
            made.setsockopt(*RECEIVE_ERRORS[version], 1)
        if is_served(made, service):
            return made
    return None


def command(daemon, capsys, *words):
    status = main([*words, "--run-dir", str(daemon.run_dir)])
    return status, "".join(capsys.readouterr())


@pytest.mark.integration
def test_each_kind_of_service_refuses_the_same_clients(tmp_path, capsys):
    file = tmp_path / "lvskeeper.conf"

    def write(rules):
        file.write_text(LIPS + "".join(one.text(rules) for one in SERVICES))

    def served(client):
        return {one: visit(stack, lab, one, client) for one in SERVICES}

    def refusing(connections):
        return [one for one, connection in connections.items() if connection is None]

    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(flat_network(1))
        (server,) = real_servers(lab)
        add_clients(lab)
        server.run(
            ["ip", "-6", "route", "add", "2001:db8:c::/48", "via", "fd00::1", "table", "100"]
        )
        server.ip("link add tunnel type ipip remote 10.0.0.1", "link set tunnel up")
        server.ip(f"addr add {VIPS4[3]} dev tunnel")
        lab.director.run(["nft", MARKING])
        lab.director.run(["sysctl", "net.ipv4.icmp_ratelimit=0", "net.ipv6.icmp.ratelimit=0"])
        write(f"{LISTS}\nclient_connections 2")
        daemon = stack.enter_context(Daemon(lab.director, file, tmp_path / "run"))
        daemon.start(wait=False)
        start_servers([Server(server, "rs1", http=range(80, 86), udp=[53])])
        daemon.wait_for("daemon_ready", timeout=180)

        assert refusing(served(STRANGER)) == refusing(served(DENIED)) == list(SERVICES)
        first, second = served(GREEDY), served(GREEDY)
        assert refusing(first) == refusing(second) == []
        listing = ["nft", "list", "table", "inet", "lvskeeper_access"]
        full = re.compile(r"set full[^}]*elements")
        wait_until(lambda: len(full.findall(lab.director.run(listing).stdout)) == 5, "no count")
        assert refusing(served(GREEDY)) == list(SERVICES)
        good = served(GOOD)
        assert refusing(good) == []
        assert all(is_served(connection, one) for one, connection in first.items())

        assert command(daemon, capsys, "deny", GREEDY[4], GREEDY[6], "--why", "test")[0] == 0
        assert not any(is_served(connection, one) for one, connection in first.items())
        assert all(is_served(connection, one) for one, connection in good.items())
        shown = command(daemon, capsys, "status")[1]
        assert re.search(rf"\n{GREEDY[4]} .* with undeny +root on .* test\n", shown), shown

        write("client_rate 1/m")
        assert command(daemon, capsys, "reload")[0] == 0
        assert refusing(served(STRANGER)) == []
        assert refusing(served(STRANGER)) == list(SERVICES)
        assert all(is_served(connection, one) for one, connection in good.items())
        assert not daemon.events("ruleset_repaired", "upkeep_failed")
        assert daemon.stop() == 0
        assert "lvskeeper" not in lab.director.run(["nft", "list", "tables"]).stdout


@pytest.mark.long
@pytest.mark.parametrize(
    "service", [SERVICES[1], SERVICES[2], SERVICES[4]], ids=["FNAT", "cookies", "DR"]
)
def test_a_greedy_client_does_not_disturb_another_one(tmp_path, service):
    """The server has room for 200 connections, and the greedy client asks for 500."""
    file = tmp_path / "lvskeeper.conf"
    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(flat_network(1))
        add_clients(lab)
        (tmp_path / "nginx.conf").write_text(
            f"daemon off; master_process off; pid {tmp_path}/pid; error_log {tmp_path}/errors;"
            "events { worker_connections 200; } http { access_log off;"
            f"server {{ listen {service.port}; return 200 rs1; }} }}"
        )
        real_servers(lab)[0].popen(["nginx", "-e", "stderr", "-c", str(tmp_path / "nginx.conf")])
        file.write_text(LIPS + service.text("client_rate 20/s\nclient_connections 50"))
        daemon = stack.enter_context(Daemon(lab.director, file, tmp_path / "run"))
        daemon.start()

        def ask():
            with contextlib.ExitStack() as own:
                began = time.monotonic()
                made = inside(lab.client.name, socket.socket)
                own.enter_context(made).settimeout(5)
                made.bind((GOOD[4], 0))
                made.connect((service.vip, service.port))
                made.sendall(b"GET / HTTP/1.0\r\n\r\n")
                assert b"rs1" in made.recv(2000)
                return time.monotonic() - began

        def ask_for(seconds):
            end, waits = time.monotonic() + seconds, []
            while time.monotonic() < end:
                waits.append(ask())
                time.sleep(0.1)
            return sorted(waits)

        ask()
        calm = ask_for(3)
        url = f"http://{service.vip}:{service.port}/"
        greedy = lab.client.popen(["wrk", "-t1", "-c500", "-d8s", url], stdout=subprocess.PIPE)
        busy = ask_for(8)
        greedy.communicate()
        for name, waits in (("alone", calm), ("beside the greedy client", busy)):
            figures = f"median {waits[len(waits) // 2]:.3f} s, longest {waits[-1]:.3f} s"
            print(f"{name}: {len(waits)} answers, {figures}")  # noqa: T201 - the figures
        began = daemon.wait_for("clients_refused")
        assert began.fields["busiest"].startswith("192.0.2.10 ")
        ended = daemon.wait_for("refusals_ended", timeout=60)
        assert ended.fields["packets"] > 1000
        assert len(daemon.events("clients_refused")) == 1


@pytest.mark.long
def test_an_order_holds_on_both_directors_of_a_pair(tmp_path, capsys):
    make_files(tmp_path, "lb1", "lb2")
    service, file = Service("192.0.2.100", 80, FNAT), tmp_path / "pair.conf"
    file.write_text(f"""
        cluster {{
            node lb1 1 192.0.2.1
            node lb2 2 192.0.2.2
            token_file {tmp_path}/token
            certificate {tmp_path}/${{_INSTANCE}}.pem
            key {tmp_path}/${{_INSTANCE}}.key
            ca {tmp_path}/ca.pem
        }}
        vrrp_instance web {{
            interface {FRONT}
            virtual_router_id 51
            @lb1 priority 150
            virtual_ipaddress {{
                {service.vip}
            }}
        }}
        local_address_group lips {{
            10.0.0.${{_NODE}}0 back
        }}
    """ + service.text("").replace(server_address(1), real_server(1)[0]))  # fmt: skip

    def served():
        return [visit(stack, lab, service, who) is not None for who in (GOOD, GREEDY, DENIED)]

    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(Laboratory(Plan(directors=2, servers=1, vips=False, lips=False)))
        add_clients(lab)
        start_servers([Server(lab.servers[0], "rs1", http=[80])])
        first, second = daemons = [
            stack.enter_context(Daemon(space, file, tmp_path / space.name))
            for space in lab.directors
        ]
        for number, daemon in enumerate(daemons, 1):
            daemon.options.append(f"--config-id=lb{number}")
            daemon.start()
        wait_until(
            lambda: not command(second, capsys, "status", "--cluster")[0], "no peer", limit=60
        )
        assert served() == [True, True, True]
        assert command(second, capsys, "deny", DENIED[4], "--for", "1h", "--why", "scans") == (
            0, f"{DENIED[4]}: denied here and on lb1, ends in 1 h 0 min\n"
        )  # fmt: skip
        assert served() == [True, True, False]

        since = time.monotonic()
        assert first.stop() == 0
        second.wait_for("vrrp_state_changed", since=since, new="MASTER")
        assert served() == [True, True, False]
        status, shown = command(second, capsys, "deny", GREEDY[4])
        assert status == 10
        assert "cannot reach lb1" in shown
        assert command(second, capsys, "undeny", DENIED[4])[0] == 10
        assert served() == [True, False, True]

        first.start()
        first.wait_for("client_denied", network=GREEDY[4], timeout=60)
        first.wait_for("vrrp_state_changed", since=since, new="MASTER")
        assert served() == [True, False, True]
