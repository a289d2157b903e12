"""Real servers see their clients by PROXY protocol: a whole daemon, nginx and HAProxy.

Its IPVS table is the kernel's, or one in memory, with nftables to translate destinations.
"""

import asyncio
import contextlib
import itertools
import json
import math
import os
import shutil
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import pytest
from support.daemon.commands import output
from support.kernel.toa import NEEDS_PROGRAMS, without_ipvs
from support.traffic import proxy_servers as rs
from support.traffic.bad_clients import BadClient
from support.traffic.proxy_servers import WAIT_TIMEOUT, proxy_servers, put, read_greeting
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.core.health.spec import CheckKind, CheckSpec, Tls
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.doctor.needs import needs_of
from lvskeeper.doctor.proxy_protocol import proxy_servers as doctor
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside, set_sysctls
from lvskeeper.lab.pair import VIP4
from lvskeeper.lab.synced import SyncedPair
from lvskeeper.lab.topology import VIPS4, VIPS6, Laboratory, Plan, real_server
from lvskeeper.probes.proxy_mismatch import UNEXPECTED, Mismatch, refuses_header
from lvskeeper.probes.run_once import run_checks
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.timeout(1200),
    NEEDS_PROGRAMS,
    pytest.mark.skipif(not shutil.which("haproxy"), reason="needs HAProxy"),
]

VIPS: Final = (VIPS4[0], VIPS6[0])
LIPS: Final = "local_address_group lips {\n10.0.0.10-13 back\nfd00::10-13 back\n}\n"
FULLNAT: Final = "lb_kind FNAT\nladdr_group_name lips\n"
HEADER: Final = "proxy_protocol v2\n"
CHECK: Final = "HTTP_GET {\nurl {\npath /\n}\nconnect_timeout 20\nretry 5\n}\n"
CLOSED: Final = 8199


class Service(NamedTuple):
    """It has the port of its real server."""

    port: int
    keywords: str
    check: str = ""

    def text(self, vip: str) -> str:
        server = f"real_server {real_server(1)[':' in vip]} {self.port} {{\n{self.check}}}\n"
        return f"virtual_server {vip} {self.port} {{\nprotocol TCP\n{self.keywords}{server}}}\n"


SERVICES: Final = (
    Service(rs.NGINX, FULLNAT + HEADER, CHECK),
    Service(rs.HAPROXY, "lb_kind NAT\n" + HEADER, CHECK),
    Service(rs.GREETER, FULLNAT + HEADER + "toa\n", "TCP_CHECK {\nconnect_timeout 20\n}\n"),
    Service(rs.COOKIES, FULLNAT + HEADER + "syn_proxy always\n"),
    Service(CLOSED, FULLNAT + HEADER),
    Service(rs.PLAIN, FULLNAT + "toa\n", CHECK),
)
EVERY: Final = LIPS + "".join(one.text(vip) for vip in VIPS for one in SERVICES)
STAND_IN: Final = "table inet standin {{ {} }}".format(
    "".join(
        f"chain {hook} {{ type nat hook {hook} priority -100;\n"
        + "".join(
            f"{kind} daddr {vip} tcp flags == syn dnat {kind} to {server}\n"
            for kind, vip, server in zip(("ip", "ip6"), VIPS, real_server(1), strict=True)
        )
        + "}\n"
        for hook in ("prerouting", "output")
    )
)


@dataclass
class Site:
    lab: Laboratory
    daemon: Daemon
    folder: Path

    def visit(self, vip: str, port: int, most: int = 100) -> None:
        """Connect once; call it in the client's namespace."""
        with socket.create_connection((vip, port), WAIT_TIMEOUT) as client:
            if port == rs.GREETER:
                read_greeting(client)
            else:
                put(client, self.folder, most)

    def visit_all(self) -> None:
        for vip, port in itertools.product(VIPS, (rs.NGINX, rs.HAPROXY, rs.GREETER, rs.COOKIES)):
            inside(self.lab.client.name, lambda vip=vip, port=port: self.visit(vip, port))

    def load(self, count: int, ports: tuple[int, ...], *changes: Callable[[], None]) -> int:
        """Make *count* connections or more, and the *changes* meanwhile; return their number."""
        places = itertools.cycle(itertools.product(VIPS, ports))
        done, goal = [], [math.inf]

        def work() -> None:
            while len(done) < goal[0]:
                self.visit(*next(places), most=100_000 if count < 5000 else 20_000)
                done.append(None)

        with ThreadPoolExecutor(32) as pool:
            workers = [pool.submit(inside, self.lab.client.name, work) for _ in range(32)]
            try:
                for number, change in enumerate(changes, 1):
                    due = count * number // (len(changes) + 1)
                    wait_until(
                        lambda due=due: len(done) >= due or any(one.done() for one in workers),
                        "the clients are too slow", limit=600, pause=0.2,
                    )  # fmt: skip
                    change()
            finally:
                goal[0] = len(done) + count // (len(changes) + 1) + 1
            for worker in workers:
                worker.result()
        return len(done)

    @contextlib.contextmanager
    def on_the_way(self, rule: str) -> Iterator[None]:
        """Let the router between the director and the server have *rule*."""
        chain = f"chain way {{ type filter hook forward priority 0; meta l4proto tcp {rule}; }}"
        self.lab.router.run(["nft", f"table inet way {{ {chain}; }}"])
        try:
            yield
        finally:
            self.lab.router.run(["nft", "delete table inet way"])

    def configure(self, text: str = EVERY) -> None:
        self.daemon.file.write_text(text)
        self.daemon.wait_for("reload_applied", since=self.daemon.reload(), timeout=WAIT_TIMEOUT)

    def upgrade(self) -> None:
        """Restart as the package does: the kernel goes on serving."""
        (self.daemon.run_dir / "keep").touch()
        assert self.daemon.stop() == 0
        self.daemon.start()

    def counters(self) -> dict[str, int]:
        return Client(self.daemon.run_dir).snapshot().director.proxy_headers

    def retransmissions(self) -> int:
        """Return how many segments the client and the server have sent again."""
        ends = (self.lab.client, self.lab.servers[0])
        shown = (one.run(["nstat", "-aszj", "TcpRetransSegs"]).stdout for one in ends)
        return sum(json.loads(text)["kernel"]["TcpRetransSegs"] for text in shown)


IPVS: Final = pytest.param("ipvs", marks=(pytest.mark.long, pytest.mark.ipvs))


@pytest.fixture(scope="module", params=["stand-in", IPVS])
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("proxy")
    file = folder / "lvskeeper.conf"
    file.write_text(EVERY)
    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(Laboratory(Plan(servers=1, lips=False, forwarding=False)))
        # With NAT, replies return through the director.
        lab.router.ip(
            "route add 192.0.2.0/24 via 10.0.0.1", "route add 2001:db8:c::/64 via fd00::1"
        )
        lab.servers[0].ip(
            "route add 192.0.2.0/24 via 10.1.1.1", "route add 2001:db8:c::/64 via fd01:1::1"
        )
        set_sysctls(lab.servers[0].name, {"ipv4/tcp_fastopen": str(0x203)})  # without cookies
        stack.enter_context(proxy_servers(lab.servers[0], folder / "www"))
        daemon = stack.enter_context(Daemon(lab.director, file, folder / "run"))
        if request.param == "stand-in":
            stack.enter_context(without_ipvs(daemon, folder / "table"))
            lab.director.run(["nft", "-f", "-"], input_text=STAND_IN)
        daemon.start()
        yield Site(lab, daemon, folder / "www")


@pytest.mark.parametrize(
    "site", ["stand-in", pytest.param("ipvs", marks=pytest.mark.ipvs)], indirect=True
)
def test_servers_see_the_client_and_pass_their_checks(site: Site) -> None:
    site.visit_all()
    counters = site.counters()
    # A busy machine sends packets again, and only those may repeat a header.
    assert counters.pop("repeated") <= site.retransmissions()
    assert counters == {"sent": 8, "missing": 0}
    assert "PROXY headers" in output(site.daemon, "status")
    with connect_in(site.lab.client, VIPS[0], rs.PLAIN, WAIT_TIMEOUT) as client:
        client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert client.recv(100).startswith(b"HTTP/1.1 200")
    troubles = ("real_server_down", "proxy_protocol_mismatch", "proxy_protocol_unavailable")
    assert site.daemon.events(*troubles) == []


def test_no_packet_of_a_bad_client_looks_like_a_bypass(site: Site) -> None:
    since = time.monotonic()
    services = list(itertools.product(VIPS, (rs.NGINX, rs.HAPROXY, rs.GREETER, rs.PLAIN)))
    acts = int(os.environ.get("LVSKEEPER_ACTS", "400"))
    with BadClient(site.lab.client, services, seed=acts, pause=0.005) as bad:
        wait_until(lambda: site.visit_all() or bad.acts >= acts, limit=acts, pause=0.2)
    assert bad.handshakes > 0
    for table, name in itertools.product(("headers", "toa"), ("failed4", "failed16")):
        listing = site.lab.director.run(["nft", f"list set inet lvskeeper_{table} {name}"]).stdout
        assert "counter" not in listing
    assert not site.daemon.events(
        "programs_bypassed", "real_server_down", "real_server_silent", since=since
    )


def test_the_header_of_a_check_comes_before_tls(site: Site) -> None:
    server = parse_address(real_server(1)[0])
    checks = [
        CheckSpec(CheckKind.SSL, server, rs.TLS, 20, tls=Tls(), proxy_header=header)
        for header in (True, False)
    ]
    results = inside(site.lab.director.name, lambda: asyncio.run(run_checks(checks, {})))
    assert [one.ok for one in results] == [True, False]


def test_a_check_of_another_port_is_asked_to_send_the_header_itself(site: Site) -> None:
    check = "HTTP_GET {\nurl {\npath /\n}\n" + f"connect_port {rs.NGINX}\n}}\n"
    file = site.daemon.file.with_name("other.conf")
    file.write_text(Service(rs.HAPROXY, "lb_kind NAT\n" + HEADER, check).text(VIPS[0]))
    spec = read_director(load_file(str(file)).spec)
    (found,) = inside(site.lab.director.name, lambda: list(doctor(needs_of(spec, None))))
    assert "into the block of the check" in str(found)


def test_a_server_that_greets_and_closes_may_expect_the_header(site: Site) -> None:
    def examine(port: int) -> Mismatch | None:
        server = DestKey(parse_address(real_server(1)[0]), port)
        return inside(site.lab.director.name, lambda: asyncio.run(refuses_header(server)))

    assert [examine(rs.GREETER), examine(rs.NGINX), examine(rs.PLAIN)] == [None, None, UNEXPECTED]


def test_nothing_is_wrong_with_losses_a_reload_and_a_restart(
    site: Site, request: pytest.FixtureRequest
) -> None:
    count = 10_000 if request.node.get_closest_marker("ipvs") else 1000
    with site.on_the_way("numgen random mod 100 < 2 drop"):
        made = site.load(count, (rs.NGINX, rs.HAPROXY, rs.GREETER), site.configure, site.upgrade)
    print(f"{made} connections, {site.counters()} since the restart")  # noqa: T201 - the figures
    assert site.counters()["repeated"] > 0
    assert site.counters()["missing"] == 0


def test_a_header_that_was_lost_before_a_restart_is_sent_after_it(site: Site) -> None:
    with contextlib.ExitStack() as stack:
        with site.on_the_way(f"tcp dport {rs.GREETER} tcp flags & syn == 0 drop"):
            client = stack.enter_context(
                connect_in(site.lab.client, VIPS[0], rs.GREETER, WAIT_TIMEOUT)
            )
            site.daemon.kill()
            site.daemon.start()
        read_greeting(client)


def test_a_server_with_syn_cookies_gets_a_lost_header(site: Site) -> None:
    set_sysctls(site.lab.servers[0].name, {"ipv4/tcp_syncookies": "2"})
    try:
        with site.on_the_way(f"tcp dport {rs.NGINX} tcp flags & syn == 0 drop"):
            client = connect_in(site.lab.client, VIPS[0], rs.NGINX, WAIT_TIMEOUT)
        with client:
            put(client, site.folder)
    finally:
        set_sysctls(site.lab.servers[0].name, {"ipv4/tcp_syncookies": "1"})


def test_data_in_a_syn_do_not_take_the_place_of_the_header(site: Site) -> None:
    def ask_at_once() -> bytes:
        with socket.socket() as client:
            client.sendto(b"GET / HTTP/1.0\r\n\r\n", socket.MSG_FASTOPEN, (VIPS[0], rs.HAPROXY))
            return client.recv(100)

    for _ in range(3):  # the first one asks for a cookie
        assert inside(site.lab.client.name, ask_at_once).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("vip", VIPS)
def test_a_client_learns_at_once_that_it_is_refused(site: Site, vip: str) -> None:
    with pytest.raises(ConnectionRefusedError):
        connect_in(site.lab.client, vip, CLOSED, 5)
    with site.on_the_way(f"tcp dport {CLOSED} reject"), pytest.raises(ConnectionRefusedError):
        connect_in(site.lab.client, vip, CLOSED, 5)


def mismatches(site: Site) -> list[str]:
    problems = Client(site.daemon.run_dir).snapshot().problems
    return [found.subject for found in problems if found.kind.value == "proxy_mismatch"]


def test_servers_that_disagree_are_named_and_plain_nat_needs_nothing_else(site: Site) -> None:
    wrong = (
        Service(rs.PLAIN, "lb_kind NAT\n" + HEADER),
        Service(
            rs.NGINX, "lb_kind NAT\n", "HTTP_GET {\nurl {\npath /\n}\nretry 0\ndelay_loop 1\n}\n"
        ),
        Service(rs.HAPROXY, "lb_kind NAT\n" + HEADER, CHECK),
    )
    since = time.monotonic()
    site.configure("".join(one.text(VIPS[0]) for one in wrong))
    try:
        inside(site.lab.client.name, lambda: site.visit(VIPS[0], rs.HAPROXY))
        spec = read_director(load_file(str(site.daemon.file)).spec)
        found = inside(site.lab.director.name, lambda: list(doctor(needs_of(spec, None))))
        for finding, (port, words) in zip(
            found, ((rs.PLAIN, "does not seem to expect"), (rs.NGINX, "only after")), strict=True
        ):
            server = f"{real_server(1)[0]}:{port}"
            event = site.daemon.wait_for("proxy_protocol_mismatch", since=since, real_server=server)
            assert words in event.fields["reason"]
            assert finding.text == f"{server}: {event.fields['reason']}"
        assert len(mismatches(site)) == len(found)
        site.configure(wrong[1].text(VIPS[0]))
        assert [f"{real_server(1)[0]}:{rs.NGINX}"] == mismatches(site)
        assert (
            "lvskeeper_proxy"
            not in site.lab.director.run(["tc", "filter", "show", "dev", "back", "egress"]).stdout
        )
    finally:
        site.configure()


@pytest.mark.ipvs
@pytest.mark.long
def test_a_fail_over_to_a_vlan_on_a_bond_keeps_open_connections(tmp_path: Path) -> None:
    pair = SyncedPair(tmp_path)
    for daemon in pair.pair.daemons.values():
        text = daemon.file.read_text()
        service = Service(rs.NGINX, FULLNAT + HEADER).text(VIP4)
        daemon.file.write_text(text[: text.index("virtual_server")] + service)
    lab, folder = pair.pair.lab, tmp_path / "www"
    with pair, proxy_servers(lab.servers[0], folder), contextlib.ExitStack() as stack:
        _put_on_a_vlan(lab)
        pair.start()
        if pair.active != 1:
            pair.move()
        clients = [
            stack.enter_context(connect_in(lab.client, VIP4, rs.NGINX, WAIT_TIMEOUT))
            for _ in range(20)
        ]
        for client in clients:
            put(client, folder)
        wait_until(lambda: pair.tracked(2) >= len(clients), "no sync", limit=WAIT_TIMEOUT, pause=1)
        pair.destroy(1)
        pair.taken_by(2)
        for client in clients:
            put(client, folder, 100_000)
            with connect_in(lab.client, VIP4, rs.NGINX, WAIT_TIMEOUT) as new:
                put(new, folder, 100_000)


def _put_on_a_vlan(lab: Laboratory) -> None:
    """Let the second director's device `back` be a VLAN on a bond; the switch removes the tag."""
    switch = Namespace(f"{lab.prefix}-switch")
    (port,) = json.loads(switch.run(["ip", "-j", "link", "show", "d2back"]).stdout)
    switch.ip(
        "link set d2back nomaster",
        "link add untagged link d2back type vlan id 5",
        f"link set untagged master {port['master']} up",
    )
    lab.directors[1].ip(
        "link set back down", "addr flush dev back", "link set back name wire",
        "link add bond0 type bond mode active-backup", "link set wire master bond0",
        "link set bond0 up", "link add back link bond0 type vlan id 5", "link set back up",
        "addr add 10.0.0.2/24 dev back", "addr add fd00::2/64 dev back nodad",
        "route add 10.1.0.0/16 via 10.0.0.254",
    )  # fmt: skip
