"""Links that keep their carrier and pass no packets, with real daemons and a client."""

import time
from dataclasses import replace

import pytest
from support.harness.stories import side_by_side
from support.pair.two_networks import BACK, CLIENT, FRONT, PORT, Shape, address, two_networks
from support.vrrp.lan import HAS_KEEPALIVED, Keepalived
from support.waiting import wait_until

from lvskeeper.core.vrrp.machine.timers import master_down_time
from lvskeeper.observe.problem_kinds import ProblemKind

pytestmark = [pytest.mark.integration, pytest.mark.root]

MAX_OUTAGE = master_down_time(3, 120, 1.0) + 1
MAX_LOST_AT_RETURN = 2
"""Rounds in a row, one each 50 ms, while the preferred director takes its addresses back."""
ADVERTS = "meta l4proto 112"


def explained(director):
    return " ".join(director.command("explain", "instance", "front").stdout.split())


def wait_for_neighbours(site):
    """Wait until the directors have read, and shared, which neighbours they have."""
    backup = site.directors[1]

    def adverts():
        return backup.snapshot().router.instances[0].counters.received

    first = adverts()
    wait_until(lambda: adverts() >= first + 2 / site.shape.interval, pause=0.1)


def the_master_loses_a_link(folder):
    with two_networks(folder, Shape(group=True, lines="nopreempt", interval=0.5)) as (site, *both):
        first, second = both
        site.start()
        site.silence(first, FRONT)
        site.traffic.wait_for(second)
        first.wait_for("vrrp_link_silent", result="this director gets no answer there")
        second.wait_for("vrrp_link_silent", interface=FRONT, result="lb1 gets no answer there")
        assert site.holders() == [second]
        assert "PROBLEM: silent link: no heartbeats pass" in second.command("status").stdout
        assert "silent link (eth0): this ends when" in explained(first)
        assert 'link_silent{interface="eth0"} 1' in first.command("metrics").stdout
        site.repair()
        first.wait_for("vrrp_link_back")
        first.wait_for("vrrp_impaired", impairments="none")
        assert "its links work again; it leaves a working master alone" in explained(first)

        first.block.write_text(first.block.read_text().replace("watch_links", ""))
        first.wait_for("reload_applied", since=first.daemon.reload())
        assert "its links work again" not in explained(first)
        wait_until(lambda: "no heartbeat comes from lb1" in explained(second))


def without_the_keyword(folder):
    shape = Shape(group=True, interval=0.5, without="watch_links")
    with two_networks(folder, shape) as (site, first, second):
        site.start()
        site.silence(first, FRONT)
        second.wait_for("vrrp_adverts_missing", instance="front", interface=FRONT)
        problem = "PROBLEM: adverts: instance front receives no adverts on eth0, although back"
        assert problem in second.command("status").stdout
        assert problem in explained(second)
        site.repair()
        second.wait_for("vrrp_adverts_back")

        site.lose(ADVERTS)
        for director in (first, second):
            director.wait_for("vrrp_two_masters", instance="front", nodes="lb1, lb2")
            assert ProblemKind.TWO_MASTERS in {it.kind for it in director.snapshot().problems}
        problem = "PROBLEM: instance front has two masters: lb1 and lb2 each report"
        assert problem in first.command("status").stdout
        assert "PROBLEM: instance front has two masters" in explained(second)
        nodes = " ".join(first.command("status", "--cluster").stdout.split())
        assert problem in nodes
        assert "front MASTER (150) MASTER (120)" in nodes


def firewall(director, *admitted):
    """Let the firewall of *director* drop all IP packets but the *admitted* ones."""
    rules = "".join(f"{rule} accept; " for rule in admitted)
    chains = (
        f"chain {hook} {{ type filter hook {hook} priority 0; policy drop; {rules}}};"
        for hook in ("input", "output")
    )
    table = "table inet firewall"
    text = f"{table}\ndelete {table}\n{table} {{ {' '.join(chains)} }}\n"
    director.host.run(["nft", "-f", "-"], input_text=text)


def one_master_stays(site, director):
    """Wait for several master-down times, and hold that only *director* has served."""
    rounds = len(site.traffic.sent) + 80
    wait_until(lambda: len(site.traffic.sent) > rounds)
    assert site.holders() == [director]
    site.traffic.wait_for(director)


def firewalls_close(folder, **shape):
    services = (f"udp dport {PORT}", f"udp sport {PORT}", "icmpv6 type { 135, 136 }")
    with two_networks(folder, Shape(interval=0.5, **shape)) as (site, first, second):
        site.traffic.answers_from_virtual = True
        site.start()
        wait_for_neighbours(site)
        site.lose(ADVERTS)
        site.lose("udp dport 7443")
        one_master_stays(site, first)  # by its pings
        site.repair()
        for director in (second, first):
            firewall(director, *services)
        one_master_stays(site, first)  # by its clients
        assert not second.daemon.events("vrrp_state_changed", new="MASTER")
        firewall(first)
        site.traffic.wait_for(second)
        second.host.run(["nft", "flush ruleset"])
        wait_until(lambda: site.holders() == [second])
        wait_until(lambda: " gets no answer over IP" in explained(first))


def a_virtual_mac_is_tested_without_clients(folder):
    """The answers leave from the directors' own addresses, so they are no evidence."""
    with two_networks(folder, Shape(lines="use_vmac", interval=0.5)) as (site, first, second):
        site.start()
        wait_for_neighbours(site)
        site.lose(ADVERTS)
        one_master_stays(site, first)
        assert not second.daemon.events("vrrp_state_changed", new="MASTER")
        site.lose(f"iifname {FRONT}-{first.number} ether saddr 00:00:5e:00:01:33")
        site.traffic.wait_for(second)


ends, test_story = side_by_side([
    the_master_loses_a_link, without_the_keyword, firewalls_close,
    a_virtual_mac_is_tested_without_clients,
])  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("shape", [{"family": 6}, {"lines": "use_vmac"}, {"group": True}], ids=str)
def test_a_master_behind_a_firewall_stays_while_it_serves(tmp_path, shape):
    firewalls_close(tmp_path, **shape)


@pytest.mark.long
@pytest.mark.ipvs  # only that kernel has bonds and VLANs
def test_a_tracked_port_of_a_bond_below_a_vlan_delays_nothing(tmp_path):
    tracked = "track_interface {\nwire\nbond0\n}\ntrack_file {\nbroken weight impaired\n}"
    with two_networks(tmp_path, Shape(lines=tracked)) as (site, first, second):
        for director in (first, second):
            port, own = f"{FRONT}-{director.number}", address(FRONT, director.number)
            site.switch.ip(
                f"link set {port} nomaster",
                f"link add name tag{director.number} link {port} up master {FRONT} type vlan id 5",
            )
            director.host.ip(
                f"link set {FRONT} down", f"address flush dev {FRONT}",
                f"link set {FRONT} name wire", "link add bond0 type bond mode active-backup",
                "link set wire master bond0", "link set bond0 up",
                f"link add name {FRONT} link bond0 up type vlan id 5",
                f"address add {own}/24 dev {FRONT}",
                f"route add default via {address(FRONT, CLIENT)}",
            )  # fmt: skip
            file = f"track_file broken {{\nfile {tmp_path / director.name}\ninit_file 0\n}}\n"
            director.daemon.file.write_text(file + director.daemon.file.read_text())
        site.start()
        began = time.monotonic()
        (tmp_path / first.name).write_text("1")
        assert second.wait_for("vrrp_state_changed", since=began, new="MASTER").seen < began + 3
        site.traffic.wait_for(second)
        (tmp_path / first.name).write_text("0")
        site.traffic.wait_for(first)
        assert not [line for it in (first, second) for line in it.snapshot().problems]
        site.lose("iifname tag1")
        wait_until(lambda: site.holders() == [second])


VARIANTS = {
    "plain": Shape(),
    "ipv6": Shape(family=6),
    "unicast": Shape(unicast=True),
    "vmac": Shape(lines="use_vmac"),
    "vmac6": Shape(lines="use_vmac", family=6),
    "three": Shape(directors=3),
    "fast": Shape(lines="fast_failover"),
}
FAULTS = [
    *((link, directions) for link in (FRONT, BACK) for directions in ("io", "i", "o")),
    ("adverts", ""),
]


@pytest.mark.long
@pytest.mark.parametrize("group", [False, True], ids=["one", "group"])
@pytest.mark.parametrize("variant", VARIANTS)
def test_faults_of_the_backup_cost_nothing(tmp_path, variant, group):
    shape = replace(VARIANTS[variant], group=group)
    if variant == "fast":  # with the default, a master that is 30 ms late meets the limit W9
        shape = replace(shape, lines="fast_failover 100")
    with two_networks(tmp_path, shape) as (site, first, *others):
        site.start()
        wait_for_neighbours(site)
        began = time.monotonic()
        for link, directions in FAULTS:
            since = time.monotonic()
            site.silence(others[0], link, directions) if directions else site.lose(ADVERTS)
            others[0].wait_for(
                "vrrp_link_silent" if directions else "vrrp_adverts_missing", since=since
            )
            rounds = len(site.traffic.sent) + 50
            wait_until(lambda limit=rounds: len(site.traffic.sent) > limit)
            assert site.holders() == [first]
            site.repair()
            wait_until(lambda: not others[0].snapshot().router.refusals, pause=0.1)
        assert site.traffic.longest_gap(began) == 0
        assert not any(it.daemon.events("vrrp_state_changed", new="MASTER") for it in others)


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS[:-1], ids="-".join)
@pytest.mark.parametrize("group", [False, True], ids=["one", "group"])
@pytest.mark.parametrize("variant", VARIANTS)
def test_clients_are_served_again_soon_and_do_not_notice_the_repair(
    tmp_path, record_property, variant, group, fault
):
    with two_networks(tmp_path, replace(VARIANTS[variant], group=group)) as (site, *directors):
        first, second = directors[:2]
        site.start()
        wait_for_neighbours(site)
        began = time.monotonic()
        site.silence(first, *fault)
        site.traffic.wait_for(second)
        first.wait_for("vrrp_link_silent")
        wait_until(lambda: site.holders() == [second])
        outage, repaired = site.traffic.longest_gap(began), time.monotonic()
        site.repair()
        site.traffic.wait_for(first)
        wait_until(lambda: site.holders() == [first])
        record_property("gaps", f"{outage:.2f} {site.traffic.longest_gap(repaired):.2f}")
        assert outage < MAX_OUTAGE
        assert site.traffic.most_lost_in_a_row(repaired) <= MAX_LOST_AT_RETURN


@pytest.mark.long
def test_heartbeats_pass_as_udp_where_the_network_only_carries_ip(tmp_path):
    with two_networks(tmp_path, Shape(unicast=True)) as (site, first, second):
        site.lose("ether type 0x88b5")
        site.start()
        wait_for_neighbours(site)
        assert "heartbeats pass to and from lb2 on eth0, eth1" in explained(first)
        site.silence(first, FRONT)
        site.traffic.wait_for(second)


@pytest.mark.long
def test_heartbeats_with_another_token_do_not_count(tmp_path):
    with two_networks(tmp_path, Shape()) as (site, first, second):
        (second.block.parent / "token").write_text("another-token-0123456789")
        site.start()
        assert "heartbeats with another token have arrived" in explained(first)
        site.lose(ADVERTS)
        wait_until(lambda: site.holders() == [first, second])


@pytest.mark.long
def test_a_director_that_boots_behind_closed_ports_waits_for_an_answer(tmp_path):
    with two_networks(tmp_path, Shape(lines="nopreempt")) as (site, first, second):
        second.daemon.start()
        site.traffic.wait_for(second)
        for link in (FRONT, BACK):
            site.silence(first, link)
        first.daemon.start()
        first.wait_for(
            "vrrp_takeover_waits", reason="nothing has answered on eth0 since it came up"
        )
        site.repair()
        first.wait_for("vrrp_master_learned")
        assert not first.daemon.events("vrrp_state_changed", new="MASTER")


@pytest.mark.long
@pytest.mark.skipif(not HAS_KEEPALIVED, reason="keepalived is not installed")
def test_beside_keepalived_vrrp_alone_decides(tmp_path):
    with two_networks(tmp_path, Shape()) as (site, first, second):
        keepalived = Keepalived(first.host, tmp_path, [site.shape.text(1)])
        keepalived.start()
        site.traffic.wait_for(first)
        second.daemon.start()
        second.wait_for("vrrp_master_learned")
        assert "no heartbeat comes from lb1, so VRRP alone decides" in explained(second)
        assert not second.snapshot().router.refusals
        began = time.monotonic()
        keepalived.terminate()
        site.traffic.wait_for(second)
        assert site.traffic.longest_gap(began) < 1
