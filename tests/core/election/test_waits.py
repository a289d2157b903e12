"""How long a take-over waits to find out whether a master is there."""

import pytest
from support.vrrp.machine_shorthand import KEY, LOW, advert, backup, spec

from lvskeeper.core.election.fitness import Facts
from lvskeeper.core.election.waits import CATCH_UP_TIMEOUT, PROBES, Delay, Waiting
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.order import Condition, Standing
from lvskeeper.core.vrrp.states import Cause, State

FULL = Facts(conntrack_full=True)
START, FOR_EVER = 200.0, 1000.0


def waited(facts, *, answered):
    waiting, instance, now = Waiting(), backup(spec()), START
    while now < START + FOR_EVER and (
        delay := waiting.delay(instance, facts, now, first=None, answered=answered)
    ):
        now = delay.until
    return now - START


@pytest.mark.parametrize(
    ("facts", "answered", "seconds"),
    [
        (Facts(), False, 0),
        (Facts(lacks_connections=True, problems=("no ports",)), True, 0),
        (FULL, False, 0.3),
        (FULL, True, FOR_EVER),
    ],
)
def test_only_a_full_conntrack_table_delays_the_answer_to_silence(facts, answered, seconds):
    assert waited(facts, answered=answered) == pytest.approx(seconds)


def test_one_answer_among_lost_probes_is_enough():
    waiting, instance, now = Waiting(), backup(spec()), START
    for answered in ([False] * PROBES + [True]) * 3:
        delay = waiting.delay(instance, FULL, now, first=None, answered=answered)
        assert delay.probes is not answered
        now = delay.until


def test_a_later_wait_gets_the_whole_time_again():
    waiting, lacking = Waiting(), Facts(orders_at=None)
    for start in (0.0, 100.0):
        assert "orders" in waiting.reason(lacking, start)
        assert waiting.reason(lacking, start + CATCH_UP_TIMEOUT - 1)
        assert not waiting.reason(lacking, start + CATCH_UP_TIMEOUT)
        assert not waiting.reason(Facts(), start + CATCH_UP_TIMEOUT)


def test_a_problem_of_its_own_lasts():
    waiting, facts = Waiting(), Facts(problems=("no ports",))
    assert waiting.reason(facts, 0.0) == waiting.reason(facts, FOR_EVER) != ""


def after(*entries):
    """Return the waits of an instance that has entered each state at its time."""
    waiting, old = Waiting(), State.INIT
    for state, at in entries:
        waiting.on_change(StateChanged(KEY, old, State(state), Cause.START, 100), at)
        old = State(state)
    return waiting


def due(waiting, now, instance=None, facts=FULL, *, first=None, answered=False):
    return waiting.delay(instance or backup(spec()), facts, now, first=first, answered=answered)


def test_a_problem_of_its_own_is_named_before_what_it_lacks():
    assert Waiting().reason(Facts(problems=("no ports",), orders_at=None), START) == "no ports"


def test_the_uptime_outlasts_a_takeover_but_not_a_fault():
    assert after(("BACKUP", 1), ("MASTER", 5)).up_since == 1
    assert after(("BACKUP", 1), ("FAULT", 5)).up_since is None


def test_only_a_fault_makes_it_ask_for_the_orders_again():
    facts = Facts(orders_at=2)
    assert "orders" in after(("FAULT", 1), ("BACKUP", 5)).reason(facts, 5)
    assert not after(("MASTER", 1), ("BACKUP", 5)).reason(facts, 5)


def test_after_a_fault_a_new_master_gets_a_moment_to_answer():
    waiting, instance = after(("MASTER", 1), ("FAULT", 5), ("BACKUP", 9)), backup(spec())
    assert waiting.for_first_answer(instance, 9) == Delay(9.1)
    assert waiting.for_first_answer(instance, 9.2) is None


@pytest.mark.parametrize(("before", "delay"), [("MASTER", None), ("BACKUP", Delay(9.1))])
def test_only_a_master_returns_at_once_from_a_fault_too_brief_for_a_takeover(before, delay):
    waiting = after((before, 1), ("FAULT", 8.5), ("BACKUP", 9))
    assert waiting.for_first_answer(backup(spec()), 9) == delay


def test_a_test_of_the_links_comes_before_the_probes():
    links = Delay(START + 1, "it tests its links")
    assert due(Waiting(), START, first=links) == links


def test_the_status_keeps_the_reason_between_probes_and_drops_it_when_adverts_return():
    waiting = Waiting()
    due(waiting, START, answered=True)
    due(waiting, START + 1)
    assert "another machine has the address" in waiting.delayed_for(START + 1.5)
    assert not waiting.delayed_for(START + 3)


def test_a_later_takeover_gets_all_probes_again():
    waiting = Waiting()
    for now in (START, START + 10):
        assert all(due(waiting, now).probes for _ in range(PROBES))
    assert due(waiting, START + 10) is None
    assert not waiting.delayed_for(START + 10)


@pytest.mark.parametrize(
    ("priority", "age", "probes"), [(0, 0.5, False), (50, 0.5, False), (50, 3.5, True)]
)
def test_it_does_not_probe_for_a_master_that_has_resigned_or_still_advertises(
    priority, age, probes
):
    instance = backup(spec())
    instance.on_advert(advert(priority), LOW, START)
    assert bool(due(Waiting(), START + age, instance)) is probes


@pytest.mark.parametrize(
    ("standing", "now", "delay"),
    [
        (Standing(Condition(waits=True)), 200, Delay(200.1)),
        (Standing(Condition(waits=True)), 201.2, Delay(201.25)),
        (Standing(Condition(waits=True)), 201.3, None),
        (Standing(Condition()), 200, None),
        (None, 200, None),
    ],
)
def test_only_an_owner_that_would_defer_listens_for_one_advert_at_its_start(standing, now, delay):
    instance = backup(spec(priority=255))
    instance.on(ev.Compared(standing), START)
    assert due(after(("BACKUP", START)), now, instance, Facts()) == delay
