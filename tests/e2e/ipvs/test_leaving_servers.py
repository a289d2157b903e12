"""No client is left with a server that leaves the table, in a file without a keyword for it."""

import contextlib
import re
import socket
import sys
import threading
import time
from itertools import product

import pytest
from support.networks.site_of_clients import (
    BACK,
    FAMILIES,
    HEADER,
    KINDS,
    OUTSIDE,
    SERVICES,
    Service,
    Site,
    address,
)
from support.waiting import LIMIT, wait_until

from lvskeeper.core.ipvs.departures import RESET_DELAY
from lvskeeper.errors import ExitStatus
from lvskeeper.lab.netns import inside

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.integration]

DIRECTOR, STAYS, LEAVES, SORRY = 1, 21, 22, 23
CHECK = "TCP_CHECK {\nconnect_port 7\nconnect_timeout 1\nretry 0\n}"
UNTRACKED = [it for it in SERVICES if it.method != "FNAT" and not it.keyword]
NAT = Service("NAT", "TCP", "", 4)
UDP = Service("NAT", "UDP", "", 4)
DR = Service("DR", "TCP", "", 4)


class Sessions(Site):
    """Its servers answer each request with their number, and keep the connection."""

    def __init__(self, folder, services, lines="", servers=(STAYS, LEAVES)):
        super().__init__(folder, (DIRECTOR,), servers, services, CHECK)
        self.director, self.daemon, self.lines = self.hosts[DIRECTOR], self.daemons[DIRECTOR], lines
        self.listed = STAYS, LEAVES

    def _text(self, number):
        every, self.servers = self.servers, self.listed
        text = super()._text(number).replace("lb_algo rr\n", f"lb_algo rr\n{self.lines}\n")
        self.servers = every
        return text

    @contextlib.contextmanager
    def _serving(self):
        with contextlib.ExitStack() as self.sockets:
            for number, service in product(self.servers, self.services):
                sock = self.sockets.enter_context(self._listen(number, service))
                serve = accept if service.protocol == "TCP" else answer_datagrams
                threading.Thread(target=serve, args=(sock, number, service), daemon=True).start()
            self.checked = {number: self.open_check(number) for number in self.servers}
            yield

    def open_check(self, number):
        def listen():
            kind = {"family": socket.AF_INET6, "dualstack_ipv6": True}
            return socket.create_server(("", 7), backlog=4096, **kind)

        return self.sockets.enter_context(inside(self.hosts[number].name, listen))

    def connect(self, service):
        kind = FAMILIES[service.family], KINDS[service.protocol]
        sock = inside(self.hosts[OUTSIDE].name, lambda: socket.socket(*kind))
        sock.settimeout(LIMIT if service.protocol == "TCP" else 1)
        sock.connect((service.vip, service.port))
        return self.sockets.enter_context(sock)

    def held_at(self, number):
        """Return a session with the server *number* for each service."""
        found = {}
        for service in self.services:
            while talk(sock := self.connect(service)) != number:
                sock.close()
            found[service] = sock
        return found

    def wait_for_servers(self):
        for service in self.services:
            wait_until(lambda it=service: set(self.listed) <= self.reached(OUTSIDE, it))

    def ask(self, _number, service, _source=""):
        with self.connect(service) as sock:
            return talk(sock), None

    def reload(self, *listed):
        self.listed = listed
        self.daemon.file.write_text(self._text(DIRECTOR))
        return self.run("reload", "--allow-empty")

    def run(self, *words):
        line = [sys.executable, "-m", "lvskeeper", *words, f"--run-dir={self.daemon.run_dir}"]
        return self.director.run(line, check=False)

    def power_off(self, number):
        self.drop(number, "")

    def drop(self, number, match):
        drops = f"chain c {{ type filter hook prerouting priority 0; {match} drop; }}"
        self.hosts[number].run(["nft", f"table inet off {{ {drops}; }}"])

    def table(self):
        return self.director.run(["ipvsadm", "-Sn"]).stdout


def accept(listener, number, service):
    with contextlib.suppress(OSError):
        while True:
            sock, _ = listener.accept()
            threading.Thread(target=answer, args=(sock, number, service), daemon=True).start()


def answer(sock, number, service):
    with sock, sock.makefile("rb") as stream, contextlib.suppress(OSError, IndexError):
        if service.keyword == HEADER:
            stream.read(stream.read(16)[15])
        while stream.read(1) == b"?":
            sock.send(b"%d" % number)


def answer_datagrams(sock, number, _service):
    with contextlib.suppress(OSError):
        while True:
            sock.sendto(b"%d" % number, sock.recvfrom(1)[1])


def talk(sock):
    """Return the number of the server, or the type of the error."""
    try:
        sock.send(b"?")
        return int(sock.recv(9))
    except OSError as error:
        return type(error)


def of(protocol, sessions):
    return [sock for service, sock in sessions.items() if service.protocol == protocol]


def wait_for_moves(sessions):
    for sock in of("UDP", sessions):
        wait_until(lambda it=sock: talk(it) == STAYS, limit=RESET_DELAY / 2)


def wait_for_resets(sessions):
    """The clients are idle, and so learn of it only from the director."""
    for sock in of("TCP", sessions):
        with pytest.raises(ConnectionResetError):
            sock.recv(1)


def stays_silent(sock, seconds=RESET_DELAY + 10):
    sock.settimeout(seconds)
    with pytest.raises(TimeoutError):
        sock.recv(1)
    sock.settimeout(LIMIT)


def test_a_removed_server_keeps_its_connections_until_its_time_is_over(tmp_path):
    with Sessions(tmp_path, SERVICES, "drain_timeout 40").running() as site:
        site.wait_for_servers()
        sessions = site.held_at(LEAVES)
        site.listed = (STAYS,)
        site.daemon.file.write_text(site._text(DIRECTOR))
        plan = site.run("plan", str(site.daemon.file)).stdout
        assert "once its connections have ended, or in 40" in plan
        assert "its clients move to other servers" in plan

        done = site.reload(STAYS)
        assert done.returncode == 0, done
        assert "with weight 0, for at most" in done.stdout
        wait_for_moves(sessions)
        assert {talk(sock) for sock in of("TCP", sessions)} == {LEAVES}
        assert all(site.reached(OUTSIDE, service) == {STAYS} for service in SERVICES)
        assert f"note: {address(BACK, 4, LEAVES)}:8000 leaves" in site.run("status").stdout

        wait_for_resets(sessions)
        assert address(BACK, 4, LEAVES) not in site.table()
        assert site.reload(STAYS, LEAVES).returncode == 0
        site.wait_for_servers()
        assert not site.daemon.events("upkeep_failed", "drift_repaired")


def test_a_server_that_ipvs_has_under_another_port_is_adopted_and_drained(tmp_path):
    """With DR, keepalived writes the port of the service."""
    with Sessions(tmp_path, [DR]).running() as site:
        site.wait_for_servers()
        (sock,) = site.held_at(LEAVES).values()
        site.daemon.kill()

        def with_other_ports():
            text = site._text(DIRECTOR)
            site.daemon.file.write_text(re.sub(r"(real_server \S+) \d+", r"\1 9", text))

        with_other_ports()
        assert site.daemon.start().fields["operations"] == 0
        site.listed = (STAYS,)
        with_other_ports()
        site.daemon.wait_for("real_server_leaving", since=site.daemon.reload())
        stays_silent(sock, 5)
        assert talk(sock) == LEAVES


def test_a_client_that_has_closed_its_half_gets_the_reset_too(tmp_path):
    with Sessions(tmp_path, [NAT, DR], "drain_timeout 0").running() as site:
        site.wait_for_servers()
        sessions = site.held_at(LEAVES)
        # The server acknowledges each FIN, and its own does not arrive.
        rule = "chain c { type filter hook output priority 0; tcp flags fin drop; }"
        site.hosts[LEAVES].run(["nft", f"table inet busy {{ {rule}; }}"])
        for sock in sessions.values():
            sock.shutdown(socket.SHUT_WR)
            stays_silent(sock, 2)
        site.reload(STAYS)
        wait_for_resets(sessions)


def test_with_dr_a_client_that_uses_its_port_again_leaves_a_removed_server(tmp_path):
    with Sessions(tmp_path, [DR]).running() as site:
        site.wait_for_servers()
        (held,) = site.held_at(LEAVES).values()
        site.reload(STAYS)
        mode = ["sysctl", "-n", "net.ipv4.vs.conn_reuse_mode"]
        wait_until(lambda: site.director.run(mode).stdout.strip() == "3")
        assert talk(held) == LEAVES
        site.reload(STAYS, LEAVES)
        wait_until(lambda: site.director.run(mode).stdout.strip() == "1")


def test_the_clients_of_a_removed_service_are_reset_unless_it_returns(tmp_path):
    removed = [it for it in SERVICES if it != DR]
    with Sessions(tmp_path, [*removed, DR]).running() as site:
        site.wait_for_servers()
        sessions = site.held_at(LEAVES)
        site.services = [UDP, DR]
        assert site.reload(STAYS).returncode == 0
        wait_for_moves({UDP: sessions[UDP]})  # an expiry, which must spare the removed services
        site.services = [NAT, UDP, DR]
        assert site.reload(STAYS, LEAVES).returncode == 0
        wait_for_resets({it: sessions[it] for it in removed if it != NAT})
        assert talk(sessions[NAT]) == talk(sessions[DR]) == LEAVES
        assert site.table().count("-A ") == len(site.services)
        assert not site.daemon.events("upkeep_failed", "drift_repaired")


@pytest.mark.parametrize("lines", ["", "inhibit_on_failure"])
def test_the_clients_of_a_dead_server_are_let_go_without_conntrack(tmp_path, lines):
    with Sessions(tmp_path, UNTRACKED, lines).running() as site:
        site.wait_for_servers()
        sessions, others = site.held_at(LEAVES), site.held_at(STAYS)
        site.power_off(LEAVES)
        failed_at = site.daemon.wait_for("real_server_down").seen
        wait_for_moves(sessions)
        first = of("TCP", sessions)[0]
        wait_for_resets({NAT: first})
        assert time.monotonic() - failed_at >= RESET_DELAY - 1
        wait_for_resets({service: it for service, it in sessions.items() if it is not first})
        assert {talk(sock) for sock in others.values()} == {STAYS}
        shown = site.director.run(["sysctl", "-n", "net.ipv4.vs.conntrack"]).stdout
        assert shown.strip() == "0"
        assert "lvskeeper_resets" not in site.director.run(["nft", "list", "tables"]).stdout


@pytest.mark.parametrize("lines", ["inhibit_on_failure", "on_server_down keep"])
def test_a_written_keyword_keeps_the_connections_of_a_server_that_only_fails_its_check(
    tmp_path, lines
):
    with Sessions(tmp_path, [NAT], lines).running() as site:
        site.wait_for_servers()
        (sock,) = site.held_at(LEAVES).values()
        site.checked[LEAVES].close()
        stays_silent(sock)
        site.open_check(LEAVES)
        assert talk(sock) == LEAVES


@pytest.mark.parametrize("lines", ["", "inhibit_on_failure"])
def test_nobody_is_reset_while_all_servers_fail_their_checks(tmp_path, lines):
    with Sessions(tmp_path, [NAT, UDP], lines).running() as site:
        site.wait_for_servers()
        sessions = site.held_at(LEAVES)
        site.checked[STAYS].close()
        site.daemon.wait_for("real_server_down")
        site.checked[LEAVES].close()
        stays_silent(sessions[NAT])
        if lines:
            assert talk(sessions[UDP]) == LEAVES
        mark = time.monotonic()
        site.open_check(STAYS)  # the other one gets its 30 s again
        site.daemon.wait_for("real_server_up", since=mark)
        stays_silent(sessions[NAT], 5)
        site.open_check(LEAVES)
        assert talk(sessions[NAT]) == LEAVES


def test_an_inhibited_server_keeps_its_connections_if_only_the_port_of_its_check_is_silent(
    tmp_path,
):
    with Sessions(tmp_path, [NAT], "inhibit_on_failure").running() as site:
        site.wait_for_servers()
        (sock,) = site.held_at(LEAVES).values()
        site.drop(LEAVES, "tcp dport 7")
        stays_silent(sock, RESET_DELAY + 20)
        assert site.daemon.events("real_server_down")
        assert talk(sock) == LEAVES


def test_a_server_whose_firewall_stops_only_the_probes_at_the_vip_keeps_its_connections(tmp_path):
    with Sessions(tmp_path, [DR], "persistence_timeout 600\ndrain_timeout 1").running() as site:
        wait_until(lambda: site.ask(OUTSIDE, DR)[0] in site.listed)
        server = talk(sock := site.connect(DR))
        others = f"ip saddr != {sock.getsockname()[0]} ip daddr {DR.vip}"
        site.drop(server, others)
        wait_until(lambda: site.ask(OUTSIDE, DR)[0] != server, limit=5 * LIMIT, pause=2)
        stays_silent(sock, 10)
        assert talk(sock) == server


def test_a_drain_goes_on_after_a_restart_and_ends_when_its_server_is_switched_off(tmp_path):
    with Sessions(tmp_path, [NAT]).running() as site:
        site.wait_for_servers()
        sessions = site.held_at(LEAVES)
        site.reload(STAYS)
        mark = time.monotonic()
        site.daemon.end(site.daemon.role("director"))
        site.daemon.wait_for("real_server_leaving", since=mark, timeout=LIMIT)
        assert talk(sessions[NAT]) == LEAVES
        site.power_off(LEAVES)
        wait_for_resets(sessions)


def test_sticky_clients_leave_the_sorry_server_whose_connections_end_later(tmp_path):
    lines = f"persistence_timeout 600\nsorry_server {address(BACK, 4, SORRY)} {NAT.port}"
    with Sessions(tmp_path, [NAT], lines, (STAYS, LEAVES, SORRY)).running() as site:
        site.checked[STAYS].close()
        site.checked[LEAVES].close()
        site.daemon.wait_for("quorum_lost")
        sessions = site.held_at(SORRY)
        mark = time.monotonic()
        site.open_check(STAYS)
        site.daemon.wait_for("real_server_leaving", since=mark)
        wait_until(lambda: site.ask(OUTSIDE, NAT)[0] == STAYS, limit=RESET_DELAY / 2)
        assert talk(sessions[NAT]) == SORRY
        wait_for_resets(sessions)
        sysctl = ["sysctl", "-n", "net.ipv4.vs.expire_quiescent_template"]
        wait_until(lambda: site.director.run(sysctl).stdout.strip() == "0")


def test_an_emptied_pool_is_a_service_that_is_down_also_after_a_start(tmp_path):
    with Sessions(tmp_path, [NAT]).running() as site:
        site.wait_for_servers()
        sessions = site.held_at(LEAVES)

        def problems():
            listed = (it for it in site.problems(DIRECTOR) if it.kind != "reload_failed")
            return [(it.kind, it.cause, it.cost.value) for it in listed]

        assert site.reload().returncode == ExitStatus.LOST
        assert problems() == [("service_down", "it has no real server", "outage")]
        assert talk(sessions[NAT]) == LEAVES
        assert site.daemon.stop() == 0
        site.daemon.start()
        wait_until(lambda: problems() == [("service_down", "it has no real server", "outage")])
        assert not site.table()
        with inside(site.director.name, lambda: socket.create_server(("", NAT.port))):
            assert problems() == []


def test_a_reload_says_that_an_old_order_holds_for_a_new_server(tmp_path):
    with Sessions(tmp_path, [NAT]).running() as site:
        assert site.run("drain", address(BACK, 4, LEAVES)).returncode == 0
        site.reload(STAYS)
        said = site.reload(STAYS, LEAVES).stdout
        site.daemon.wait_for("override_resumed", order="drain")
        command = said.partition("`lvskeeper ")[2].partition("`")[0]
        lvskeeper = f"{sys.executable} -m lvskeeper {command} --run-dir={site.daemon.run_dir}"
        site.director.run(["sh", "-c", lvskeeper])
        site.wait_for_servers()


def test_an_idle_session_outlives_the_keepalive_only_where_that_is_safe(tmp_path):
    with Sessions(tmp_path, [NAT]).running() as site:

        def timeout():
            return int(site.director.run(["ipvsadm", "-L", "--timeout"]).stdout.split()[-3])

        site.wait_for_servers()
        (sock,) = site.held_at(STAYS).values()
        entries = site.director.run(["cat", "/proc/net/ip_vs_conn"]).stdout.splitlines()
        (entry,) = (line for line in entries if f" {sock.getsockname()[1]:04X} " in line)
        assert int(entry.split()[-1]) > 7200

        site.services = [NAT, DR]
        site.reload(STAYS)
        assert timeout() == 900
        site.services = [NAT]
        site.director.run(["ipvsadm", "--set", "1000", "0", "0"])
        site.reload(STAYS)
        assert timeout() == 1000
        site.director.run(["ipvsadm", "--set", "900", "0", "0"])
        site.reload(STAYS)
        assert timeout() == 7440
        assert site.daemon.stop() == 0
        assert timeout() == 900
