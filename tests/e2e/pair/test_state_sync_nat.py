"""``state_sync`` for a file with nothing but NAT: no other feature turns connection tracking on."""

import contextlib
import re
import sys
from pathlib import Path
from typing import Final

import pytest

from lvskeeper.cli.client import Client
from lvskeeper.core.sync.ownership.missed_ends import READY_TIMEOUT
from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.pair import VIP4, WEB
from lvskeeper.lab.synced import DOWNLOAD, OpenConnections, SyncedPair, wait_until
from lvskeeper.lab.topology import local_addresses, real_server

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long, pytest.mark.timeout(600)]

CLIENTS: Final = "192.0.2.0/24"
KINDS: Final = ("chatty", "idle", "download")
SERVICES: Final = "".join(
    f"virtual_server {VIP4} {port} {{\n  lb_algo rr\n  lb_kind NAT\n  protocol TCP\n"
    f"  real_server {real_server(1)[0]} {real_port} {{\n    weight 1\n  }}\n}}\n"
    for port, real_port in ((80, WEB), (83, DOWNLOAD))
)
ONLY_REPLIES: Final = (
    "table ip replies { chain forward { type filter hook forward priority 0; policy drop; "
    "ip saddr 10.1.0.0/16 accept; }; }"
)
NO_REQUESTS: Final = (
    "table ip one_way { chain input { type filter hook input priority 0; udp dport 3780 drop; }; }"
)


def start(site: SyncedPair, delay: int, *, without: str) -> None:
    site.write(synced=True, copy_after=delay)
    for file in site.folder.glob("director?.conf"):
        text = re.sub(without, "", file.read_text())
        file.write_text(text.partition("virtual_server")[0] + SERVICES)
    # An address that moves with the VIPs is the gateway of the real servers.
    site.pair.lab.router.ip(f"route add {CLIENTS} via {local_addresses()[0][0]}")
    site.pair.lab.servers[0].ip(f"route replace {CLIENTS} via 10.1.1.1")
    site.start()
    wait_until_ready(site)


def wait_until_ready(site: SyncedPair) -> None:
    def keeps(number: int) -> bool:
        director = Client(site.pair.daemons[number].run_dir).snapshot().director
        return bool(director and director.state_sync and director.state_sync.keeps)

    wait_until(lambda: keeps(1) and keeps(2), "both directors keep connections")


def move_there_and_back(site: SyncedPair, clients: OpenConnections) -> None:
    for _ in range(2):
        wait_until_ready(site)
        site.move()
        assert clients.survivors() == dict.fromkeys(KINDS, 3)


@pytest.mark.parametrize("delay", [0, 30])
def test_connections_through_nat_outlive_a_move_and_the_way_back(
    tmp_path: Path, delay: int
) -> None:
    with SyncedPair(tmp_path) as site:
        start(site, delay, without="lvs_sync_daemon .*")
        with site.open_connections(KINDS, 3) as clients:
            move_there_and_back(site, clients)


@pytest.mark.parametrize("delay", [0, 30])
def test_with_a_sync_daemon_they_stay_in_ipvs_and_reach_a_late_peer(tmp_path, delay) -> None:
    with SyncedPair(tmp_path) as site:
        for number in (1, 2):
            site.run(number, "sysctl", "net.ipv4.vs.sync_threshold=3 50")
            site.run(number, "ipvsadm", "--set", "0", "0", "6")
            site.run(number, "nft", ONLY_REPLIES)
        start(site, delay, without="sync_refresh_period .*")
        backup = 3 - site.active
        names = "net.ipv4.vs.sync_threshold", "net.ipv4.vs.sync_refresh_period"
        assert site.run(backup, "sysctl", "-n", *names).split() == ["0", "1", "2"]
        site.stop(backup)
        with site.open_connections(KINDS, 3) as clients:
            site.pair.daemons[3 - backup].wait_for("state_sync_peer_lost", timeout=TIMEOUT)
            assert not site.in_ipvs(backup)
            site.pair.restart_director(backup)
            move_there_and_back(site, clients)


@pytest.mark.parametrize(("kept", "is_busy"), [(3, False), (0, False), (0, True)])
def test_a_backup_deletes_the_copies_whose_end_it_has_missed(tmp_path, kept, is_busy) -> None:
    def count_entries():
        copies = site.run(first, "conntrack", "-L", "-p", "tcp", "--dport", "83")
        in_ipvs = re.findall(r"ESTABLISHED .*:83 ", site.run(first, "ipvsadm", "-Lnc"))
        return copies.count("ESTABLISHED"), len(in_ipvs)

    with SyncedPair(tmp_path) as site:
        start(site, 0, without="lvs_sync_daemon .*")
        first = site.active
        # The peer would still send the ends of connections that it has in TIME_WAIT or CLOSE.
        for state in ("time_wait", "close"):
            site.run(3 - first, "sysctl", f"net.netfilter.nf_conntrack_tcp_timeout_{state}=1")
        with site.open_connections(["idle"] if kept else [], kept) as clients:
            with site.open_connections(["download"], 5):
                site.move()
                wait_until_ready(site)
                site.stop(first)
            site.pair.daemons[3 - first].wait_for("state_sync_peer_lost", timeout=TIMEOUT)
            assert count_entries() == (5, 5)
            with site.pair.traffic() if is_busy else contextlib.nullcontext():
                site.pair.restart_director(first)
                wait_until_ready(site)
            assert count_entries() == (0, 0)
            site.move()
            assert sum(clients.survivors().values()) == kept


@pytest.mark.parametrize("reason", ["no master", "one-way link"])
def test_a_backup_keeps_its_copies_without_a_transfer(tmp_path, reason) -> None:
    with SyncedPair(tmp_path) as site:
        start(site, 0, without="lvs_sync_daemon .*")
        master, backup = site.active, 3 - site.active
        with site.open_connections(["idle"], 3) as clients:
            site.knows(backup, clients)
            site.stop(backup)
            site.leave(backup)
            if reason == "no master":
                site.leave(master)
            else:
                site.run(master, "nft", NO_REQUESTS)
            site.pair.daemons[backup].start()
            with site.pair.traffic(), pytest.raises(TimeoutError):
                wait_until(lambda: not site.tracked(backup), "the copies are gone", READY_TIMEOUT)
            site.destroy(master)
            site.leave(backup, stay=True)
            site.taken_by(backup)
            assert clients.survivors() == {"idle": 3}


def test_a_director_that_serves_without_sending_has_a_problem(tmp_path) -> None:
    def has_problem(number):
        snapshot = Client(site.pair.daemons[number].run_dir).snapshot()
        return any("follows an instance" in str(problem) for problem in snapshot.problems)

    with SyncedPair(tmp_path) as site:
        start(site, 0, without=r"(?s)vrrp_sync_group .*?\n}")
        active = site.active
        assert not any(map(has_problem, (1, 2)))
        run_dir = str(site.pair.daemons[active].run_dir)
        site.run(
            active, sys.executable, "-m", "lvskeeper", "handover", "web6", "--run-dir", run_dir
        )
        wait_until(lambda: has_problem(3 - active), "the master of web6 has a problem")
        assert not has_problem(active)
