"""A director role that does not answer: the router yields in time, and is back when it is."""

import time
from pathlib import Path

import pytest
from support.vrrp.daemon_site import VIP, instance, site
from support.vrrp.lan import OWN, THEIRS

from lvskeeper.daemon.director.role import BEAT_INTERVAL
from lvskeeper.daemon.router.fitness.ipvs_process import RECHECK_DELAY

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(300)]

TIMEOUT = 3.0
TURN = 0.5
"""Seconds that an emulated machine under load may need for what has no wait of its own."""
SERVICE = f"""
virtual_server {VIP} 80 {{
  lb_algo rr
  lb_kind NAT
  protocol TCP
  real_server 192.0.2.3 80 {{
  }}
}}
"""
FAULT = "the IPVS process does not answer"


def test_a_stuck_director_costs_the_mastership_until_it_answers(tmp_path: Path) -> None:
    settings = f"global_defs {{\n vrrp_director_timeout {TIMEOUT:g}\n}}\n"
    with site(tmp_path, settings + instance(priority=200) + SERVICE, instance(priority=100)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait_for_holders(OWN)
        now, since = time.time(), time.monotonic()
        frozen = it.daemon.freeze(it.daemon.role("director"))
        fault = it.impairments(FAULT, since=since)
        # Its last heartbeat is at most a beat old, and it counts as silent at the second look
        least, most = TIMEOUT - BEAT_INTERVAL + RECHECK_DELAY, TIMEOUT + RECHECK_DELAY
        assert least - TURN < fault.at - now < most + TURN
        assert it.wait("MASTER", who=THEIRS, since=since).fields["cause"] == "the master resigned"
        it.wait("BACKUP", since=since)
        it.wait_for_holders(THEIRS)
        assert 0 in it.priorities(since=now)
        since = time.monotonic()
        it.daemon.thaw(frozen)
        it.daemon.wait_for("director_back", since=since)
        it.impairments("none", since=since)
        it.wait("MASTER", since=since)
        it.wait_for_holders(OWN)
        assert it.daemon.events("role_stuck", "role_died") == []
