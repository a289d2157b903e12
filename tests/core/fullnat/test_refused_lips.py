"""When the LIPs are probed, and when they count as refused."""

from lvskeeper.core.fullnat.refused_lips import LipTest

BOTH = {b"1": "connection refused", b"2": "no answer"}
FIRST = {b"1": "connection refused"}


def test_lips_must_fail_before_and_after_an_answer_to_the_director():
    test = LipTest(100)
    assert [test.is_due(99, now) for now in (100.5, 101)] == [False, True]
    test.on_probes(BOTH, 101)
    assert not test.refused
    assert [test.is_due(answered, 200) for answered in (99, 150)] == [False, True]
    test.on_probes(FIRST, 200)
    assert test.refused == FIRST
    assert [test.is_due(150, now) for now in (209, 210)] == [False, True]
    assert not test.is_over(999)


def test_after_a_false_alarm_clients_start_no_probe_for_30_seconds():
    test = LipTest(100)
    test.on_probes(BOTH, 101)
    test.on_probes({}, 105)
    assert not test.refused
    assert not test.is_due(998, 999)
    assert [test.is_over(now) for now in (134, 135)] == [False, True]
