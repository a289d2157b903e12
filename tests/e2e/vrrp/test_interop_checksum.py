"""Peers that accept one kind of IPv4 checksum only: soon there is one master, whatever is set here.

Our daemon is master before the peer starts, so it has not yet seen which kind the peer uses.
"""

import shutil
from pathlib import Path
from tempfile import mkdtemp

import pytest
from support.vrrp.duel import Duel, Match
from support.vrrp.frr import Router, frr, knows_both_checksums
from support.vrrp.lan import HAS_KEEPALIVED, OWN, PROMPT, lan
from support.vrrp.two_hosts import THERE4
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.units import format_address

pytestmark = [pytest.mark.integration, pytest.mark.root]


@pytest.mark.skipif(not HAS_KEEPALIVED, reason="needs keepalived")
def test_keepalived_that_requires_the_pseudo_header(tmp_path: Path) -> None:
    duel = Duel("one", 1, 200, 100, here=("v3_checksum_as_v2",))
    with lan() as net:
        pair = Match(net, [duel], tmp_path)
        try:
            pair.start_lvskeeper()
            pair.expect_lvskeeper_alone(clean=True)
            pair.keepalived.start()
            # It may be master for a moment only
            wait_until(lambda: "MASTER" in pair.keepalived.entries(duel.name), pair.keepalived.log)
            pair.expect_master(OWN)
            pair.end()
        finally:
            pair.kill()
    assert "Invalid VRRPv3 checksum" in pair.keepalived.log()


@pytest.mark.skipif(not knows_both_checksums(), reason="needs FRR 8.5 with vrrpd")
def test_frr_that_refuses_the_pseudo_header(tmp_path: Path) -> None:
    duel = Duel("one", 5, 200, 100, peer=THERE4)
    file, place = tmp_path / "lvskeeper.conf", Path(mkdtemp())
    file.write_text(PROMPT + duel.our_side())
    router = Router(
        duel.vrid, (format_address(duel.vip),), duel.theirs, duel.interval, pseudo_header=False
    )
    try:
        with lan() as net, Daemon(net.own, file, tmp_path / "run") as daemon:
            daemon.start()
            daemon.wait_for("vips_held")
            with frr(net.theirs, place, router) as peer:
                wait_until(lambda: "Backup -> Master" in peer.log(), peer.log)
                peer.wait_for("Backup")
                daemon.wait_for("vrrp_contention_ended")
            assert [one.fields["new"] for one in daemon.events("vrrp_state_changed")] == [
                "BACKUP", "MASTER",
            ]  # fmt: skip
            assert daemon.stop() == 0
    finally:
        shutil.rmtree(place)
