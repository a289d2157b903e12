"""With `primary_only`, the address follows the primary quickly, and no stale primary draws it."""

from dataclasses import replace
from random import Random

import pytest
from sim.election import primaries
from sim.election.primaries import (
    DEMOTED,
    PROMISE,
    SETUPS,
    USUAL,
    Story,
    play,
    start,
    stories_of,
    violations,
)
from sim.election.story import simulate
from support.harness.patches import returning

from lvskeeper.core.vrrp.machine import instance, replica
from lvskeeper.core.vrrp.machine.events import AdvertHeard
from lvskeeper.core.vrrp.machine.lifecycle import ignore
from lvskeeper.core.vrrp.states import State

DELAYS = [0.37 * step for step in range(20)]
CURRENT_ONLY = [setup for setup in SETUPS if setup.versions == USUAL.versions]


def failures(stories):
    return {story[1:]: found for story in stories if (found := [*violations(story)])}


@pytest.mark.parametrize("setup", CURRENT_ONLY, ids=str)
def test_the_address_follows_a_promotion(setup):
    assert failures(Random(str(setup)).sample(stories_of(setup, DELAYS), 3)) == {}


@pytest.mark.long
@pytest.mark.parametrize("setup", SETUPS, ids=str)
def test_it_follows_after_each_fault_and_delay(setup):
    assert failures(stories_of(setup, DELAYS)) == {}


def test_the_stories_find_a_replica_that_waits_again_after_its_promotion():
    story = Story(USUAL, DEMOTED, 5)
    with returning((replica, "continue_as_backup", None)):
        assert play(story).moved_after > PROMISE + 1
        assert "the address moves after" in "".join(violations(story))


def test_the_stories_find_a_replica_that_does_not_listen(monkeypatch):
    deaf = instance.Transition(ignore, frozenset({State.FAULT}))
    monkeypatch.setitem(instance.TRANSITIONS, (State.FAULT, AdvertHeard), deaf)
    found = [*violations(Story(replace(USUAL, priorities=(100, 150)), primaries.NOTHING, 1))]
    assert "a second primary draws the address" in found


@pytest.mark.parametrize("setup", CURRENT_ONLY, ids=str)
@pytest.mark.parametrize("way", ["start", "carrier", "promotion"])
def test_an_old_primary_that_returns_draws_nothing(setup, way):
    async def work(site):
        a, b, *_ = site.machines
        await start(site, "b")
        await site.run(0, {"start": "power_off", "carrier": "no_carrier"}.get(way, DEMOTED) + "@b")
        a.update(healthy=True)
        await site.run(10)
        assert site.holders == [a]
        since = site.loop.time()
        b.start()
        await site.run(15, "repair@b")
        return site.holders == [a], site.takeovers(since)

    assert simulate(setup, work) == (True, [])


@pytest.mark.parametrize("priorities", [(100, 150), (150, 100), (100, 102)])
def test_of_two_promotions_at_once_only_the_higher_priority_becomes_master(priorities):
    async def work(site):
        for machine in site.machines:
            machine.healthy = False
            machine.start()
        await site.run(10)
        for machine in site.machines:
            machine.update(healthy=True)
        await site.run(10)
        return [name for _, name in site.takeovers(0)]

    winner = "ab"[priorities.index(max(priorities))]
    assert simulate(replace(USUAL, priorities=priorities), work) == [winner]


def test_a_check_that_cannot_run_does_not_keep_the_address():
    async def work(site):
        await start(site)
        site.machines[0].can_check = False
        await site.run(3)
        return site.holders

    assert simulate(USUAL, work) == []


def test_the_log_has_no_primary_and_two_but_no_switchover():
    async def work(site):
        a, b = site.machines
        await start(site)
        for first, second, seconds in ((0, 0, 3), (0, 1, 10), (0, 0, 20), (0, 1, 10), (1, 1, 10)):
            a.update(healthy=bool(first))
            b.update(healthy=bool(second))
            await site.run(seconds)
        await site.run(10, f"{DEMOTED}@a")
        return [it.primaries for it in a.events if type(it).__name__ == "VrrpPrimaries"]

    assert simulate(USUAL, work) == [0, 1, 2, 1]
