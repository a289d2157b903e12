"""A preferred director takes the addresses back only when it has what the master has."""

import sys

import pytest
from support.pair.joined_pair import SERVERS, STATE_SYNC, joined_pair, web_service
from support.paths import ROOT
from support.waiting import wait_until

from lvskeeper.lab.netns import set_sysctls

pytestmark = [pytest.mark.integration, pytest.mark.root]

FIRST = SERVERS["near1"]


def service(priority="@lb1 priority 150", check=""):
    lines = f"version 3\nadvert_int 0.3\n{priority}\n"
    return web_service(lb_kind="NAT", in_instance=lines, in_first_server=check)


@pytest.fixture
def site(tmp_path, monkeypatch):
    """The switch does not forward at the port of lb1's sync link yet; lb2 is master."""
    monkeypatch.setenv("PYTHONPATH", f"{ROOT / 'tests'}:{ROOT}")
    with joined_pair(tmp_path, STATE_SYNC + service(), in_memory=True) as (hosts, one, two):
        hosts["switch"].ip("link set one-eth1 nomaster")
        two.start(master=True)
        yield hosts["switch"], one, two


def is_master(director):
    return director.snapshot().router.instances[0].state == "MASTER"


def test_it_waits_for_connections_and_orders_and_says_so(site):
    switch, one, two = site
    entry = "-p udp -s 203.0.113.7 -d 192.0.2.10 --sport 7 --dport 7 -t 300 -u SEEN_REPLY,ASSURED"
    two.host.run(["conntrack", "-I", *entry.split()])
    assert two.command("drain", FIRST).returncode == 10
    one.daemon.start()
    waits = one.daemon.wait_for("vrrp_takeover_waits")
    assert waits.fields["reason"] == "it does not have the master's connections and orders yet"
    assert waits.fields["reason"] in one.command("explain", "instance", "web").stdout
    one.daemon.wait_for("state_sync_peer_lost")
    assert not is_master(one)
    switch.ip("link set one-eth1 master far")
    master = one.daemon.wait_for("vrrp_state_changed", new="MASTER")
    assert one.daemon.wait_for("override_given").seen < master.seen
    assert one.daemon.wait_for("state_sync_took_over").fields["known"] >= 1
    replayed = one.host.run(
        [sys.executable, "-m", "lvskeeper", "replay", one.command("dump").stdout.strip()]
    )
    assert "MASTER" in replayed.stdout
    assert "203.0.113.7" in one.host.run(["conntrack", "-L"]).stdout
    assert not one.daemon.events("vrrp_wait_expired")


@pytest.mark.parametrize("end", ["dies", "lowers its priority"])
def test_it_waits_only_for_a_healthy_master(site, end):
    _, one, two = site
    one.daemon.start()
    one.daemon.wait_for("vrrp_takeover_waits")
    if end == "dies":
        two.host.ip("link set eth0 down")
    else:
        two.configure(STATE_SYNC + service("priority 50"))
        two.daemon.reload()
    one.daemon.wait_for("vrrp_state_changed", new="MASTER")
    assert not one.daemon.events("vrrp_wait_expired")


def test_a_director_without_ports_for_its_checks_does_not_preempt(site):
    _, one, _ = site
    # Without the block of the pair and state sync, it needs nothing of the master
    alone = service(check="TCP_CHECK {\nwarmup 0\n}\n")
    one.daemon.file.write_text(f"global_defs {{\nvrrp_startup_delay 1\n}}\n{alone}")
    set_sysctls(one.host.name, {"ipv4/ip_local_reserved_ports": "1024-65535"})
    one.daemon.start()
    reason = one.daemon.wait_for("vrrp_takeover_waits").fields["reason"]
    assert reason == "its checks cannot run: no local address or port to connect from"
    assert not is_master(one)


def test_a_master_whose_conntrackd_cannot_send_gets_another_one(site):
    switch, one, two = site
    switch.ip("link set one-eth1 master far")
    one.configure(STATE_SYNC + service("@lb1 priority 100"))
    one.start(master=False)
    one.wait_for_outlook(keeps=True)
    # As if the folder had got another owner: conntrackd runs on, and cannot be restarted
    (one.daemon.run_dir / "conntrackd.ctl").unlink()
    two.daemon.stop()
    wait_until(lambda: is_master(one))
    two.start(master=False)
    entry = "-p udp -s 203.0.113.8 -d 192.0.2.10 --sport 7 --dport 7 -t 300 -u SEEN_REPLY,ASSURED"
    one.host.run(["conntrack", "-I", *entry.split()])
    two.wait_for_outlook(keeps=True)
    wait_until(lambda: "203.0.113.8" in two.host.run(["conntrack", "-L"]).stdout, pause=0.2)
