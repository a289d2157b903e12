"""Clients of a cluster, while directors die, are upgraded and stop: FULLNAT on a real kernel."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from lvskeeper.lab.clients.traffic import Traffic
from lvskeeper.lab.cluster import Cluster, Timers
from lvskeeper.lab.frr import has_frr

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.long,
    pytest.mark.skipif(not has_frr(), reason="FRR is not installed"),
]

WAIT_TIMEOUT = 60.0
"""Seconds for some requests; an emulated machine may be busy with a start."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, timers=Timers((1000, 5), 30)) as made:
        for number in made.numbers:
            made.route(number)
        made.start(*made.numbers)
        made.wait_for(*made.numbers)
        yield made


def serves(cluster: Cluster, traffic: Traffic, mark: float | None = None) -> None:
    """Check the next requests, and all since a *mark*; a request open at a change may fail."""
    now = traffic.mark()
    traffic.wait_for(lambda seen: seen.sent >= 10, WAIT_TIMEOUT, since=now)
    failed = [one for one in traffic.failures if one.started >= (mark or now)]
    assert [one for one in failed if not cluster.changes.explain(one)] == []


def test_clients_leave_a_dead_director_and_do_not_notice_a_stop(cluster: Cluster) -> None:
    with cluster.traffic(rate=5.0, timeout=10.0) as traffic:
        traffic.wait_for(lambda seen: len(cluster.shares(seen)) == 2, WAIT_TIMEOUT)
        cluster.wait_for_bfd()
        cluster.lab.cut(1, seen=False)
        cluster.wait_for(2)
        serves(cluster, traffic)
        cluster.lab.mend(1)
        cluster.wait_for(1, 2)

        mark = traffic.mark()
        assert cluster.stop(1) == 0
        assert cluster.daemons[1].events("stop_delayed")
        cluster.wait_for(2)
        serves(cluster, traffic, mark)


def test_no_request_fails_while_all_nodes_are_upgraded(cluster: Cluster) -> None:
    with cluster.traffic(rate=5.0, timeout=10.0) as traffic:
        for number in cluster.numbers:
            assert cluster.stop(number, upgrade=True) == 0
            cluster.start(number)
            assert not cluster.daemons[number].events("vip_bound", change="removed")
            serves(cluster, traffic)
        assert traffic.counts.failed == 0
