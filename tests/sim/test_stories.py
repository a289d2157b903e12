"""Incidents that operators reported, played by two routers."""

from itertools import pairwise

import pytest
from sim.node import Node
from sim.pairs import FAST, FIRST, pair
from sim.world import LOOP_LAG, MAX_DELAY, STRANGER, World

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.spec import AnnounceSpec, InstanceSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.units import Address

QUIET = AnnounceSpec()


def running(seed: int = 7, announce: AnnounceSpec = QUIET, *, last_advert: bool = False) -> World:
    world = pair(seed, announce=announce, last_advert=last_advert)
    for node in world.nodes:
        world.boot(node)
    world.run(20)
    assert world.masters(FIRST) == ["n1"]
    return world


def sent(world: World, number: int) -> list[tuple[float, int]]:
    emitted = world.nodes[number].emitted
    return [(at, e.priority) for at, e in emitted if isinstance(e, fx.SendAdvert)]


@pytest.mark.parametrize("seed", range(5))
def test_a_dead_master_is_replaced_after_three_adverts_and_the_skew(seed: int) -> None:
    world = running(seed)
    world.power_off(world.nodes[0])
    last = sent(world, 0)[-1][0]
    world.run(10)
    silence = sent(world, 1)[0][0] - last
    assert 3.609375 <= silence <= 3.609375 + MAX_DELAY + LOOP_LAG
    assert world.masters(FIRST) == ["n2"]


@pytest.mark.parametrize("seed", range(5))
def test_with_bfd_a_dead_master_is_replaced_after_three_packets_and_a_skew(seed: int) -> None:
    world = pair(seed, fast=True)
    for node in world.nodes:
        world.boot(node)
    world.run(20)
    died = world.now
    world.power_off(world.nodes[0])
    world.run(2)
    took = sent(world, 1)[0][0] - died
    skew = (256 - 100) / 256 * FAST.interval
    assert took <= FAST.multiplier * FAST.interval + skew + MAX_DELAY + 3 * LOOP_LAG
    assert world.masters(FIRST) == ["n2"]


def test_a_master_that_stops_is_replaced_after_the_skew() -> None:
    world = running()
    world.stop(world.nodes[0])
    at, priority = sent(world, 0)[-1]
    assert priority == 0
    world.run(2)
    assert 0.609375 <= sent(world, 1)[0][0] - at <= 0.609375 + MAX_DELAY + LOOP_LAG


def test_adverts_lost_one_way_show_as_contention_on_the_master_that_is_right() -> None:
    world = running()
    world.cuts.add(("n1", "n2"))
    world.run(10)
    assert world.masters(FIRST) == ["n1", "n2"]
    contention = world.nodes[0].router.instances[FIRST].contention
    assert contention is not None
    assert contention.weaker.priority == 100
    assert world.nodes[1].router.instances[FIRST].contention is None
    world.heal()
    world.run(10)
    assert world.masters(FIRST) == ["n1"]
    assert world.nodes[0].router.instances[FIRST].contention is None
    assert any(isinstance(e, fx.ContentionEnded) for _, e in world.nodes[0].emitted)


def split(world: World) -> None:
    world.cuts |= {("n1", "n2"), ("n2", "n1")}
    world.run(10)
    assert world.masters(FIRST) == ["n1", "n2"]
    world.heal()
    world.run(1.5)
    assert world.masters(FIRST) == ["n1"]


def test_the_loser_of_a_split_lets_the_winner_know_by_a_last_advert() -> None:
    world = running(last_advert=True)
    split(world)
    assert world.caches[FIRST] == "n1"


def test_only_a_refresh_helps_a_winner_that_never_received_the_losers_advert() -> None:
    world = running()
    split(world)
    assert world.caches[FIRST] == "n2"
    world = running(announce=AnnounceSpec(refresh=2.0))
    split(world)
    world.run(2.1)
    assert world.caches[FIRST] == "n1"


@pytest.mark.parametrize("seconds", [0.7, 2.9, 4.2, 60.0])
def test_a_backup_whose_machine_stood_still_waits_for_an_advert_of_the_master(
    seconds: float,
) -> None:
    world = running()
    world.freeze(world.nodes[1], seconds, machine=True)
    world.run(seconds + 10)
    assert sent(world, 1) == []


def test_a_suspended_master_comes_back_as_backup() -> None:
    world = running()
    world.suspend(world.nodes[0])
    assert world.nodes[0].router.instances[FIRST].state is State.BACKUP
    assert world.nodes[0].holds == set()


@pytest.mark.parametrize("seconds", [1.5, 2.9, 3.5, 4.0, 231.0])
def test_a_late_timer_takes_nothing_over_while_adverts_are_queued(seconds: float) -> None:
    world = running()
    world.freeze(world.nodes[1], seconds, machine=False)
    world.run(seconds + 10)
    assert sent(world, 1) == []


def test_adverts_leave_in_time_whatever_is_announced() -> None:
    world = running(announce=AnnounceSpec(repeat=500, delay=0.1, refresh=0.05, refresh_repeat=50))
    times = [at for at, _ in sent(world, 0)]
    assert len(times) > 15
    assert max(b - a for a, b in pairwise(times)) < 1 + 2 * LOOP_LAG


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("preempt", [True, False])
def test_of_two_backups_with_bfd_one_takes_over(seed: int, preempt: bool) -> None:
    made = [
        InstanceSpec(
            FIRST, "VI", Address(bytes([192, 0, 2, number])), version=3, priority=priority,
            preempt=preempt or priority == 200, fast_failover=FAST,
        )
        for number, priority in enumerate((200, 150, 100), 1)
    ]  # fmt: skip
    world = World([Node(f"n{one.source[-1]}", (one,), ()) for one in made], seed)
    for node in world.nodes:
        world.boot(node)
    world.run(20)
    assert world.masters(FIRST) == ["n1"]
    world.power_off(world.nodes[0])
    world.run(2)
    (master,) = world.masters(FIRST)
    assert master == "n2" or not preempt


@pytest.mark.parametrize("repeat", [5, 0], ids=["default", "strict"])
@pytest.mark.parametrize("seed", range(10))
def test_with_one_way_adverts_the_neighbour_stays_with_the_first_master(
    seed: int, repeat: int
) -> None:
    world = pair(seed, announce=AnnounceSpec(lower_prio_repeat=repeat))
    for node in world.nodes:
        world.boot(node)
    world.run(20)
    world.unheard.add(("n1", "n2"))
    world.run(4.5)
    assert world.masters(FIRST) == ["n1", "n2"]
    moves = world.moves
    world.run(120)
    assert (world.caches[FIRST], world.moves) == ("n1", moves)
    assert [rival.mac for rival in world.nodes[1].claims.rivals().values()] == [b"n1"]
    world.power_off(world.nodes[0])
    world.run(world.nodes[1].router.instances[FIRST].master_down)
    assert world.caches[FIRST] == "n2"


@pytest.mark.parametrize("seed", range(10))
def test_two_masters_that_receive_no_adverts_stop_answering_each_other(seed: int) -> None:
    world = pair(seed, announce=AnnounceSpec())
    for node in world.nodes:
        world.boot(node)
    world.run(20)
    world.unheard |= {("n1", "n2"), ("n2", "n1")}
    world.run(40)
    moves = world.moves
    world.run(300)
    assert world.masters(FIRST) == ["n1", "n2"]
    assert world.moves == moves


@pytest.mark.parametrize("after_advert", [0.05, 0.5])
@pytest.mark.parametrize("watch_begins", [-1.0, -0.05, 0.05, 0.1, 0.4])
def test_a_strangers_claim_is_answered_in_time_wherever_the_watch_begins(
    after_advert, watch_begins
):
    world = running(1, last_advert=True)
    claimed = world.nodes[0].sent[FIRST] + 30 + after_advert
    world.at(claimed + watch_begins - world.bound, world.disturb)
    world.at(claimed, lambda: world.claim(FIRST))
    world.run(claimed - world.now + 0.001)
    while world.caches[FIRST] == STRANGER:
        world.run(0.005)
    assert world.now - claimed <= 1.3
