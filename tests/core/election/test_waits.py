"""How long a take-over waits to find out whether a master is there."""

import pytest
from support.vrrp.machine_shorthand import backup, spec

from lvskeeper.core.election.fitness import Facts
from lvskeeper.core.election.waits import CATCH_UP_TIMEOUT, PROBES, Waiting

FULL = Facts(conntrack_full=True)
START, FOR_EVER = 200.0, 1000.0


def waited(facts, *, answered):
    waiting, instance, now = Waiting(), backup(spec()), START
    while now < START + FOR_EVER and (
        delay := waiting.delay(instance, facts, now, links=None, answered=answered)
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
        delay = waiting.delay(instance, FULL, now, links=None, answered=answered)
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
