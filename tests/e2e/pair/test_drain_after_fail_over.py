"""Without IPVS's sync daemon, a connection from the peer is in connection tracking only."""

import re

import pytest
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.pair import PRIORITIES, VIP4
from lvskeeper.lab.synced import SyncedPair
from lvskeeper.lab.topology import real_server
from lvskeeper.observe.views.director import OverridesView

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

CLOSED_STATES = ("fin_wait", "close_wait", "last_ack", "time_wait")
EACH = 4
"""Connections of each of the three servers."""


def test_a_drain_waits_for_the_connections_that_came_from_the_peer(tmp_path):
    with SyncedPair(tmp_path) as site:
        for number in PRIORITIES:
            file = tmp_path / f"director{number}.conf"
            file.write_text(re.sub(r" *lvs_sync_daemon .*\n", "", file.read_text()))
            short = [f"net.netfilter.nf_conntrack_tcp_timeout_{name}=5" for name in CLOSED_STATES]
            site.run(number, "sysctl", "-qw", *short)
        site.start()
        with site.open_connections(["idle"], 3 * EACH) as clients:
            site.knows(3 - site.active, clients)
            successor = site.move()
            assert not site.in_ipvs(successor)
            daemon = site.pair.daemons[successor]
            control = Client(daemon.run_dir)
            server = {"server": real_server(1)[0], "virtual_servers": [f"{VIP4}:80"]}
            control.post("/overrides", {"action": "drain", **server}, OverridesView)

            def override():
                return control.get("/overrides", OverridesView).orders[0].override

            wait_until(lambda: override().connections is not None, pause=0.5)
            assert (override().state, override().connections) == ("draining", EACH)
            assert clients.survivors() == {"idle": 3 * EACH}
            assert not daemon.events("drain_ended")
        daemon.wait_for("drain_ended", timeout=TIMEOUT)
