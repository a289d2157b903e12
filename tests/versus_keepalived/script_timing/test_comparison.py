"""The comparison finds each kind of difference, and accepts noise."""

import pytest
from support.keepalived.manual_sections import PAGE

from versus_keepalived.script_timing.judge import MAX_PLAYS, judge
from versus_keepalived.script_timing.limits import IN_ORDER, LIMITS
from versus_keepalived.script_timing.pair import PlayError
from versus_keepalived.script_timing.stories import OUTCOMES, OWNER, make_story
from versus_keepalived.script_timing.timeline import Event, Timeline, differences

SIGNAL, STOP, MASTER = "a signal", "a one notify_stop", "b one notify_master"
STOPPING = {SIGNAL: 0.0, STOP: 0.01, MASTER: 0.75}


def events(times, began=0.0):
    return sorted(Event(began + time, *name.split(" ", 1)) for name, time in times.items())


def found(reference, own, **options):
    return [str(one) for one in differences(events(reference), events(own, 1000.0), **options)]


def test_noise_and_the_order_of_close_scripts_are_no_difference():
    reference = STOPPING | {"a one notify": 0.02}
    assert found(reference, {SIGNAL: 0, "a one notify": 0.1, STOP: 0.15, MASTER: 0.8}) == []


def test_a_slow_burst_of_scripts_is_no_head_start():
    slow = {f"a {name} notify_stop": number / 10 for number, name in enumerate("uvwxy")}
    quick = {name: 0.04 - time / 10 for name, time in slow.items()}
    assert found(slow | {MASTER: 1.2}, quick | {MASTER: 0.8}) == []
    assert found(slow | {MASTER: 1.2}, quick | {MASTER: 0.4}) != []


def test_scripts_of_two_machines_in_the_wrong_order():
    assert found(STOPPING, {SIGNAL: 0, MASTER: 0.3, STOP: 0.31}) == [
        "order: `b: one notify_master` comes before `a: one notify_stop`"
    ]


def test_a_head_start_that_is_too_short():
    (text,) = found(STOPPING, STOPPING | {MASTER: 0.46})
    assert text.startswith("early: `b: one notify_master` comes 0.45 s after `a: one notify_stop`")
    assert text.endswith("with keepalived 0.74 s")


def test_a_late_reaction():
    assert found(STOPPING, STOPPING | {MASTER: 1.3}) == [
        "late: `b: one notify_master` comes 1.30 s after `a: signal`, with keepalived 0.75 s"
    ]


def test_a_missing_script():
    assert found(STOPPING, {SIGNAL: 0, MASTER: 0.75}) == ["missing: `a: one notify_stop`"]


@pytest.mark.parametrize("other", ["b one notify_stop", "a one notify_stop 100"])
def test_another_machine_or_argument(other):
    kinds = found(STOPPING, {SIGNAL: 0, other: 0.01, MASTER: 0.75})
    assert [text.split(":")[0] for text in kinds] == ["missing", "extra"]


def test_a_script_that_runs_twice():
    twice = events(STOPPING) + events({STOP: 0.02})
    assert [one.kind for one in differences(events(STOPPING), twice)] == ["extra"]


def test_a_script_that_does_not_reach_its_end():
    ended, killed = Event(0, "a", "one notify_stop", end=0.5), Event(0, "a", "one notify_stop")
    assert [one.kind for one in differences([ended], [killed])] == ["killed"]


def test_close_lines_of_one_instance_keep_their_order():
    backup, fault = 'a fifo INSTANCE "one" BACKUP 9', 'a fifo INSTANCE "one" FAULT 9'
    other = 'a fifo INSTANCE "two" FAULT 9'
    assert found({backup: 0, other: 0.001}, {other: 0, backup: 0.001}) == []
    assert len(found({backup: 0, fault: 0.001}, {fault: 0, backup: 0.001})) == 1


def test_the_phase_of_the_adverts_excuses_only_a_wait_for_adverts():
    check, backup = "a check fails", "a one notify_backup"
    reference = {check: 0, backup: 3.0, MASTER: 3.6}
    assert found(reference, {check: 0, backup: 2.1, MASTER: 2.7}, phase=1.0) == []
    assert found(reference, {check: 0, backup: 2.1, MASTER: 2.7}) != []
    assert found(reference, {check: 0, backup: 3.0, MASTER: 3.1}, phase=1.0) != []


def verdict_of(*plays, reference=STOPPING):
    """Return the verdict on a story of one step, in which lvskeeper has these *plays*."""
    story, left = make_story(0), iter(plays)
    story.steps = [next(step for step in story.steps if step.action == "stop")]

    def play(_story, program):
        return Timeline([events(reference if program == "keepalived" else next(left))])

    return judge(story, play=play)


def test_a_difference_counts_only_if_each_play_has_it():
    early = STOPPING | {MASTER: 0.3}
    assert verdict_of(early, STOPPING).is_equal
    verdict = verdict_of(*[early] * MAX_PLAYS)
    assert not verdict.is_equal
    assert "0.75 b: one notify_master" in verdict.report()
    assert "0.30 b: one notify_master" in verdict.report()


def test_a_play_without_the_script_does_not_excuse_its_time():
    early = STOPPING | {MASTER: 0.3}
    assert not verdict_of(early, {SIGNAL: 0, STOP: 0.01}, early).is_equal


def test_a_daemon_that_does_not_start_is_a_difference():
    def play(_story, _program):
        raise PlayError("no state after the start")

    verdict = judge(make_story(0), play=play)
    assert not verdict.is_equal
    assert "no state after the start" in verdict.report()


def test_a_script_may_wait_briefly_for_an_earlier_script_of_its_instance():
    reference = STOPPING | {"a one notify": 0.02}
    verdict = verdict_of(reference | {"a one notify": 0.32}, reference=reference)
    assert verdict.is_equal
    assert verdict.closest()[0].limits == {IN_ORDER}
    too_late = [reference | {"a one notify": 0.7}] * MAX_PLAYS
    assert not verdict_of(*too_late, reference=reference).is_equal


def test_the_manual_has_a_row_for_each_accepted_difference():
    assert [name for name in LIMITS if f"\n| {name} |" not in PAGE.read_text()] == []


def test_the_first_hundred_stories_have_each_feature():
    stories = [make_story(seed) for seed in range(100)]
    assert stories[7] == make_story(7)
    steps = [step for story in stories for step in story.steps]
    assert {step.action for step in steps} == {"start", "stop", "reload", "check"}
    assert {step.outcome for step in steps if step.action == "check"} == set(OUTCOMES)
    text = "".join(story.text(step.file) for story in stories for step in story.steps)
    lines = {line.strip() for line in text.splitlines()}
    assert lines >= {
        "state MASTER", "state BACKUP", f"priority {OWNER}", "nopreempt", "init_fail", "weight 0",
        "weight 45", "weight -45", "rise 2", "fall 3", "vrrp_version 2", "vrrp_version 3",
        "vrrp_sync_group both {", "notify_fifo /run/fifo", "vrrp_notify_fifo /run/fifo",
    }  # fmt: skip
