"""Which servers are probed, and which become suspects."""

import pytest

from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.core.redispatch.suspects import (
    MAX_PROBES,
    MIN_PROBE_INTERVAL,
    RETURN_INTERVAL,
    Suspects,
    without_suspects,
)


def due(suspects, now, is_up=lambda _: True):
    return [probe.server for probe in suspects.take_due(now, is_up)]


def known(*servers, round_trip=0.001):
    """Return the state in which *servers* have answered their first probe at the time 0."""
    suspects = Suspects()
    suspects.follow(servers, 0.0)
    while started := due(suspects, 0.0):
        for server in started:
            suspects.on_answer(server, round_trip, 0.0)
    return suspects


def test_servers_that_answer_are_probed_once():
    assert due(known(*range(1000)), 3600.0) == []


@pytest.mark.parametrize(("round_trip", "delay", "timeout"), [(0.001, 0.1, 0.1), (0.4, 0.3, 0.8)])
def test_a_syn_that_is_overdue_starts_a_probe(round_trip, delay, timeout):
    suspects = known("a", round_trip=round_trip)
    suspects.on_waiting("a", 10.0, 10.0 + delay - 0.01)
    assert due(suspects, 11.0) == []
    suspects.on_waiting("a", 10.0, 10.0 + delay + 0.01)
    assert suspects.take_due(11.0, bool) == [("a", pytest.approx(timeout))]
    assert not suspects.unresponsive


def test_an_answer_explains_the_earlier_syns_and_delays_the_next_probe():
    suspects = known("a")
    suspects.on_waiting("a", 10.0, 10.2)
    assert due(suspects, 10.2) == ["a"]
    suspects.on_answer("a", 0.001, 10.2)
    suspects.on_waiting("a", 10.1, 11.0)
    assert due(suspects, 11.0) == []
    suspects.on_refusal("a")
    assert due(suspects, 11.0) == ["a"]
    suspects.on_answer("a", 0.001, 11.0)
    suspects.on_refusal("a")
    assert (due(suspects, 11.1), due(suspects, 11.0 + MIN_PROBE_INTERVAL)) == ([], ["a"])


def unresponsive(server="a"):
    suspects = known(server)
    suspects.on_refusal(server)
    due(suspects, 10.0)
    suspects.on_failure(server, "connection refused", 10.0)
    assert suspects.unresponsive == {server}
    return suspects


def test_one_answer_ends_a_suspicion():
    suspects = unresponsive()
    assert (due(suspects, 10.4), due(suspects, 10.0 + RETURN_INTERVAL)) == ([], ["a"])
    suspects.on_answer("a", 0.001, 10.5)
    assert (suspects.unresponsive, due(suspects, 20.0)) == (set(), [])


def test_a_server_that_is_down_is_left_to_its_checks():
    suspects = unresponsive()
    assert due(suspects, 11.0, is_up=lambda _: False) == []
    assert (suspects.unresponsive, due(suspects, 20.0)) == (set(), [])


def test_an_error_of_the_director_decides_nothing():
    suspects = known("a")
    suspects.on_refusal("a")
    due(suspects, 10.0)
    suspects.on_error("a", 10.0)
    assert (suspects.unresponsive, due(suspects, 11.0)) == (set(), ["a"])


def test_a_server_that_has_never_answered_is_never_unresponsive():
    suspects, probed = Suspects(), []
    suspects.follow(["a"], 0.0)
    for now in range(200):
        suspects.on_refusal("a")
        for server in due(suspects, now):
            probed.append(now)
            suspects.on_failure(server, "connection refused", now)
    assert (probed, suspects.unresponsive) == ([0, 1, 6, 26, 86, 146], set())


def test_a_server_that_starts_down_is_probed_when_it_comes_up():
    suspects = Suspects()
    suspects.follow(["a"], 0.0)
    assert due(suspects, 0.0, is_up=lambda _: False) == due(suspects, 5.0) == []
    suspects.on_up("a", 5.0)
    assert due(suspects, 5.0) == ["a"]


def test_waiting_clients_come_before_the_probes_in_advance():
    suspects = known(*range(100))
    suspects.follow(range(1000), 10.0)
    assert len(due(suspects, 10.0)) == MAX_PROBES // 2
    for server in range(100):
        suspects.on_refusal(server)
    assert due(suspects, 10.0) == list(range(MAX_PROBES // 2))


def test_a_reload_may_remove_a_server_during_its_probe():
    suspects = unresponsive()
    due(suspects, 11.0)
    suspects.follow(["b"], 11.0)
    suspects.on_failure("a", "connection refused", 11.0)
    assert (suspects.unresponsive, due(suspects, 12.0)) == (set(), ["b"])


@pytest.mark.parametrize(
    ("failing", "weights"),
    [("", [1, 2, 0, 0]), ("a", [0, 2, 0, 0]), ("acd", [0, 2, 0, 0]), ("ab", [1, 2, 0, 0])],
)
def test_never_are_all_servers_suspects(failing, weights):
    shares = Share("a", True, 1), Share("b", True, 2), Share("c", True, 0), Share("d", False, 0)
    found = without_suspects(Serving(shares, False), set(failing)).servers
    assert [share.weight for share in found] == weights
    assert [share.live for share in found] == [True, True, True, False]
