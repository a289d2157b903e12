"""The address follows the service: to a peer that reaches the real servers, and only then.

Without ip_vs the directors have their tables in memory; checks and VRRP are real.
"""

import contextlib
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from support.daemon.commands import output
from support.harness.stories import Story, side_by_side
from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer
from support.paths import TESTS
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.lan import HAS_KEEPALIVED, OWN, THEIRS, Keepalived
from support.waiting import wait_until

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.lab.clients.longlived import LongLived
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace
from lvskeeper.lab.pair import VIP4
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import Laboratory, Plan, real_server
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.timeout(600)]

INTERVAL: Final = 3.0


def service(vip: str, server: str, more: str = "", loop: float = INTERVAL) -> str:
    return (
        f"virtual_server {vip} 80 {{\nprotocol TCP\ndelay_loop {loop:g}\n{more}\n"
        f"real_server {server} 80 {{\nTCP_CHECK {{\nconnect_timeout 1\nretry 0\n}}\n}}\n}}\n"
    )


def tracking(entry: str) -> str:
    return f"track_virtual_server {{\n{entry}\n}}"


def cut(host: Namespace, direction: str = "output") -> None:
    rule = f"type filter hook {direction} priority 0; tcp dport 80 drop;"
    host.run(["nft", f"table inet cut {{ chain cut {{ {rule} }}; }}"])


def mend(host: Namespace) -> None:
    host.run(["nft", "delete table inet cut"])


@pytest.fixture(scope="module", autouse=True)
def _importable() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", os.pathsep.join(map(str, (TESTS, TESTS.parent))))
        yield


@contextlib.contextmanager
def pair(folder: Path, weight: str, *more: str) -> Iterator[Site]:
    """Yield a pair whose first director runs and is master; the third host is the real server."""
    texts = [
        instance("one", tracking(f"{VIP} 80 {weight}"), *more, priority=number, interval=0.3)
        + service(VIP, "192.0.2.3")
        for number in (120, 100)
    ]
    with site(folder, *texts) as it, contextlib.ExitStack() as stack:
        nginx_server(it.lan.third, "rs1", 80, folder / "nginx")
        for number, daemon in enumerate((it.daemon, it.peer)):
            table = folder / f"table{number}"
            stack.enter_context(TableServer(FakeIpvs(MAINLINE), table))
            daemon.wrapper += ["-m", "support.ipvs.on_table", str(table)]
        it.daemon.start()
        it.wait("MASTER")
        yield it


def decided(daemon: Daemon, why: str, since: float = float("-inf")) -> None:
    daemon.wait_for("vrrp_service_decided", since=since, why=why)


def start_peer(it: Site) -> float:
    rule = "type filter hook input priority 0; ip saddr 192.0.2.2 tcp flags == syn counter;"
    it.lan.third.run(["nft", f"table inet checks {{ chain syns {{ {rule} }}; }}"])

    def checks() -> int:
        shown = it.lan.third.run(["nft", "list table inet checks"]).stdout
        return int(re.findall(r"packets (\d+)", shown)[0])

    it.peer.start()
    decided(it.daemon, "this director serves it")
    it.wait("BACKUP", who=THEIRS)
    # Its second check begins when the first one has a result
    wait_until(lambda: checks() >= 2, "the peer does not check", pause=0.5)
    return time.monotonic()


def explanation(daemon: Daemon) -> str:
    return output(daemon, "explain", "instance", "one")


def cut_from_the_servers(folder: Path, weight: str = "weight -50", *more: str) -> None:
    with pair(folder, weight, *more) as it:
        since = start_peer(it)
        cut(it.lan.own)
        it.wait("MASTER", who=THEIRS, since=since)
        it.wait_for_holders(THEIRS)
        assert f"{VIP}:80: this director cannot serve it, and a peer can" in explanation(it.daemon)
        it.wait("BACKUP" if weight else "FAULT", since=since)
        assert bool(it.daemon.events("vrrp_state_changed", new="FAULT")) == (not weight)
        mend(it.lan.own)
        back = it.wait("MASTER", since=since)
        assert it.daemon.wait_for("real_server_up", since=since).at < back.at
        it.wait("BACKUP", who=THEIRS, since=since)
        it.let_run(INTERVAL, OWN)
        states = [one.fields["new"] for one in it.peer.events("vrrp_state_changed", since=since)]
        assert states == ["MASTER", "BACKUP"]


def without_a_weight_it_is_a_fault(folder: Path) -> None:
    cut_from_the_servers(folder, "", "use_vmac")


def a_shared_failure_moves_nothing(folder: Path) -> None:
    with pair(folder, "") as it:
        since = start_peer(it)
        for _ in range(2):
            for change, event in (
                (lambda: cut(it.lan.third, "input"), "real_server_down"),
                (lambda: mend(it.lan.third), "real_server_up"),
            ):
                now = time.monotonic()
                change()
                for daemon in (it.daemon, it.peer):
                    daemon.wait_for(event, since=now)
                it.let_run(1.5, OWN)  # the reports, and a take-over
        for daemon in (it.daemon, it.peer):
            assert daemon.events("vrrp_state_changed", since=since) == []


def the_last_director_serves_what_it_can(folder: Path) -> None:
    with pair(folder, "") as it:
        since = start_peer(it)
        cut(it.lan.own)
        it.wait("FAULT", since=since)
        assert it.peer.stop() == 0
        it.wait("MASTER", since=since)


def beside_keepalived(folder: Path) -> None:
    """It ignores the reports, and sends none: the address stays."""
    if not HAS_KEEPALIVED:
        pytest.skip("needs keepalived")
    with pair(folder, "") as it:
        keepalived = Keepalived(it.lan.theirs, folder, [instance(interval=0.3)])
        keepalived.start()
        started = ("Entering BACKUP STATE", "VRRP sockpool", "Startup complete")
        wait_until(lambda: all(line in keepalived.log() for line in started), keepalived.log)
        it.let_run(2, OWN)  # it has received reports
        before = keepalived.log()
        cut(it.lan.own)
        why = "this director cannot serve it; no peer reports its services, so it does not count"
        decided(it.daemon, why)
        it.let_run(2, OWN)
        assert it.lan.holders(parse_address(VIP)) == [OWN]
        assert keepalived.log() == before
        keepalived.terminate()


STORIES: Final[tuple[Story, ...]] = (
    cut_from_the_servers, without_a_weight_it_is_a_fault, a_shared_failure_moves_nothing,
    the_last_director_serves_what_it_can, beside_keepalived,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)


@pytest.mark.ipvs
@pytest.mark.long
def test_clients_are_served_by_the_director_that_reaches_the_servers(tmp_path: Path) -> None:
    vip, loop = VIP4, 6.0
    with (
        Laboratory(Plan(directors=2, servers=1, lips=False, vips=False)) as lab,
        contextlib.ExitStack() as stack,
    ):
        nginx_server(lab.servers[0], "rs1", 80, tmp_path / "nginx")
        daemons = []
        for number, host in enumerate(lab.directors, 1):
            file = tmp_path / f"{number}.conf"
            file.write_text(
                f"local_address_group lips {{\n10.0.0.1{number} back\n}}\n"
                + instance(
                    "one", tracking(f"{vip} 80"), priority=200 // number, vips=(vip,),
                    device="front", interval=1,
                )
                + service(vip, real_server(1)[0], "lb_kind FNAT\nladdr_group_name lips", loop)
            )  # fmt: skip
            daemons.append(stack.enter_context(Daemon(host, file, tmp_path / f"run{number}")))
            daemons[-1].start()
        first, second = daemons
        decided(first, "this director serves it")
        time.sleep(loop)

        def is_served() -> bool:
            with LongLived(lab.client, vip, 80) as client:
                time.sleep(1)
                return client.alive

        assert is_served()
        now, since = time.time(), time.monotonic()
        lab.directors[0].ip(f"route add blackhole {real_server(1)[0]}")
        took = second.wait_for("vrrp_state_changed", since=since, new="MASTER").at - now
        print(f"handed over after {took:.1f} s")  # noqa: T201 - the figure
        assert took <= 2 * loop
        assert is_served()
        lab.directors[0].ip(f"route del blackhole {real_server(1)[0]}")
        first.wait_for("vrrp_state_changed", since=since, new="MASTER")
        with LongLived(lab.client, vip, 80) as client:
            time.sleep(2 * loop)
            assert client.alive
        assert len(second.events("vrrp_state_changed", since=since)) == 2
