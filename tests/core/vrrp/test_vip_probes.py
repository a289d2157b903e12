"""When probes of a VIP are due, and when their failures count."""

from lvskeeper.core.vrrp.vip_probes import MIN_FAILURES, PROBE_INTERVAL, RETRY_DELAY, VipProbes


def probes_of(*questions):
    probes = VipProbes()
    probes.keep(questions)
    return probes


def fail(probes, question, times, now=0.0):
    for number in range(times):
        assert probes.take_due(now) == question
        probes.on_failure(question, f"failure {number}", now)
        now += RETRY_DELAY
    return now


def test_questions_take_turns_and_new_ones_come_first():
    probes = probes_of("a", "b")
    assert probes.take_due(0) == "a"
    assert probes.take_due(PROBE_INTERVAL - 1) is None
    probes.keep("abc")
    assert [probes.take_due(turn * PROBE_INTERVAL) for turn in (1, 2, 3)] == ["c", "b", "a"]


def test_only_failures_in_a_row_are_a_verdict():
    probes = probes_of("a")
    now = fail(probes, "a", MIN_FAILURES - 1)
    probes.reset("a")
    now = fail(probes, "a", MIN_FAILURES - 1, now)
    assert not [*probes.failed()]
    fail(probes, "a", 1, now)
    assert [*probes.failed()] == [("a", "failure 0")]
    probes.reset("a")
    assert not [*probes.failed()]


def test_a_failed_probe_is_repeated_first_until_its_verdict():
    probes = probes_of("a", "b")
    now = fail(probes, "a", MIN_FAILURES)
    assert probes.take_due(now) is None
    assert probes.take_due(now + PROBE_INTERVAL) == "b"


def test_a_question_that_has_gone_has_no_verdict():
    probes = probes_of("a")
    now = fail(probes, "a", MIN_FAILURES)
    probes.keep(())
    probes.on_failure("a", "late", now)
    assert not [*probes.failed()]
    assert probes.take_due(now + PROBE_INTERVAL) is None
