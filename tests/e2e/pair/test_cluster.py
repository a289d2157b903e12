"""conf/cluster: directors announce their addresses to a real router, over OSPF and BGP.

IPVS is replaced (``support.pair.cluster_host``); addresses, routes, routing daemons and BFD are
real.
"""

import contextlib
import shutil
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import mkdtemp

import pytest
from support.pair.cluster_host import stand_in
from support.paths import ROOT
from support.waiting import wait_until

from lvskeeper.lab.clients.longlived import LongLived
from lvskeeper.lab.cluster import CONF, VIP, Cluster, Timers
from lvskeeper.lab.frr import has_frr
from lvskeeper.lab.topology import BACK

BIRD = shutil.which("bird", path="/usr/sbin:/sbin")
LIMIT = 60.0
"""Seconds for a change of routes; it usually takes less than one."""
CLIENTS = 12
"""Enough that both directors have some."""

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(not has_frr(), reason="FRR is not installed"),
]


def patient(text: str) -> str:
    """Return the directors' file with a stop that ends with the second signal, not by time."""
    return text.replace("announce_stop_delay 5\n", "announce_stop_delay 30\n")


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Cluster]:
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests"))

    made = Cluster(
        tmp_path,
        protocol=request.param,
        timers=Timers((1000, 3), 10),
        wrap=stand_in(tmp_path, lambda: made),
    )
    with made:
        yield made


@pytest.mark.parametrize("cluster", ["ospf"], indirect=True)
def test_ospf_sends_clients_to_the_directors_that_can_serve(cluster: Cluster) -> None:
    for number in cluster.numbers:
        cluster.route(number)
    cluster.start(1, 2, change=patient)
    cluster.wait_for(1, 2)
    # Without its real servers a director announces nothing.
    cluster.lab.cut(1, BACK)
    cluster.wait_for(2)
    cluster.lab.mend(1)
    cluster.wait_for(1, 2)
    # The router knows of a clean stop before the director ends its services.
    one = cluster.daemons[1]
    one.signal(signal.SIGTERM)
    cluster.wait_for(2)
    assert not one.events("daemon_stopped")
    assert one.stop() == 0  # the second signal


@pytest.mark.parametrize("cluster", ["bgp"], indirect=True)
@pytest.mark.skipif(BIRD is None, reason="BIRD is not installed")
def test_bgp_from_frr_and_from_bird(cluster: Cluster) -> None:
    cluster.route(1)
    folder = Path(mkdtemp())
    cluster.open.callback(shutil.rmtree, folder)
    assert BIRD is not None
    config = str(cluster.write("bird.conf"))
    bird = cluster.lab.directors[1].popen([BIRD, "-f", "-c", config, "-s", f"{folder}/bird.ctl"])
    cluster.start(1, 2)
    cluster.wait_for(1, 2)
    # BFD takes a dead routing daemon out. The address itself stays with lvskeeper.
    bird.kill()
    cluster.wait_for(1)


@pytest.mark.parametrize("cluster", ["bgp"], indirect=True)
def test_bfd_by_lvskeeper_takes_a_dead_director_out(cluster: Cluster) -> None:
    for number in cluster.numbers:
        cluster.route(number, bfd=False)
    bfd = cluster.write("bfd.conf")
    cluster.start(1, 2, change=lambda text: f"{text}\ninclude {bfd}\n")
    cluster.wait_for(1, 2)
    cluster.wait_for_bfd()
    cluster.daemons[1].kill()
    cluster.wait_for(2)


@pytest.mark.parametrize("cluster", ["bgp"], indirect=True)
@pytest.mark.skipif(shutil.which("conntrackd") is None, reason="conntrackd is not installed")
def test_connections_survive_a_handover(cluster: Cluster) -> None:
    for number in cluster.numbers:
        cluster.route(number)
    sync = cluster.write("state-sync.conf")
    cluster.start(1, 2, change=lambda text: f"{text}\ninclude {sync}\n")
    cluster.wait_for(1, 2)
    for daemon in cluster.daemons.values():
        daemon.wait_for("state_sync_peer_found", timeout=LIMIT)
    run_dir = str(cluster.daemons[1].run_dir)

    def hand_over(*options: str) -> None:
        command = [sys.executable, "-m", "lvskeeper", "handover", "--run-dir", run_dir, *options]
        cluster.lab.directors[0].run(command, check=False)

    def known(number: int) -> int:
        command = ["conntrack", "-L", "-d", VIP, "-p", "tcp", "--state", "ESTABLISHED"]
        return cluster.lab.directors[number - 1].run(command).stdout.count("\n")

    with contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(LongLived(cluster.lab.client, VIP, 80, timeout=LIMIT))
            for _ in range(CLIENTS)
        ]

        def go_on() -> None:
            before = [client.answers for client in clients]
            wait_until(
                lambda: all(
                    client.answers > answers + 2
                    for client, answers in zip(clients, before, strict=True)
                ),
                lambda: str([client.error for client in clients]),
                limit=LIMIT,
            )

        wait_until(lambda: min(map(known, (1, 2))) >= CLIENTS, "not synchronised", limit=LIMIT)
        hand_over("--limit", "0")
        cluster.wait_for(2)
        go_on()
        hand_over("--cancel")
        cluster.wait_for(1, 2)
        go_on()


def test_the_timers_override_the_examples() -> None:
    for name in ("ospf.conf", "bgp.conf", "bird.conf", "bfd.conf", "router-bgp.conf"):
        before = (CONF / name).read_text()
        after = Timers((777, 9), 11).apply(before)
        assert after.count("777") == 2, name
        assert after.count("9\n") + after.count("9;") > before.count("9\n") + before.count("9;")
