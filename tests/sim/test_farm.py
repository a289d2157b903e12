"""No shortcut of the checks fails more clients than keepalived's plain schedule."""

from dataclasses import replace
from unittest import mock

import pytest
from sim.farm.director import DEFAULT, PLAIN, REDISPATCH, SUSPECTS, play
from sim.farm.ipvs import SCHEDULERS
from sim.farm.judge import faults_of
from sim.farm.servers import Fault
from sim.farm.stories import HTTP, KINDS, Story, story_of
from support.harness.patches import returning

from lvskeeper.core.redispatch import weights
from lvskeeper.core.redispatch.budget import RESERVE, Budget
from lvskeeper.core.redispatch.suspects import Suspects
from lvskeeper.daemon.director.services import virtual_servers

SEEDS = 4
"""`make release` plays many more."""
DEATH = Story(1, (Fault(0, "refuses", 10.5, 30),), rate=20, seconds=30)


@pytest.mark.parametrize("kind", KINDS)
def test_no_story_is_worse_than_with_the_plain_schedule(kind):
    found = {seed: list(faults_of(story_of(kind, seed))) for seed in range(SEEDS)}
    assert {seed: faults for seed, faults in found.items() if faults} == {}


def suspects_stay_out():
    return returning((Suspects, "review", None))


def probes_have_no_budget():
    return returning((Budget, "_left", RESERVE))


def no_server_is_full():
    return returning((virtual_servers, "is_nearly_full", False))


def hashes_count_as_round_robin():
    suspects_in = weights.suspects_in

    def flawed(serving, unresponsive, scheduling, port):
        return suspects_in(serving, unresponsive, scheduling._replace(scheduler="rr"), port)

    return mock.patch.object(weights, "suspects_in", flawed)


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "flaw"),
    [
        ("restarts", suspects_stay_out),
        ("slow_path", suspects_stay_out),
        ("long_retries", suspects_stay_out),
        ("rate_limit", probes_have_no_budget),
        ("thresholds", no_server_is_full),
        ("hashes", hashes_count_as_round_robin),
    ],
)
def test_the_stories_find_a_flaw(kind, flaw):
    with flaw():
        assert any(fault for seed in range(8) for fault in faults_of(story_of(kind, seed)))


# With ovf, a weight is a limit of connections, so these servers with weight 1 count as full.
@pytest.mark.parametrize("scheduler", sorted(set(SCHEDULERS) - {"ovf"}))
def test_a_rolling_restart_fails_no_client_with_redispatch(scheduler):
    faults = (Fault(0, "refuses", 8, 2), Fault(1, "refuses", 11, 2))
    story = Story(1, faults, scheduler=scheduler, rate=5, seconds=16)
    assert play(story, REDISPATCH).failed == play(story, DEFAULT).failed == 0


@pytest.mark.parametrize("delay_loop", [5, 10, 60])
def test_a_server_that_dies_costs_few_clients(delay_loop):
    story = replace(DEATH, delay_loop=delay_loop)
    plain, own, moved = (play(story, mode).failed for mode in (PLAIN, SUSPECTS, REDISPATCH))
    assert play(story, DEFAULT).failed == 0
    assert (moved, own <= 5, plain >= 20) == (0, True, True), (plain, own)


def test_persistent_clients_leave_a_server_that_refuses_for_longer_than_the_retries():
    story = replace(DEATH, delay_loop=60, sources=10, lines="persistence_timeout 600")
    assert play(story, SUSPECTS).failed <= 25
    assert play(story, PLAIN).failed >= 100


@pytest.mark.parametrize("warm_up", [0.0, 0.8])
def test_a_sorry_server_takes_over_after_the_retries_and_leaves_as_quickly(warm_up):
    fault = Fault(0, "refuses", 10.5, 2.5)
    faults = fault, Fault(0, "fails", fault.end, warm_up)
    lines = "sorry_server 10.0.0.1 81\ndelay_before_retry 1"
    story = Story(1, faults, (1,), check=HTTP, delay_loop=6, rate=20, lines=lines)
    times = {event.NAME: at for at, event in play(story, SUSPECTS).events}
    assert 1 <= times["quorum_lost"] - fault.start < 1.3
    assert times["quorum_gained"] - faults[1].end < 1


def test_the_last_server_is_left_to_its_schedule():
    faults = tuple(Fault(number, "refuses", 20, 5) for number in (0, 1))
    assert play(Story(1, faults, delay_loop=600), REDISPATCH).count("real_server_down") == 0


def test_a_limited_client_gets_a_server_no_more_than_half_of_the_reserve():
    story = Story(1, limit=30, abuse=20, rate=0.2, seconds=70)
    plain, own = (play(story, mode) for mode in (PLAIN, REDISPATCH))
    assert plain.busiest < own.busiest <= plain.busiest + RESERVE / 2 + 1
