"""Which servers are probed, and when. tests/sim/test_farm.py shows what clients gain from it."""

import errno

import pytest

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.spec import ANYWHERE, CheckKind, CheckSpec, Phase, ProbeResult
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.budget import Scope, scopes_of
from lvskeeper.core.redispatch.probe_state import Target
from lvskeeper.core.redispatch.suspects import MAX_PROBES, Suspects

OK = ProbeResult(Phase.DONE, elapsed=0.001)
REFUSED = ProbeResult(Phase.CONNECT, "connection refused", errno=errno.ECONNREFUSED)
SILENT = ProbeResult(Phase.TIMEOUT, "timed out", errno=errno.ETIMEDOUT)


def target(number):
    return Target(DestKey(number.to_bytes(4), 80), ANYWHERE, None)


A, B = target(1), target(2)
CLIENT = bytes(4)


class Farm:
    """One virtual server, whose servers have passed a check and a probe at the time 0."""

    def __init__(self, *targets, delay_loop=5, answer=OK, in_advance=True, port=80):
        self.checks = {
            one: Checker(CheckSpec(CheckKind.TCP, one.server.address, port, 5, delay_loop), 0.0)
            for one in targets
        }
        for one in targets:
            self.check(one, OK, 0.0)
        self.suspects = Suspects(self)
        self.suspects.follow(self.checks if in_advance else (), bool, 0.0)
        while self.probe(answer, 0.0):
            pass

    def is_up(self, one):
        return one not in self.checks or self.checks[one].up

    def checkers(self, one):
        return [self.checks[one]] if one in self.checks else []

    def scope(self, port):
        specs = [one.spec for one in self.checkers(Target(port, ANYWHERE, None))]
        return scopes_of(specs).get(port.port, Scope(port.port))

    def neighbours(self, targets):
        return [one for one in self.checks if one not in targets]

    def check(self, one, result, now):
        self.checks[one].on_start(now - result.elapsed)
        self.checks[one].on_result(result, now)
        if not result.ok:
            self.suspects.on_failed_check(one)

    def due(self, now):
        self.suspects.review(now)
        return self.suspects.take_probes(now)

    def probe(self, result, now):
        """End the probes that are due with *result*, and return their targets."""
        probed = [probe.target for probe in self.due(now)]
        for one in probed:
            self.suspects.on_result(one, result, now)
        return probed

    def fail(self, one, now, result=REFUSED):
        assert self.suspects.on_refusal(one, now)
        assert self.probe(result, now) == [one]
        assert one in self.suspects.unresponsive
        return self

    def probe_times(self, result, start, end):
        return [step / 10 for step in range(start * 10, end * 10) if self.probe(result, step / 10)]


def test_servers_that_answer_are_probed_once():
    assert Farm(*map(target, range(200))).due(3600.0) == []


@pytest.mark.parametrize(
    ("round_trip", "direct", "delay", "probe"),
    [
        (0.001, False, 0.1, (0.1, 3, 0.07)),
        (0.001, True, 0.25, (0.1, 3, 0.07)),
        (0.099, False, 0.2, (0.2, 3, 0.11)),
        (0.399, False, 0.8, (1.8, 1, 0.0)),
    ],
)
def test_a_syn_that_is_overdue_starts_a_probe(round_trip, direct, delay, probe):
    farm = Farm(A, answer=ProbeResult(Phase.DONE, elapsed=round_trip))
    farm.suspects.on_waiting(A, CLIENT, 10.0, 10.0 + delay - 0.01, direct=direct)
    assert farm.due(11.0) == []
    farm.suspects.on_waiting(A, CLIENT, 10.0, 10.0 + delay + 0.01, direct=direct)
    assert [found[1:] for found in farm.due(11.0)] == [pytest.approx(probe)]
    assert not farm.suspects.unresponsive


def test_the_last_probe_of_a_budget_needs_a_longer_wait():
    farm = Farm(A, delay_loop=10)
    farm.suspects.on_waiting(A, CLIENT, 10.0, 10.3, direct=False)
    assert farm.due(10.3) == []
    farm.suspects.on_waiting(A, CLIENT, 10.0, 10.5, direct=False)
    assert farm.probe(OK, 10.5) == [A]


@pytest.mark.parametrize("answered", ["a probe", "another client"])
def test_an_answer_explains_the_earlier_syns(answered):
    farm = Farm(A)
    if answered == "a probe":
        farm.suspects.on_refusal(A, 10.2)
        assert farm.probe(OK, 10.2) == [A]
    else:
        farm.suspects.on_served(A, 10.2)
    farm.suspects.on_waiting(A, CLIENT, 10.1, 11.0, direct=False)
    assert farm.due(11.0) == []
    assert farm.suspects.is_decided(A, 10.1, 11.0)
    farm.suspects.on_waiting(A, CLIENT, 10.3, 11.0, direct=False)
    assert not farm.suspects.is_decided(A, 10.3, 11.0)


def test_a_server_that_answers_clients_during_its_probe_is_not_unresponsive():
    farm = Farm(A)
    farm.suspects.on_refusal(A, 10.0)
    farm.due(10.0)
    farm.suspects.on_served(A, 10.1)
    farm.suspects.on_result(A, SILENT, 10.3)
    assert not farm.suspects.failing


@pytest.mark.parametrize("answered", ["a probe", "a check", "a client"])
def test_one_answer_ends_a_suspicion(answered):
    farm = Farm(A).fail(A, 10.0)
    assert farm.due(10.4) == []
    if answered == "a probe":
        assert farm.probe(OK, 10.5) == [A]
    elif answered == "a check":
        farm.check(A, OK, 10.5)
    else:
        farm.suspects.on_served(A, 10.5)
    assert (farm.due(20.0), farm.suspects.unresponsive) == ([], {})


def test_a_probe_from_before_a_passed_check_makes_no_suspect():
    farm = Farm(A).fail(A, 10.0, SILENT)
    assert farm.due(10.5)
    farm.check(A, OK, 10.7)
    farm.due(10.8)
    farm.suspects.on_result(A, SILENT, 10.9)
    assert not farm.suspects.failing


def test_a_far_server_is_measured_again_without_the_wait_for_arp():
    farm = Farm(A, in_advance=False)
    farm.suspects.follow([A], bool, 1.0)
    for elapsed in (0.2, 0.1):
        assert farm.probe(ProbeResult(Phase.DONE, elapsed=elapsed), 1.0) == [A]
    assert (farm.suspects.states[A].round_trip, farm.due(100.0)) == (0.1, [])


def test_a_check_of_another_port_ends_no_suspicion():
    farm = Farm(A, port=81).fail(A, 10.0)
    farm.check(A, OK, 10.2)
    farm.due(10.3)
    assert A in farm.suspects.unresponsive


def test_the_probes_of_a_failing_server_become_rare():
    times = Farm(A).fail(A, 10.0).probe_times(REFUSED, 10, 130)
    assert times[:4] == [10.5, 11.0, 11.5, 12.0]
    assert len(times) <= 23
    assert times[-1] - times[-2] == pytest.approx(15)


def test_the_timeout_follows_a_path_that_has_slowed():
    farm = Farm(A).fail(A, 10.0, SILENT)
    assert [probe.timeout for probe in farm.due(10.5)] == [0.4]
    farm.suspects.on_result(A, ProbeResult(Phase.DONE, elapsed=0.3), 10.8)
    assert farm.suspects.states[A].answer_timeout == pytest.approx(0.6)


def test_with_rare_checks_each_probe_is_one_syn():
    farm = Farm(A, delay_loop=60)
    farm.suspects.on_refusal(A, 10.0)
    for now in (10.0, 12.0, 14.0):
        (probe,) = farm.due(now)
        assert (probe.syns, probe.timeout < 1) == (1, True)
        farm.suspects.on_result(A, SILENT, now)


def test_a_port_without_a_check_is_no_suspect_for_ever():
    farm = Farm(A, port=81).fail(A, 10.0)
    farm.probe_times(REFUSED, 10, 60)
    assert not farm.suspects.failing


def test_a_refusal_long_after_the_start_of_a_trial_is_a_new_failure():
    farm = Farm(A, delay_loop=10).fail(A, 10.0)
    farm.due(11.5)
    farm.suspects.on_refusal(A, 18.0)
    assert not farm.suspects.unresponsive[A].is_lasting
    assert (farm.due(19.5), farm.suspects.unresponsive) == ([], {})


def test_a_closed_port_elsewhere_fails_no_trial():
    farm = Farm(A, delay_loop=10).fail(A, 10.0)
    farm.due(11.5)
    assert not farm.suspects.on_refusal(A, 13.0, elsewhere=True)
    assert not farm.suspects.unresponsive


def test_refusals_renew_kept_connections_once_in_30_seconds():
    farm, renewed = Farm(A, delay_loop=8), []
    for now in range(10, 50):
        farm.suspects.on_refusal(A, now)
        renewed += [now] * len(farm.suspects.take_reconnects())
    assert renewed == [10, 41]


def test_without_budget_the_clients_try_the_server():
    farm = Farm(A, delay_loop=10).fail(A, 10.0)
    assert (farm.due(11.4), [*farm.suspects.unresponsive]) == ([], [A])
    assert (farm.due(11.5), [*farm.suspects.unresponsive]) == ([], [])
    farm.suspects.on_waiting(A, CLIENT, 10.9, 11.6, direct=False)
    assert not farm.suspects.unresponsive, "that SYN is older than the trial"
    farm.suspects.on_refusal(A, 11.6)
    assert (farm.due(11.6), [*farm.suspects.unresponsive]) == ([], [A])


@pytest.mark.parametrize(("delay_loop", "lasting_from"), [(5, 11.0), (60, 11.5)])
def test_a_refusal_lasts_once_a_probe_after_the_retries_has_shown_it(delay_loop, lasting_from):
    farm = Farm(A, delay_loop=delay_loop).fail(A, 10.0)
    for now in (10.5, 10.9, 11.0, 11.4, 11.5):
        farm.probe(REFUSED, now)
        assert farm.suspects.unresponsive[A].is_lasting is (now >= lasting_from)


@pytest.mark.parametrize("sign", ["refusal", "waiting"])
@pytest.mark.parametrize("first", [REFUSED, OK])
def test_without_a_probe_clients_decide_unless_they_were_wrong(first, sign):
    farm = Farm(A, delay_loop=10)
    farm.suspects.on_refusal(A, 10.0)
    farm.probe(first, 10.0)
    farm.check(A, OK, 11.0)
    assert (farm.due(11.0), farm.suspects.failing) == ([], {})
    if sign == "refusal":
        farm.suspects.on_refusal(A, 20.0)
    else:
        farm.suspects.on_waiting(A, CLIENT, 19.3, 20.0, direct=False)
    assert (farm.due(20.0), A in farm.suspects.unresponsive) == ([], first is REFUSED)


@pytest.mark.parametrize(
    ("second", "refuses", "now", "believed"),
    [
        (CLIENT, True, 12.0, False), (b"else", True, 10.8, True),
        (b"else", False, 12.4, False), (b"else", False, 12.5, True),
    ],
)  # fmt: skip
def test_without_any_probe_it_takes_two_clients(second, refuses, now, believed):
    farm = Farm(A, delay_loop=8)
    assert not (refuses and farm.suspects.on_refusal(A, 10.0))
    for client, sent in ((CLIENT, 10.0), (second, 10.1)):
        farm.suspects.on_waiting(A, client, sent, now, direct=False)
    assert (farm.due(now), A in farm.suspects.unresponsive) == ([], believed)


@pytest.mark.parametrize(("result", "checks"), [(REFUSED, 1), (SILENT, 0)])
def test_only_a_server_that_has_refused_is_checked_beside_its_schedule(result, checks):
    farm = Farm(A).fail(A, 10.0, result)
    for now in (10.1, 10.2):
        farm.check(A, result, now)
    assert (farm.due(10.5), farm.suspects.unresponsive) == ([], {})
    assert len(farm.suspects.take_checks()) == checks
    farm.probe_times(result, 11, 60)
    assert not farm.suspects.failing


def test_a_server_that_fails_brings_the_others_back():
    farm = Farm(A, B, down := target(3)).fail(A, 10.0)
    assert farm.probe_times(REFUSED, 10, 27)[-1] < 26
    for now in (26.0, 27.0):
        farm.check(down, REFUSED, now)
    farm.probe(REFUSED, 27.0)
    farm.fail(B, 28.0)
    assert farm.probe(OK, 28.0) == [A]
    assert farm.suspects.take_checks() == [farm.checks[down].spec]


@pytest.mark.parametrize(("delay_loop", "failed", "checks"), [(5, 0, 1), (5, 1, 0), (60, 0, 0)])
def test_the_checks_begin_early_for_a_sorry_server(delay_loop, failed, checks):
    farm = Farm(A, delay_loop=delay_loop).fail(A, 10.0)
    if failed:
        farm.check(A, REFUSED, 10.0)
    for expected in (checks, 0):
        farm.suspects.on_no_server_left(A, 10.1)
        assert len(farm.suspects.take_checks()) == expected


def test_an_error_of_the_director_decides_nothing():
    farm = Farm(A)
    farm.suspects.on_refusal(A, 10.0)
    assert farm.probe(ProbeResult(Phase.INTERNAL), 10.0) == [A]
    assert not farm.suspects.failing
    farm.fail(A, 10.1)


def test_a_server_that_has_never_answered_is_never_unresponsive():
    farm = Farm(A, port=81, answer=REFUSED)
    assert not farm.suspects.on_refusal(A, 0.5)
    assert farm.probe_times(REFUSED, 0, 200) == [1, 6, 26, 86, 146]
    assert not farm.suspects.failing


def test_without_the_keyword_a_check_has_shown_that_the_server_answers():
    farm = Farm(A, in_advance=False)
    assert farm.due(5.0) == []
    farm.fail(A, 10.0)


def test_a_server_that_starts_down_is_probed_when_it_comes_up():
    farm = Farm(A, in_advance=False)
    for now in (1.0, 2.0):
        farm.check(A, SILENT, now)
    farm.suspects.follow([A], bool, 3.0)
    assert farm.due(3.0) == farm.due(5.0) == []
    farm.check(A, OK, 5.0)
    farm.suspects.on_up(A, 5.0)
    assert farm.probe(OK, 5.0) == [A]


def test_waiting_clients_come_before_the_probes_in_advance():
    known = list(map(target, range(100)))
    farm = Farm(*known)
    farm.suspects.follow(dict.fromkeys(map(target, range(1000))), bool, 10.0)
    assert len(farm.due(10.0)) == MAX_PROBES // 2
    for one in known:
        farm.suspects.on_refusal(one, 10.0)
    assert [probe.target for probe in farm.due(10.0)] == known[: MAX_PROBES // 2]


def test_a_reload_may_remove_a_server_during_its_probe():
    farm = Farm(A).fail(A, 10.0)
    assert farm.due(11.0)
    assert farm.suspects.follow([B], B.__eq__, 11.0) == [A]
    assert (farm.suspects.failing, farm.probe(OK, 12.0)) == ({}, [B])
