"""``state_sync`` while each director is master of one instance."""

import re
import sys
import time

import pytest

from lvskeeper.lab.pair import VIP4, VIP6
from lvskeeper.lab.synced import OVER6, SyncedPair, wait_until

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

TIMEOUT = 45
KINDS = ("idle", "UDP", "idle" + OVER6, "UDP" + OVER6)
VIPS = {"web4": VIP4, "web6": VIP6}


def hand_over(site, instance):
    (number,) = site.pair.holders(VIPS[instance])
    run_dir = str(site.pair.daemons[number].run_dir)
    for option in ("--force", "--cancel"):
        words = "handover", instance, option, "--run-dir", run_dir
        site.run(number, sys.executable, "-m", "lvskeeper", *words)
    wait_until(lambda: site.pair.holders(VIPS[instance]) == [3 - number], "the VIP has moved")


def has_beacon(site):
    return any(site.run(number, "conntrack", "-L", "-s", "127.0.0.2") for number in (1, 2))


@pytest.mark.parametrize("instance", VIPS)
def test_connections_outlive_all_timeouts_after_one_instance_has_moved(tmp_path, instance):
    with SyncedPair(tmp_path) as site:
        for number in (1, 2):
            file = site.folder / f"director{number}.conf"
            unwanted = r"(?s)vrrp_sync_group .*?\n}|lvs_sync_daemon [^\n]*"
            text = re.sub(unwanted, "", file.read_text())
            file.write_text(
                f"{text}global_defs {{\n  lvs_timeouts tcp {TIMEOUT} udp {TIMEOUT}\n}}\n"
            )
            site.run(number, "sysctl", f"net.netfilter.nf_conntrack_udp_timeout_stream={TIMEOUT}")
        site.start()
        with site.open_connections(KINDS, 2) as clients:
            site.knows(3 - site.active, clients)
            wait_until(lambda: has_beacon(site), "the master of all instances sends a beacon")
            for seconds in (1.5 * TIMEOUT, 1.5 * TIMEOUT, 1):
                hand_over(site, instance)
                deadline = time.monotonic() + seconds
                while time.monotonic() < deadline:
                    assert clients.survivors() == dict.fromkeys(KINDS, 2)
            wait_until(lambda: not has_beacon(site), "neither master claims all connections")
