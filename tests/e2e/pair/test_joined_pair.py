"""The manual's pair on a real IPVS: "yes" is true, and a drain holds on both directors."""

import contextlib
import sys
import time

import pytest
from support.daemon.commands import command
from support.networks.forwarding_net import answers, ask
from support.pair.joined_pair import (
    FIRST_CONFIGURATION,
    SERVERS,
    STATE_SYNC,
    TEXT,
    VIP,
    joined_pair,
)
from support.traffic.redispatch_scenarios import MAX_WAIT
from support.waiting import LIMIT, wait_until

from lvskeeper.core.sync.transfer.readiness import Risk
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.clients.survivors import Idle
from lvskeeper.lab.netns import set_sysctls
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.synced import OpenConnections
from lvskeeper.lab.vm.kernels import inside_vm

pytestmark = [pytest.mark.root, pytest.mark.ipvs]

IDLE = 40
"""Connections; their copies take more than one message."""
NO_SYNS = "table ip wall { chain in { type filter hook input priority 0; tcp flags syn drop; }; }"
NO_MULTICAST = (
    "table ip wall { chain in { type filter hook input priority 0; udp dport 8848 drop; }; }"
)


@pytest.fixture
def pair(tmp_path, request):
    with joined_pair(tmp_path, STATE_SYNC + getattr(request, "param", TEXT)) as (hosts, one, two):
        for name in SERVERS:
            set_sysctls(hosts[name].name, {"ipv4/conf/all/arp_ignore": "1"})
            set_sysctls(hosts[name].name, {"ipv4/conf/all/arp_announce": "2"})
            hosts[name].ip(f"address add {VIP}/32 dev lo")
        start_servers([Server(hosts[name], name, http=[80]) for name in SERVERS])
        yield hosts, one, two


@contextlib.contextmanager
def idle_connections(client):
    with contextlib.ExitStack() as stack:
        members = [
            stack.enter_context(contextlib.closing(Idle(client, VIP, 80))) for _ in range(IDLE)
        ]
        connections = OpenConnections([("idle", member) for member in members], ())
        assert connections.survivors() == {"idle": IDLE}
        yield connections


def fail_over(master, backup):
    mark = time.monotonic()
    master.shut_down()
    backup.daemon.wait_for("vrrp_state_changed", new="MASTER", since=mark, timeout=LIMIT)


def served_by(client):
    wait_until(lambda: ask(client, VIP))
    return {ask(client, VIP).server for _ in range(6)}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("pair", "doubt"),
    [
        (TEXT, Risk.UNREACHED),
        pytest.param(FIRST_CONFIGURATION, Risk.SILENT, marks=pytest.mark.long),
    ],
    ids=["DR", "FULLNAT"],
    indirect=["pair"],
)
def test_a_late_backup_keeps_silent_connections_and_a_drained_server_stays_out(pair, doubt):
    hosts, one, two = pair
    client = hosts["client"]
    one.start(master=True)
    assert doubt in one.wait_for_outlook(keeps=False)
    assert one.snapshot().director.state_sync.from_peer == 0
    answers(client, VIP, SERVERS)
    with idle_connections(client) as connections:
        assert one.command("drain", SERVERS["near1"]).returncode == 10
        two.start(master=False)
        two.daemon.wait_for("override_given", timeout=LIMIT)  # it has fetched the drain
        for director in (one, two):
            director.wait_for_outlook(keeps=True)
        fail_over(one, two)
        assert connections.survivors() == {"idle": IDLE}
        assert served_by(client) == {"near2"}
    two.shut_down()
    two.start(master=True)
    assert served_by(client) == {"near2"}


@pytest.mark.long
@pytest.mark.parametrize("pair", [TEXT, FIRST_CONFIGURATION], ids=["DR", "FULLNAT"], indirect=True)
def test_a_drain_waits_for_moved_connections_but_not_for_closed_ones(pair):
    def order(*words):
        return command(*words, SERVERS["near1"], "--run-dir", one.daemon.run_dir).status

    hosts, one, two = pair
    one.start(master=True)
    answers(hosts["client"], VIP, SERVERS)
    with idle_connections(hosts["client"]):
        two.start(master=False)
        for director in (one, two):
            director.wait_for_outlook(keeps=True)
        assert one.command("handover").returncode == 0
        # As after a large response; DR has no such entries
        two.host.run(["conntrack", "-U", "-d", VIP, "--timeout", "2700"], check=False)
        assert order("drain", "--wait", "--limit", "8") == 10
        assert order("undrain", "--wait") == 0
    wait_until(lambda: served_by(hosts["client"]) == set(SERVERS))
    began = time.monotonic()
    assert order("drain", "--wait", "--limit", "5") == 0
    sys.stdout.write(f"waited {time.monotonic() - began:.1f} s\n")


@pytest.mark.long
@pytest.mark.long
def test_without_state_sync_a_handover_says_how_many_connections_it_ends(pair):
    hosts, one, two = pair
    for director in (one, two):
        director.configure(TEXT)
        director.start(master=director is one)
    answers(hosts["client"], VIP, SERVERS)
    assert two.command("status", "--is-ready", "--limit", "50s").returncode == 0
    with idle_connections(hosts["client"]) as connections:
        printed = one.command("handover").stdout
        assert f"has ended {IDLE} open connections; the block `state_sync`" in printed
        assert not connections.survivors().get("idle")


@pytest.mark.integration
def test_the_answer_follows_a_firewall_and_a_link_that_is_created_again(pair):
    hosts, one, two = pair
    one.start(master=True)
    two.start(master=False)
    one.wait_for_outlook(keeps=True)
    two.host.run(["nft", NO_MULTICAST])
    for director in (one, two):
        assert (
            "eth1 must carry multicast to 224.0.0.81, UDP port 8848"
            in director.wait_for_outlook(keeps=False)
        )
    two.host.run(["nft", "delete table ip wall"])
    one.wait_for_outlook(keeps=True)

    two.host.ip("link del eth1")
    one.wait_for_outlook(keeps=False)
    hosts["switch"].ip(
        f"link add two-eth1 type veth peer name eth1 netns {two.host.name}",
        "link set two-eth1 master far up",
    )
    two.host.ip("address add 198.51.100.3/24 dev eth1", "link set eth1 up")
    for director in (one, two):
        director.wait_for_outlook(keeps=True)
    with idle_connections(hosts["client"]) as connections:
        wait_until(lambda: two.host.run(["ipvsadm", "-Lnc"]).stdout.count("ESTABLISHED") >= IDLE)
        fail_over(one, two)
        assert connections.survivors() == {"idle": IDLE}


@pytest.mark.long
@pytest.mark.skipif(not inside_vm(), reason="it judges durations: only in a VM")
@pytest.mark.parametrize("pair", [FIRST_CONFIGURATION], ids=["FULLNAT"], indirect=True)
def test_no_new_connection_fails_while_a_server_dies_and_the_pair_fails_over(pair):
    hosts, one, two = pair
    client, dying = hosts["client"], hosts["near1"]

    def longest_wait():
        waits = []
        for _ in range(6):
            began = time.monotonic()
            with connect_in(client, VIP, 80, LIMIT):
                waits.append(time.monotonic() - began)
        return max(waits)

    one.start(master=True)
    two.start(master=False)
    two.wait_for_outlook(keeps=True)
    with idle_connections(client) as connections:
        dying.run(["nft", NO_SYNS])
        assert 1 < longest_wait() < MAX_WAIT
        fail_over(one, two)
        assert longest_wait() < MAX_WAIT
        assert two.daemon.events("real_server_suspect")
        dying.run(["nft", "delete table ip wall"])
        assert connections.survivors() == {"idle": IDLE}
