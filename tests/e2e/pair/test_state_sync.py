"""Connections through a pair with ``state_sync`` and the death of the director that has them.

VIPs and LIPs move together. Both daemons serve the whole module, and the last test takes state sync
away from them: what survived before is cut then.
"""

import time
from collections.abc import Iterator
from typing import Final

import pytest

from lvskeeper.lab import warm
from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.synced import COOKIES, OVER6, SyncedPair, wait_until

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(600)]

EACH: Final = 10
TALKING: Final = (
    "chatty", "chatty" + OVER6, "download", "chatty" + COOKIES, "download" + COOKIES,
)  # fmt: skip
KINDS: Final = (*TALKING, "idle", "server speaks")
ALL: Final = dict.fromkeys(KINDS, EACH)
SHORT: Final = 12
"""Seconds that IPVS keeps a silent connection, where its timeouts are made short."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncedPair]:
    with SyncedPair(tmp_path_factory.mktemp("state_sync")) as site:
        site.start()
        yield site


@pytest.mark.long
def test_talking_connections_outlive_planned_moves_and_all_timeouts_of_ipvs(
    site: SyncedPair,
) -> None:
    """The former master forgets them in IPVS and conntrack, but must not pass that on."""
    active = site.active
    expected = dict.fromkeys(TALKING, EACH)
    with site.ipvs_timeouts(SHORT), site.open_connections(TALKING, EACH) as clients:
        site.knows(3 - active, clients)
        assert site.in_ipvs(active) >= len(clients)
        successor = site.move()
        assert successor == 3 - active
        assert clients.survivors() == expected
        wait_until(lambda: not site.in_ipvs(active), "IPVS of who gave up forgets them")
        time.sleep(3 * SHORT)
        assert clients.survivors() == expected
        # IPVS has deleted their conntrack entries too, and a refresh has brought them back.
        assert site.tracked(active) >= clients.streams
        assert site.move() == active
        assert clients.survivors() == expected
        time.sleep(3 * SHORT)
        assert clients.survivors() == expected


def test_all_connections_outlive_the_death_of_their_director_and_the_way_back(
    site: SyncedPair,
) -> None:
    active = site.active
    successor = 3 - active
    with site.open_connections(KINDS, EACH, fresh_ports=True) as clients:
        server = site.server_of_client()
        site.knows(successor, clients)
        mark = time.monotonic()
        site.destroy(active)
        site.served_by(successor)
        assert clients.survivors() == ALL
        log = site.pair.daemons[successor]
        took_over = log.wait_for("state_sync_took_over", since=mark, timeout=TIMEOUT)
        assert took_over.fields["known"] >= len(clients)
        assert took_over.fields["ipvs"] == "backup"
        log.wait_for("state_sync_hold_ended", since=mark, timeout=TIMEOUT)
        log.wait_for("state_sync_cuts", since=mark, timeout=TIMEOUT)
        # IPVS would take one server after the other, but for what its sync daemon has brought.
        assert {site.server_of_client() for _ in range(3)} == {server}

        with warm.using(None):  # forks share a hash seed, and two directors do not
            site.restart_director(active)
        site.knows(active, clients)
        assert site.active == successor
        assert clients.survivors() == ALL
        assert site.pair.daemons[successor].stop() == 0
        assert not site.conntrackd(successor)
        site.served_by(active)
        assert clients.survivors() == ALL


@pytest.mark.long
def test_without_state_sync_the_same_death_cuts_what_ipvs_cannot_keep(site: SyncedPair) -> None:
    active = site.active
    successor = 3 - active
    site.write(synced=False)
    mark = site.pair.daemons[active].reload()
    site.pair.daemons[active].wait_for("reload_applied", since=mark, timeout=TIMEOUT)
    if site.pair.daemons[successor].pids:
        site.pair.daemons[successor].stop()
    site.pair.restart_director(successor)
    wait_until(lambda: not site.conntrackd(active), "its conntrackd ends")
    assert not site.conntrackd(successor)
    with site.open_connections(KINDS, EACH) as clients:
        assert site.active == active
        site.destroy(active)
        site.served_by(successor)
        survivors = clients.survivors()
    lost = ("chatty" + COOKIES, "download" + COOKIES, "download", "server speaks")
    assert {survivors[kind] for kind in lost} == {0}
