"""`watch_links` in the simulator: single cases with their times, and random schedules."""

from itertools import combinations, product
from random import Random

import pytest
from sim.links import BACK, FRONT, IN, LINKS, MAX_DELAY, OUT, Network
from sim.world import SCHEDULES

from lvskeeper.core.vrrp.links.comparison import MIN_RETURN_DELAY
from lvskeeper.core.vrrp.links.link import YOUNG_TIMEOUT
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.timers import master_down_time
from lvskeeper.core.vrrp.spec import FastFailover
from lvskeeper.core.vrrp.states import Fault, FaultKind

MASTER_DOWN = master_down_time(3, 100, 1.0)
SETTLED = 10.0
"""Seconds after a change in which a test, an offer and a take-over are over."""
STALE_ROUTE = ev.Faulted(Fault(FaultKind.PARTLY_REFUSED, "a route"))

shapes = pytest.mark.parametrize("group", [False, True], ids=["one", "group"])
ways = pytest.mark.parametrize("directions", [(IN, OUT), (IN,), (OUT,)], ids="+".join)
links = pytest.mark.parametrize("link", LINKS)


def running(*priorities, watches=True, **settings):
    """Return a network whose first director is master, and its directors."""
    network = Network(*(priorities or (150, 100)), **settings)
    for director in network.directors:
        director.watches = watches
        network.boot(director)
        network.run(5.3)
    assert network.masters == network.directors[:1]
    network.takeovers.clear()
    return network, *network.directors


@shapes
@ways
@links
@pytest.mark.parametrize("interval", [0.1, 1.0])
def test_the_addresses_leave_a_silent_link_also_with_nopreempt(group, directions, link, interval):
    network, first, second = running(group=group, preempt=False, interval=interval)
    first.silence(link, *directions)
    network.run(master_down_time(3, 100, interval) + 1)
    assert network.masters == [second]
    network.run(SETTLED)
    assert len(network.takeovers) == 1


@shapes
@ways
@links
def test_a_silent_link_of_the_backup_moves_nothing(group, directions, link):
    network, first, second = running(group=group)
    second.silence(link, *directions)
    network.run(SETTLED)
    assert (network.masters, network.takeovers) == ([first], [])


@shapes
@pytest.mark.parametrize("case", ["both pass", "both fail", "no neighbour", "different links"])
def test_nothing_moves_unless_one_director_is_better(group, case):
    network, first, second = running(group=group)
    if case == "both pass":
        first.filters_adverts = second.filters_adverts = True
    elif case == "no neighbour":
        network.dead_neighbours.add(FRONT)
        first.silence(FRONT)
    elif case == "both fail":
        first.silence(FRONT)
        second.silence(FRONT)
    else:
        first.silence(FRONT, IN)
        second.silence(BACK, IN)
    network.run(SETTLED)
    first.lost.clear()
    second.lost.clear()
    network.run(SETTLED)
    assert (network.masters, network.takeovers) == ([first], [])


@pytest.mark.parametrize("phase", [0.0, 0.3, 0.6, 0.9])
@pytest.mark.parametrize("how", ["power", "all links", "stop"])
def test_a_lost_master_is_replaced_as_early_as_without_heartbeats(phase, how):
    def replacement(*, watches):
        network, first, second = running(watches=watches)
        network.run(phase)
        if how == "all links":
            first.lost = set(product(LINKS, (IN, OUT)))
        else:
            if how == "stop":
                network.give(first, ev.Stopped())
            network.power_off(first)
        network.run(SETTLED)
        assert first.is_master is (how == "all links"), "a director without a peer keeps all"
        assert [director for _, director in network.takeovers] == [second]
        return network.takeovers[0][0]

    assert replacement(watches=True) == pytest.approx(replacement(watches=False), abs=1e-6)


@pytest.mark.parametrize("silent", ["master", "backup", "power"])
def test_fast_failover_keeps_its_time_and_the_backup_takes_nothing_behind_its_own_port(silent):
    fast = FastFailover()
    network, first, second = running(fast_failover=fast)
    began = network.now
    if silent == "power":
        network.power_off(first)
    else:
        (first if silent == "master" else second).silence(FRONT)
    network.run(fast.multiplier * fast.interval)
    if not second.is_master:
        network.give(second, ev.MasterLost(first.specs[0].source, network.now))
    network.run(2)
    assert network.masters == [first if silent == "backup" else second]
    limit = {"master": 0.1, "power": 0.073, "backup": 0.0}[silent]
    assert max((at - began for at, _ in network.takeovers), default=0.0) <= limit


@shapes
def test_a_flapping_link_moves_the_addresses_once_and_they_return_at_last(group):
    network, first, second = running(group=group)
    for _ in range(6):
        first.silence(FRONT)
        network.run(5)
        first.lost.clear()
        network.run(MIN_RETURN_DELAY - 5)
    assert [director for _, director in network.takeovers] == [second]
    network.run(SETTLED + 5)
    assert network.masters == [first]


def test_a_link_that_flaps_slowly_must_work_longer_each_time():
    network, first, second = running()
    for _ in range(5):
        first.silence(FRONT)
        network.run(5)
        first.lost.clear()
        network.run(1.5 * MIN_RETURN_DELAY)
    assert [director for _, director in network.takeovers] == [second, first, second]


@pytest.mark.parametrize(("how", "limit"), [("stop", 1.0), ("power", MASTER_DOWN), ("link", 4.0)])
def test_a_director_that_waits_after_a_repair_still_replaces_its_peer(how, limit):
    network, first, second = running(100, 100)
    first.silence(FRONT)
    network.run(SETTLED)
    first.lost.clear()
    network.run(2)
    actions = {
        "stop": network.stop,
        "power": network.power_off,
        "link": lambda it: it.silence(BACK),
    }
    actions[how](second)
    network.run(limit + MAX_DELAY)
    assert network.masters == [first]


@shapes
def test_the_addresses_also_move_if_both_directors_are_impaired(group):
    network, first, second = running(group=group)
    network.give(second, STALE_ROUTE)
    network.give(first, STALE_ROUTE)
    network.run(SETTLED)
    (master,) = network.masters
    master.silence(FRONT)
    network.run(master_down_time(3, 1, 1.0) + 1)
    assert network.masters == [second if master is first else first]


@pytest.mark.parametrize("peer_watches", [True, False])
@pytest.mark.parametrize("closed", [LINKS, (FRONT,)], ids="+".join)
def test_a_director_that_boots_behind_a_closed_port_leaves_the_master_alone(closed, peer_watches):
    network = Network(100, 150, preempt=False)
    first, second = network.directors
    first.watches = peer_watches
    network.boot(first)
    network.run(5)
    second.lost = set(product(closed, (IN, OUT)))
    network.boot(second)
    network.run(30)
    second.lost.clear()
    network.run(SETTLED)
    assert [director for _, director in network.takeovers] == [first]


def test_the_wait_for_a_first_answer_is_bounded():
    network = Network(100, 100)
    network.dead_neighbours.update(LINKS)
    network.boot(network.directors[0])
    network.run(YOUNG_TIMEOUT - 1)
    assert not network.masters
    network.run(2)
    assert network.masters == network.directors[:1]


def test_a_master_yields_to_a_working_master_that_receives_nothing_from_it():
    network, first, second = running()
    first.silence(FRONT, OUT)
    first.silence(BACK, OUT)
    network.run(SETTLED)
    assert network.masters == [second]


def disturb(network, chooser):
    director = chooser.choice(network.directors)
    match chooser.choice(["silence", "silence", "repair", "power", "filter", "stop"]):
        case "silence":
            director.silence(chooser.choice(LINKS), *chooser.choice([(IN,), (OUT,), ()]))
        case "repair":
            director.lost.clear()
        case "filter":
            director.filters_adverts = not director.filters_adverts
        case _ if director.router is None:
            network.boot(director)
        case "stop":
            network.stop(director)
        case _:
            network.power_off(director)


def assert_settled(network):
    def connected(first, second):
        pairs = (first, second), (second, first)
        return all(any(a.reaches(b, link) for link in LINKS) for a, b in pairs)

    running_ones = [director for director in network.directors if director.router]
    masters = network.masters
    assert bool(masters) is bool(running_ones)
    assert not any(connected(*pair) for pair in combinations(masters, 2)), "two masters"
    # A director that receives nothing has no peer, and keeps sending adverts.
    whole = [director for director in running_ones if not director.lost]
    if whole and all(connected(whole[0], master) for master in masters):
        assert masters[0] in whole, "a director with all its links does not serve"


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.timeout(12 * SCHEDULES)
def test_random_schedules_end_with_one_master_that_has_its_links(size):
    for seed in range(max(1, SCHEDULES // 4)):  # heartbeats are many packets
        chooser = Random(seed)
        priorities = [chooser.choice([100, 150, 254]) for _ in range(size)]
        group, preempt = (chooser.random() < 0.5 for _ in range(2))
        network = Network(*priorities, group=group, seed=seed, preempt=preempt)
        network.boot(*network.directors)
        for _ in range(3):
            for _ in range(chooser.randint(1, 4)):
                network.run(chooser.choice([0.1, 0.7, 1.9, 4.0]))
                disturb(network, chooser)
            booted = (
                link for it in network.directors if it.watch for link in it.watch.links.values()
            )
            young = any(link.is_young(network.now) for link in booted)
            network.run(SETTLED + YOUNG_TIMEOUT * young)
            try:
                assert_settled(network)
            except AssertionError as error:
                ports = [(it.is_master, bool(it.router), it.lost) for it in network.directors]
                error.add_note(f"seed {seed}: {ports}")
                raise
