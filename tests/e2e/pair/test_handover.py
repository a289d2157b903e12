"""`lvskeeper handover` and a stop on a pair, as a client sees them."""

import json
import statistics
import time

import pytest
from support.harness.stories import side_by_side
from support.pair.joined_pair import SERVERS, TEXT, joined_pair
from support.pair.two_networks import FRONT, Shape, two_networks
from support.paths import ROOT
from support.vrrp.lan import HAS_KEEPALIVED, Keepalived
from support.waiting import wait_until

from lvskeeper.errors import ExitStatus
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.observe.page.overview import directors

pytestmark = [pytest.mark.integration, pytest.mark.root]

QUICK = 0.2
"""The advert interval of the tests that measure no time."""
MAX_GAP = 0.02


def became(director, state, since):
    return director.wait_for("vrrp_state_changed", since=since, new=state)


def let_adverts_pass(director, number=12):
    """Wait for several master-down times of the backup *director*."""

    def adverts():
        return director.snapshot().router.instances[0].counters.received

    first = adverts()
    wait_until(lambda: adverts() >= first + number, pause=0.1)


def a_handover_lasts(folder):
    with two_networks(folder, Shape(group=True, interval=QUICK, joined=False)) as (site, *both):
        first, second = both
        site.start()
        done = first.command("handover", "back", "--reason", "new kernel")
        assert (done.returncode, done.stderr) == (0, "")
        assert "192.0.2.2 is master of front" in done.stdout
        assert "the machine can be rebooted" in done.stdout
        assert site.holders() == [second]
        first.wait_for("vrrp_handover_began", by="root", reason="new kernel")

        first.wait_for("reload_applied", since=first.daemon.reload())
        assert first.daemon.stop() == 0
        since = time.monotonic()
        first.daemon.start()
        let_adverts_pass(first)
        assert not first.daemon.events("vrrp_state_changed", new="MASTER", since=since)
        snapshot, line = first.snapshot(), "by root (new kernel): front, back, master only if"
        assert line in first.command("status").stdout
        assert line in "".join(directors(snapshot).itertext())
        assert not snapshot.problems
        metrics = first.command("metrics").stdout
        assert 'handover_age_seconds{by="root",reason="new kernel",vrrp_instance="back"}' in metrics

        refused = second.command("handover")
        assert refused.returncode == ExitStatus.REFUSED
        assert "is handed over itself" in refused.stderr

        assert second.daemon.stop() == 0
        site.traffic.wait_for(first)
        since = time.monotonic()
        second.daemon.start()
        became(first, "BACKUP", since)
        for director in both:
            assert not director.daemon.events("vrrp_impaired", "vrrp_contention_began")

        assert first.command("handover", "--cancel").returncode == 0
        site.traffic.wait_for(first)
        assert first.command("handover", "--cancel").returncode != 0


def a_peer_must_be_ready(folder):
    broken = folder / "broken"
    broken.write_text("0")
    tracking = "track_file {\nbroken weight impaired\n}"
    shape = Shape(interval=QUICK, joined=False, lines=tracking)
    with two_networks(folder, shape) as (site, first, second):
        for director, path in ((first, folder / "never"), (second, broken)):
            file = f"track_file broken {{\nfile {path}\ninit_file 0\n}}\n"
            director.daemon.file.write_text(file + director.daemon.file.read_text())
        first.daemon.start()
        site.traffic.wait_for(first)
        alone = first.command("handover")
        assert alone.returncode == ExitStatus.REFUSED
        assert "cannot know whether a backup is ready for front" in alone.stderr
        assert "no instance or sync group 'x'" in first.command("handover", "x").stderr

        second.daemon.start()
        broken.write_text("1")
        second.wait_for("vrrp_impaired")
        assert "is impaired: tracked file (broken)" in first.command("handover").stderr
        assert first.snapshot().router.instances[0].handover is None

        forced = first.command("handover", "--force", "-o", "json")
        assert forced.returncode == ExitStatus.TIMED_OUT
        assert json.loads(forced.stdout)["ready"] is False
        assert site.holders() == [first]
        broken.write_text("0")
        site.traffic.wait_for(second)
        broken.write_text("1")
        site.traffic.wait_for(first)


def a_stop_waits_for_the_peer(folder):
    with two_networks(folder, Shape(joined=False, interval=0.5)) as (site, first, second):
        site.start()
        since = time.monotonic()
        assert first.daemon.stop() == 0
        stopped = first.daemon.events("vrrp_state_changed", since=since)
        assert [event.fields["new"] for event in stopped] == ["INIT"]
        # The successor waits for a skew time of 0.27 s.
        assert became(second, "MASTER", since).at < stopped[0].at + 0.1


ends, test_story = side_by_side([
    a_handover_lasts,
    a_peer_must_be_ready,
    a_stop_waits_for_the_peer,
])  # fmt: skip


def test_a_repetition_keeps_its_reason_and_another_instance_does_not_get_it(tmp_path, monkeypatch):
    def hand_over(*words):
        found = json.loads(one.command("handover", *words, "-o", "json").stdout)
        orders = (instance["handover"] for instance in found["progress"]["instances"])
        return found["changed"], [order and order["reason"] for order in orders]

    monkeypatch.setenv("PYTHONPATH", f"{ROOT / 'tests'}:{ROOT}")
    text = "".join(
        f"vrrp_instance {name} {{\ninterface eth0\nvirtual_router_id {number}\n"
        f"virtual_ipaddress {{\n192.0.2.{number}\n}}\n}}\n"
        for number, name in enumerate("ab", 10)
    )
    with joined_pair(tmp_path, text, in_memory=True) as (_, one, two):
        one.start(master=True)
        two.start(master=False)
        assert hand_over("a", "--force", "--reason", "cable") == (True, ["cable", None])
        given = time.monotonic()
        assert hand_over("a", "--force") == (False, ["cable", None])
        passed = time.monotonic() - given
        assert one.snapshot().router.instances[0].handover.age >= passed
        assert hand_over("b", "--force") == (True, ["cable", ""])
        assert hand_over("--cancel", "--if-needed") == (True, [None, None])
        assert hand_over("--cancel", "--if-needed") == (False, [None, None])


def test_the_peer_must_serve_the_same_virtual_servers(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{ROOT / 'tests'}:{ROOT}")
    text = TEXT.replace("interface eth0", f"interface eth0\nversion 3\nadvert_int {QUICK}")
    with joined_pair(tmp_path, text, in_memory=True) as (_, one, two):
        whole = two.daemon.file.read_text()
        two.daemon.file.write_text(whole.replace(" 80 {", " 81 {"))
        one.start(master=True)
        two.start(master=False)
        assert "does not serve tcp 192.0.2.10:80" in one.command("handover").stderr
        two.daemon.file.write_text(whole)
        assert two.command("reload").returncode in {0, ExitStatus.KERNEL}
        assert one.command("handover").returncode == 0
        assert len(two.weights()) == len(SERVERS)


@pytest.mark.long
@pytest.mark.ipvs  # for the VM's clock
@pytest.mark.skipif(not inside_vm(), reason="it judges durations: only in a VM")
@pytest.mark.parametrize(
    "shape",
    [
        Shape(joined=False),
        Shape(group=True, lines="nopreempt"),
        Shape(family=6),
        Shape(lines="use_vmac"),
        Shape(lines="use_vmac", group=True),
        Shape(unicast=True, directors=3, joined=False),
    ],
    ids=["plain", "nopreempt", "ipv6", "vmac", "vmac-group", "three"],
)
def test_a_client_misses_hardly_an_answer(tmp_path, record_property, shape):
    with two_networks(tmp_path, shape, interval=0.005) as (site, first, second, *_):
        site.start()
        gaps = []
        for _ in range(3):
            since = time.monotonic()
            assert first.command("handover").returncode == 0
            site.traffic.wait_for(second)
            gaps.append(site.traffic.longest_gap(since))
            since = time.monotonic()
            assert first.command("handover", "--cancel").returncode == 0
            assert second.daemon.stop() == 0
            site.traffic.wait_for(first)
            gaps.append(site.traffic.longest_gap(since))
            second.daemon.start()
            second.wait_for("vrrp_master_learned", since=since)
        record_property("gaps", gaps)
        assert max(statistics.median(gaps[::2]), statistics.median(gaps[1::2])) <= MAX_GAP


@pytest.mark.long
def test_a_director_that_is_handed_over_replaces_a_peer_with_a_silent_link(tmp_path):
    with two_networks(tmp_path, Shape()) as (site, first, second):
        site.start()
        assert first.command("handover").returncode == 0
        site.silence(second, FRONT)
        site.traffic.wait_for(first)
        site.repair()
        site.traffic.wait_for(second)


@pytest.mark.long
@pytest.mark.ipvs  # for the VM's clock
@pytest.mark.skipif(not inside_vm(), reason="it judges durations: only in a VM")
@pytest.mark.skipif(not HAS_KEEPALIVED, reason="keepalived is not installed")
def test_keepalived_gets_the_addresses_by_force_also_after_its_restart(tmp_path):
    with two_networks(tmp_path, Shape(joined=False), interval=0.005) as (site, first, second):
        keepalived = Keepalived(second.host, tmp_path, [site.shape.text(2)])
        first.daemon.start()
        site.traffic.wait_for(first)
        keepalived.start()
        wait_until(lambda: keepalived.entries("front"))
        assert "it is keepalived, which does not answer" in first.command("handover").stderr
        since = time.monotonic()
        assert first.command("handover", "--force").returncode == 0
        site.traffic.wait_for(second)
        assert site.traffic.longest_gap(since) < 5 * MAX_GAP
        keepalived.terminate()
        site.traffic.wait_for(first)
        keepalived.start()
        site.traffic.wait_for(second)
