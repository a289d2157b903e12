"""Real servers behind FULLNAT see their clients (``toa``): a whole daemon under load.

Its IPVS table is the kernel's, or one in memory, with nftables to translate destinations. rs1 is
nginx with one socket for each family, rs2 a plain server with one socket for both.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Final

import pytest
from support.kernel.toa import NEEDS_PROGRAMS, place, without_ipvs
from support.traffic.single_requests import TIMEOUT, Page, ask

from lvskeeper.kernel.bpf.toa_server import enable, status
from lvskeeper.lab.clients.traffic import Counts, Traffic
from lvskeeper.lab.daemon import START_TIMEOUT, Daemon
from lvskeeper.lab.netns import set_sysctls
from lvskeeper.lab.pair import VIP4
from lvskeeper.lab.servers import Server, nginx_server
from lvskeeper.lab.synced import SyncedPair
from lvskeeper.lab.toa import Place
from lvskeeper.lab.topology import VIPS4, VIPS6, Laboratory, Plan, local_addresses, real_server

pytestmark = [pytest.mark.root, pytest.mark.timeout(600), NEEDS_PROGRAMS]

PLAIN, COOKIES, WITHOUT = 80, 81, 82
"""Ports of the virtual servers: with ``toa``, with ``syn_proxy`` as well, with neither."""
OPENING: Final = "tcp flags & (fin | syn | rst | ack) == syn"
LIPS: Final = {address for family in local_addresses() for address in family}
WAIT_TIMEOUT: Final = 120.0


def configuration() -> str:
    text = "local_address_group lips {\n  10.0.0.10-13 back\n  fd00::10-13 back\n}\n"
    for family, vip in enumerate((VIPS4[0], VIPS6[0])):
        for port, options in ((PLAIN, "toa"), (COOKIES, "toa\n  syn_proxy always"), (WITHOUT, "")):
            servers = "".join(
                f"  real_server {real_server(number)[family]} 8080 {{\n    weight 1\n  }}\n"
                for number in (1, 2)
            )
            text += (
                f"virtual_server {vip} {port} {{\n  lb_algo rr\n  lb_kind FNAT\n  protocol TCP\n"
                f"  laddr_group_name lips\n  {options}\n{servers}}}\n"
            )
    return text


def url(vip: str, port: int) -> str:
    return f"http://[{vip}]:{port}/" if ":" in vip else f"http://{vip}:{port}/"


def answered(counts: Counts) -> int:
    return counts.sent - counts.failed


def stand_in(*vips: str) -> str:
    """Return the ruleset that sends every other connection to either real server."""
    ways = [("ip6" if ":" in vip else "ip", vip, ":" in vip) for vip in vips]
    rules = "".join(
        f"{kind} daddr {vip} tcp dport {{ {PLAIN}, {COOKIES}, {WITHOUT} }} {OPENING}"
        f" dnat {kind} to numgen inc mod 2 map {{"
        f" 0 : {real_server(1)[family]}, 1 : {real_server(2)[family]} }}:8080\n"
        for kind, vip, family in ways
    )
    return f"""
table inet standin {{
  chain pre {{ type nat hook prerouting priority dstnat;
{rules}  }}
  chain out {{ type nat hook output priority -100;
{rules}  }}
}}
"""


@dataclass
class Site:
    lab: Laboratory
    daemon: Daemon
    place: Place

    def query(self, vip: str, port: int) -> list[Page]:
        """Return the answers to some requests, of both servers."""
        pages = [ask(self.lab.client, vip, port) for _ in range(4)]
        assert {page.server for page in pages} == {"rs1", "rs2"}
        return pages

    def reload(self) -> None:
        mark = self.daemon.reload()
        self.daemon.wait_for("reload_applied", since=mark, timeout=WAIT_TIMEOUT)

    def kill(self) -> None:
        self.daemon.kill()
        self.daemon.start()

    def restart(self) -> None:
        assert self.daemon.stop() == 0
        self.daemon.start()

    def upgrade(self) -> None:
        """Restart as the package does: the kernel goes on serving."""
        (self.daemon.run_dir / "keep").touch()
        self.restart()

    def upgrade_servers(self) -> None:
        """Replace the programs of the real servers."""
        enable(list(map(ip_network, sorted(LIPS))), self.place.cgroup, self.place.pins)


IPVS: Final = pytest.param("ipvs", marks=(pytest.mark.long, pytest.mark.ipvs))


@pytest.fixture(scope="module", params=["stand-in", IPVS])
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("toa")
    file = folder / "lvskeeper.conf"
    file.write_text(configuration())
    with contextlib.ExitStack() as stack:
        room = stack.enter_context(place(folder))
        lab = stack.enter_context(Laboratory(Plan(lips=False, forwarding=False)))
        daemon = stack.enter_context(Daemon(lab.director, file, folder / "run"))
        if request.param == "stand-in":
            stack.enter_context(without_ipvs(daemon, folder / "table"))
            lab.director.run(["nft", "-f", "-"], input_text=stand_in(VIPS4[0], VIPS6[0]))
        made = Site(lab, daemon, room)
        daemon.start(wait=False)
        made.upgrade_servers()
        with room.joined():
            nginx_server(lab.servers[0], "rs1", 8080, folder / "nginx")
            Server(lab.servers[1], "rs2", http=[8080]).start()
        daemon.wait_for("daemon_ready", timeout=START_TIMEOUT)
        yield made


@pytest.mark.integration
@pytest.mark.parametrize("vip", [VIPS4[0], VIPS6[0]])
def test_servers_see_the_client_with_and_without_syn_cookies(site: Site, vip: str) -> None:
    for port in (PLAIN, COOKIES):
        assert all(page.own for page in site.query(vip, port)), port
    assert {page.peer for page in site.query(vip, WITHOUT)} <= LIPS


@pytest.mark.integration
@pytest.mark.parametrize("vip", [VIPS4[0], VIPS6[0]])
def test_servers_that_use_syn_cookies_themselves_see_the_client(site: Site, vip: str) -> None:
    for server in site.lab.servers:
        set_sysctls(server.name, {"ipv4/tcp_syncookies": "2"})
    try:
        for port in (PLAIN, COOKIES):
            assert all(page.own for page in site.query(vip, port)), port
    finally:
        for server in site.lab.servers:
            set_sysctls(server.name, {"ipv4/tcp_syncookies": "1"})


@pytest.mark.long
@pytest.mark.parametrize("vip", [VIPS4[0], VIPS6[0]])
def test_a_control_without_toa_is_wrong_for_every_connection(site: Site, vip: str) -> None:
    with Traffic(site.lab.client, url(vip, WITHOUT), rate=200, concurrency=16) as traffic:
        traffic.wait_for(lambda counts: counts.sent >= 100, 200)
        counts = traffic.stop()
    assert counts.own == counts.failed == 0
    assert set(counts.peers) <= LIPS


@pytest.mark.long
@pytest.mark.parametrize(("vip", "many"), [(VIPS4[0], 2000), (VIPS6[0], 500)])
def test_no_address_is_wrong_while_both_sides_are_replaced(site: Site, vip: str, many: int) -> None:
    changes = (site.reload, site.kill, site.upgrade, site.upgrade_servers)
    with Traffic(
        site.lab.client, url(vip, PLAIN), rate=200, concurrency=16, timeout=TIMEOUT
    ) as traffic:
        for turn, change in enumerate(changes, 1):
            traffic.wait_for(lambda counts, turn=turn: counts.sent >= many * turn // 5, 200)
            change()
        traffic.wait_for(lambda counts: counts.sent >= many, 200)
        counts = traffic.stop()
    assert counts.failed == 0, counts
    assert counts.own == counts.sent
    state = status(site.place.pins)
    assert state is not None
    assert state.counters["malformed"] == state.counters["untrusted"] == 0


@pytest.mark.parametrize("site", [IPVS], indirect=True)
@pytest.mark.parametrize("vip", [VIPS4[0], VIPS6[0]])
def test_no_address_is_wrong_while_the_daemon_stops_and_starts(site: Site, vip: str) -> None:
    """No client is served in between; the stand-in would go on."""
    with Traffic(site.lab.client, url(vip, PLAIN), rate=200, concurrency=16, timeout=2) as traffic:
        traffic.wait_for(lambda counts: answered(counts) >= 100, 200)
        site.restart()
        mark = traffic.mark()
        traffic.wait_for(lambda counts: answered(counts) >= 100, 200, since=mark)
        counts = traffic.stop()
    assert counts.own == answered(counts), counts


@pytest.mark.long
@pytest.mark.parametrize("way", ["stand-in", IPVS])
def test_no_address_is_wrong_while_a_director_takes_over(way: str, tmp_path: Path) -> None:
    pair = SyncedPair(tmp_path)
    with contextlib.ExitStack() as stack:
        room = stack.enter_context(place(tmp_path))
        enable(list(map(ip_network, sorted(LIPS))), room.cgroup, room.pins)
        for number, daemon in pair.pair.daemons.items():
            text = daemon.file.read_text().replace("protocol TCP\n", "protocol TCP\n  toa\n")
            daemon.file.write_text(text)
            if way == "stand-in":
                stack.enter_context(without_ipvs(daemon, tmp_path / f"table{number}"))
        with room.joined():
            stack.enter_context(pair)
        if way == "stand-in":
            for director in pair.pair.lab.directors:
                director.run(["nft", "-f", "-"], input_text=stand_in(VIP4))
        pair.start()
        active = pair.active
        client = pair.pair.lab.client
        with Traffic(client, url(VIP4, PLAIN), rate=50, concurrency=16, timeout=TIMEOUT) as traffic:
            traffic.wait_for(lambda counts: counts.sent >= 200, 200)
            pair.destroy(active)
            pair.taken_by(3 - active)
            mark = traffic.mark()
            traffic.wait_for(lambda counts: answered(counts) >= 200, 200, since=mark)
            counts = traffic.stop()
        assert counts.own == answered(counts), counts
