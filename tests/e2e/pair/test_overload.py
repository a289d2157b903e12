"""What the directors of a pair say to each other while something has run out on one of them."""

import contextlib
import os
import re
import resource
import signal
import time
from pathlib import Path

import pytest
from support.kernel.firewall_rule_sets import FIREWALLS
from support.kernel.full_conntrack import full_table
from support.kernel.limits import without_conntrack, without_neighbours, without_socket_memory
from support.pair.joined_pair import SERVERS, STATE_SYNC, VIP, joined_pair, web_service
from support.paths import ROOT
from support.waiting import wait_until

from lvskeeper.lab.netns import set_sysctls
from lvskeeper.lab.vm.kernels import inside_vm

pytestmark = [pytest.mark.integration, pytest.mark.root]

FIRST = SERVERS["near1"]
INSTANCES = web_service(
    lb_kind="NAT",
    in_instance="version 3\nadvert_int 0.3\nfast_failover 300\n"
    f"track_virtual_server {{\n{VIP} 80\n}}\n",
) + (
    "vrrp_instance six {\ninterface eth0\nvirtual_router_id 51\nversion 3\nadvert_int 0.3\n"
    "virtual_ipaddress {\n2001:db8::10\n}\n}\n"
)
OWN = ("meta l4proto { 112, 58 }", "udp dport { 3780, 3784 }", "tcp dport 7443")
RULE_SETS = {
    "only new": """table inet filter { chain input { type filter hook input priority 0; policy drop;
        ct state established,related accept; meta l4proto 58 accept; OPEN; }; }""".replace(
        "OPEN", "; ".join(f"{match} ct state new accept" for match in OWN)
    ),
    "firewalld": FIREWALLS["firewalld"]
    .replace('"front"', '{ "eth0", "eth1" }')
    .replace("tcp dport 80 accept", "; ".join(f"{match} accept" for match in OWN)),
    "ufw": FIREWALLS["ufw"].replace(
        "tcp dport 80 accept", "; ".join(f"{match} accept" for match in OWN)
    ),
}
TRACKING = (
    "table inet filter { chain input { type filter hook input priority 0; ct state new accept; }; }"
)


@pytest.fixture
def pair(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{ROOT / 'tests'}:{ROOT}")
    with joined_pair(tmp_path, STATE_SYNC + INSTANCES, in_memory=True) as (_, *directors):
        yield directors


def instances(director):
    return director.snapshot().router.instances


def process(director, name):
    names = {Path(f"/proc/{pid}/comm").read_text(): pid for pid in director.daemon.pids}
    return names[f"lvs:{name}\n"]


def wait_for_states(director, state):
    wait_until(
        lambda: {one.state for one in instances(director)} == {state},
        lambda: str(director.daemon.logged[-30:]),
        pause=0.2,
    )


def wait_for_adverts(director, number=10):
    goals = [one.counters.received + number for one in instances(director)]
    wait_until(
        lambda: all(
            one.counters.received >= goal
            for one, goal in zip(instances(director), goals, strict=True)
        ),
        lambda: str(director.daemon.logged[-30:]),
        pause=0.2,
    )


def wait_for_bfd(director):
    """Unlike ``fast``, this ignores a false alarm in the second before the flows are secured."""

    def packets():
        sessions = director.snapshot().bfd.sessions
        return sum(session.received for session in sessions if session.state == "UP")

    wait_until(packets, "no BFD session", pause=0.2)
    before = packets()
    wait_until(lambda: packets() > before + 5, "no BFD packets", pause=0.2)


def start(one, two):
    one.start(master=True)
    wait_for_states(one, "MASTER")
    two.start(master=False)


def evict_own_entries(director):
    """Do at once what the kernel does within a minute."""
    for words in (
        "-p 112",
        "-f ipv6 -p 112",
        "-p tcp",
        "-p udp --dport 3780",
        "-p udp --dport 3784",
    ):
        director.host.run(["conntrack", "-D", *words.split()], check=False)


def has_taken_over(director):
    return bool(director.daemon.events("vrrp_state_changed", new="MASTER"))


@pytest.mark.parametrize(
    "firewall",
    [
        name if name == "only new" else pytest.param(name, marks=pytest.mark.long)
        for name in RULE_SETS
    ],
)
def test_all_packets_of_peers_pass_a_full_conntrack_table(pair, firewall):
    one, two = pair
    for director in pair:
        director.host.run(["nft", "-f", "-"], input_text=RULE_SETS[firewall])
    start(one, two)
    assert "lvskeeper_own" not in two.host.run(["nft", "list tables"]).stdout
    with full_table(two.host):
        evict_own_entries(two)
        two.daemon.wait_for("kernel_table_full", tables="conntrack")
        assert "table_full" in [found.kind for found in two.snapshot().problems]
        wait_for_adverts(two)
        wait_for_bfd(two)
        assert "no peer" not in instances(two)[0].tracks[0].decision
        received = two.snapshot().director.state_sync.received
        wait_until(lambda: two.snapshot().director.state_sync.received > received + 1, pause=0.5)
        os.kill(process(two, "control"), signal.SIGKILL)  # new connections in both directions
        wait_until(lambda: one.command("weight", FIRST, "5").returncode == 0, pause=0.2)
        assert two.weights() == {21: 5, 22: 1}
        assert not has_taken_over(two)

        # With no master left, it serves as well as it can, and its own adverts pass
        one.daemon.stop()
        wait_for_states(two, "MASTER")
        one.start(master=False)
        wait_for_adverts(one)
        assert two.daemon.stop() == 0
    assert "lvskeeper" not in two.host.run(["nft", "list tables"]).stdout
    assert not two.daemon.noise


@pytest.mark.parametrize("peer", ["refuses", "is silent"])
def test_calls_to_a_dead_peer_evict_no_entry(pair, peer):
    one, two = pair
    one.host.run(["nft", TRACKING])
    if peer == "is silent":
        two.host.run(["nft", TRACKING.replace("ct state new accept", "tcp dport 7443 drop")])
    one.start(master=True)
    wait_for_states(one, "MASTER")

    def calls():
        listing = one.host.run(["nft", "list set inet lvskeeper_own untracked4_2"], check=False)
        return set(re.findall(r"tcp \. (\d+) \. 7443", listing.stdout))

    with full_table(one.host):
        one.daemon.wait_for("kernel_table_full", tables="conntrack")
        ports = set()
        wait_until(lambda: ports.update(calls()) or len(ports) >= 2, pause=0.5)
        listing = one.host.run(["conntrack", "-L", "-p", "tcp", "--dport", "7443"]).stdout
        assert not any(f"sport={port} " in listing for port in ports)


def test_a_new_daemon_removes_the_table_of_a_killed_one(pair):
    one, _ = pair
    one.host.run(["nft", TRACKING])
    one.start(master=True)

    def has_table():
        return "lvskeeper_own" in one.host.run(["nft", "list tables"]).stdout

    with full_table(one.host):
        wait_until(has_table)
        os.kill(process(one, "overload"), signal.SIGSTOP)  # or it would clean up
        one.daemon.kill()
    one.host.run(["conntrack", "-F"])
    assert has_table()
    one.start(master=True)
    wait_until(lambda: not has_table())


def test_a_backup_that_misses_adverts_by_a_full_table_leaves_the_master_alone(pair):
    one, two = pair
    for director in pair:  # heartbeats would bring copies of the adverts
        director.block.write_text(director.block.read_text().replace("watch_links", ""))
    two.host.run(["nft", TRACKING])
    start(one, two)
    with full_table(two.host):
        since = time.monotonic()
        two.host.run(["nft", "insert rule inet filter input meta l4proto 112 drop"])
        for name in ("web", "six"):
            two.daemon.wait_for("vrrp_takeover_waits", since=since, instance=name)
        assert "its conntrack table is full" in two.command("explain", "instance", "web").stdout
        assert not has_taken_over(two)
        one.host.ip("link set eth0 down")
        wait_for_states(two, "MASTER")


@contextlib.contextmanager
def without_descriptors(director):
    limits = {pid: resource.prlimit(pid, resource.RLIMIT_NOFILE) for pid in director.daemon.pids}
    # `status` and systemd need the other processes
    chosen = [process(director, name) for name in ("router", "bfd", "director")]
    for pid in chosen:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, limits[pid][1]))
    yield
    for pid in chosen:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, limits[pid])


@contextlib.contextmanager
def without_ports(director):
    set_sysctls(director.host.name, {"ipv4/ip_local_reserved_ports": "1024-65535"})
    yield
    set_sysctls(director.host.name, {"ipv4/ip_local_reserved_ports": "\n"})


@pytest.mark.parametrize("shortage", [without_descriptors, without_ports])
def test_a_backup_follows_and_replaces_its_master_during_a_shortage(pair, shortage):
    one, two = pair
    start(one, two)
    wait_until(lambda: instances(two)[0].fast, "no BFD session", pause=0.2)
    assert one.command("weight", FIRST, "4").returncode == 0
    with shortage(two):
        wait_for_adverts(two, 5)
        assert instances(two)[0].fast
        assert one.command("weight", FIRST, "5").returncode == 0
        assert not has_taken_over(two)
        one.host.ip("link set eth0 down")
        wait_for_states(two, "MASTER")
        wait_until(lambda: all(each.announced is not None for each in instances(two)))
        assert f" {VIP}/" in two.host.run(["ip", "-o", "address"]).stdout
        one.host.ip("link set eth0 up")
        wait_for_adverts(one, 3)
    assert not two.daemon.events("vrrp_announce_failed", "vrrp_impaired", "role_died")


@pytest.mark.ipvs
@pytest.mark.long
@pytest.mark.first_namespaces
@pytest.mark.skipif(not inside_vm(), reason="it lowers limits of the whole machine: only in a VM")
@pytest.mark.parametrize("shortage", [without_neighbours, without_conntrack, without_socket_memory])
def test_all_packets_of_peers_pass_while_the_whole_kernel_has_no_room(pair, shortage):
    one, two = pair
    for director in pair:
        director.host.run(["nft", TRACKING])
    start(one, two)
    with shortage(None):
        for director in pair:
            evict_own_entries(director)
        wait_until(lambda: one.command("weight", FIRST, "5").returncode == 0, pause=0.2)
        one.daemon.stop()
        one.start(master=False)
        wait_for_adverts(one)
        wait_for_bfd(one)
        wait_until(lambda: one.snapshot().director.state_sync.peer, pause=0.5)
        wait_until(lambda: two.command("weight", FIRST, "6").returncode == 0, pause=0.2)
        for director in pair:
            assert director.daemon.stop() == 0
            assert (
                "extern_learn"
                not in director.host.run(["ip", "neighbour", "show", "nud", "all"]).stdout
            )
