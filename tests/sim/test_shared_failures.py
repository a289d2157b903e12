"""With `weight impaired`, nothing moves unless another director is better."""

from dataclasses import replace
from random import Random

import pytest
from sim.election.flaws import no_doubts
from sim.election.setups import Setup
from sim.election.shared_failures import SETUPS, TIMINGS, Story, play, stories_of, violations
from sim.election.story import simulate

USUAL = Setup(weight="impaired", check=TIMINGS[0])


def failures(stories):
    return {story[1:]: found for story in stories if (found := [*violations(story)])}


@pytest.mark.parametrize("setup", SETUPS, ids=str)
def test_a_shared_failure_and_its_end_move_nothing(setup):
    assert failures(Random(str(setup)).sample(stories_of(setup, 10), 2)) == {}


@pytest.mark.long
@pytest.mark.parametrize("setup", SETUPS, ids=str)
def test_they_move_nothing_at_any_offset(setup):
    assert failures(stories_of(setup, 5)) == {}


@pytest.mark.long
def test_the_stories_find_a_router_without_doubts():
    with no_doubts():
        found = failures(stories_of(USUAL, 5))
    kinds = {text.partition(" after")[0] for texts in found.values() for text in texts}
    assert kinds == {"the failure moves the address", "its end moves the address"}


@pytest.mark.long
@pytest.mark.parametrize("setup", SETUPS, ids=str)
def test_a_failure_of_only_the_master_moves_the_address_as_fast_as_without_doubts(setup):
    for story in Random(str(setup)).sample(stories_of(setup, 10), 4):
        own = play(story, shared=False).at_failure
        with no_doubts():
            before = play(story, shared=False).at_failure
        assert own == pytest.approx(before, abs=0.001), story


@pytest.mark.parametrize("seconds", [0.005, 0.5, 0.9])
def test_a_slow_check_does_not_delay_the_take_over(seconds):
    async def work(site):
        a, b = site.machines
        b.answer_time = seconds
        await site.start()
        await site.run(5, "program_dies@a")
        ((at, _),) = site.takeovers()
        return at - a.impaired_at

    assert simulate(USUAL, work) == pytest.approx((256 - 100) / 256, abs=0.01)


@pytest.mark.parametrize("lines", ["", "nopreempt"])
def test_a_backup_that_has_lost_one_probe_takes_over_after_the_next(lines):
    async def work(site):
        a, b = site.machines
        await site.start()
        await site.run(3, "program_dies@a")
        b.update(healthy=False)
        while a.impaired_at is None:
            await site.run(0.01)
        await site.run(0.02)  # the run for the master's offer fails
        b.update(healthy=True)
        await site.run(5)
        reasons = [
            event.reason for event in b.events if type(event).__name__ == "VrrpTakeoverWaits"
        ]
        return site.holders == [b], reasons

    is_moved, reasons = simulate(replace(USUAL, check="interval 1.01, fall 4", lines=lines), work)
    assert is_moved
    assert reasons == ["check app seems to be failing here too"]


@pytest.mark.parametrize("weight", ["impaired", "0", "-60", "0 reverse"])
def test_a_check_that_has_never_run_takes_nothing_from_a_master_that_is_well(weight):
    async def work(site):
        a, b = site.machines
        a.can_check = False
        for machine in (b, a):
            machine.healthy = "reverse" not in weight
            machine.start()
            await site.run(15)
        holders = [site.holders]
        await site.run(5, "stop@b")
        holders.append(site.holders)
        b.start()
        await site.run(15)
        holders.append(site.holders)
        a.can_check = True
        await site.run(6)
        return [[machine.name for machine in found] for found in (*holders, site.holders)]

    assert simulate(replace(USUAL, weight=weight), work) == [["b"], ["a"], ["b"], ["a"]]


def test_a_story_without_a_failure_of_the_backup_moves_the_address():
    moves = play(Story(USUAL, 0.3, 0.3), shared=False)
    assert len(moves.at_failure) == len(moves.at_end) == 1
