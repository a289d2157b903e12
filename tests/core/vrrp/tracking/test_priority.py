"""Effective priority as a sum, faults of tracked things, and the machines behind them."""

from math import inf

import pytest
from support.vrrp.machine_shorthand import KEY, LOW, START, advert, spec

from lvskeeper.core.vrrp.machine.effects import SendAdvert
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.states import Fault, FaultKind, IllegalTransitionError, State
from lvskeeper.core.vrrp.tracking.priority import (
    FAILED,
    HEALTHY,
    REPLICA,
    UNKNOWN,
    Status,
    Track,
    TrackId,
    TrackKind,
    evaluate,
    in_group,
)
from lvskeeper.core.vrrp.tracking.trackers import (
    LinkTracker,
    ProcessSpec,
    ProcessTracker,
    ScriptAction,
    ScriptSpec,
    ScriptTracker,
    file_status,
)

SCRIPT = TrackId(TrackKind.SCRIPT, "chk")
LINK = TrackId(TrackKind.INTERFACE, "eth1")
FILE = TrackId(TrackKind.FILE, "load")


@pytest.mark.parametrize(
    ("weight", "reverse", "status", "priority", "faults"),
    [
        (0, False, HEALTHY, 100, 0),
        (0, False, FAILED, 100, 1),
        (0, True, HEALTHY, 100, 1),
        (0, True, FAILED, 100, 0),
        (20, False, HEALTHY, 120, 0),
        (20, False, FAILED, 100, 0),
        (20, True, HEALTHY, 80, 0),
        (20, True, FAILED, 100, 0),
        (-20, False, HEALTHY, 100, 0),
        (-20, False, FAILED, 80, 0),
        (-20, True, HEALTHY, 100, 0),
        (-20, True, FAILED, 120, 0),
        (20, False, UNKNOWN, 100, 0),
        (-20, False, UNKNOWN, 100, 0),
        (253, False, HEALTHY, 254, 0),
        (-253, False, FAILED, 1, 0),
    ],
)
def test_a_weight(weight: int, reverse: bool, status: Status, priority: int, faults: int) -> None:
    verdict = evaluate(100, [Track(SCRIPT, weight, reverse)], {SCRIPT: status})
    assert verdict.priority.total == priority
    assert len(verdict.faults) == faults
    assert not verdict.pending


@pytest.mark.parametrize(
    ("weight", "value", "priority", "faults"),
    [
        (1, 10, 110, 0),
        (-1, 10, 90, 0),
        (2, -5, 90, 0),
        (10, 100, 254, 0),
        (1, -253, 1, 0),
        (1, -254, 100, 1),
        (-127, 2, 100, 1),
        (0, 0, 100, 0),
        (0, 3, 100, 1),
    ],
)
def test_a_file(weight: int, value: int, priority: int, faults: int) -> None:
    verdict = evaluate(100, [Track(FILE, weight)], {FILE: Status(well=True, value=value)})
    assert (verdict.priority.total, len(verdict.faults)) == (priority, faults)


def test_a_result_that_is_missing_and_could_be_a_fault_is_waited_for() -> None:
    verdict = evaluate(100, [Track(SCRIPT), Track(LINK, 5)], {})
    assert verdict.pending == {SCRIPT}
    assert not verdict.faults


def run_until(router, end, master_priority=None):
    """Let time pass, perhaps with the adverts of a master; return the instance."""
    for tenth in range(int(START * 10), int(end * 10)):
        if master_priority is not None and tenth % 10 == 0:
            router.on_advert(KEY, advert(master_priority), LOW, tenth / 10)
        while router.deadline() <= tenth / 10:
            router.on_timer(tenth / 10)
    return router.instances[KEY]


def started(*tracks, statuses=None):
    router = Router([spec(tracks=tracks)], statuses=statuses)
    router.start(START)
    return router


@pytest.mark.parametrize(
    ("statuses", "state"),
    [({}, State.BACKUP), ({SCRIPT: FAILED}, State.BACKUP), ({SCRIPT: HEALTHY}, State.MASTER)],
)
def test_a_backup_preempts_only_with_all_results(statuses, state):
    router = started(Track(SCRIPT, -20), statuses=statuses)
    assert run_until(router, START + 10, master_priority=90).state is state


def test_without_a_master_it_does_not_wait_for_a_weight():
    assert run_until(started(Track(SCRIPT, -20)), START + 10).state is State.MASTER


@pytest.mark.parametrize(
    ("track", "priority"),
    [(Track(SCRIPT, 20), 120), (Track(SCRIPT, -20), 100), (Track(SCRIPT, -20, reverse=True), 120)],
)
def test_a_master_counts_the_better_result_of_a_new_tracker(track, priority):
    router = started()
    run_until(router, START + 10)
    router.reload([spec(tracks=(track,))], [], START + 10, statuses={})
    assert router.instances[KEY].priority == priority


def test_a_tracker_that_impairs_causes_no_fault():
    router = started(Track(SCRIPT, impairs=True), statuses={SCRIPT: FAILED})
    instance = run_until(router, START + 10)
    assert (instance.state, instance.priority, instance.blocking) == (State.MASTER, 1, frozenset())
    router.on_status(SCRIPT, HEALTHY, START + 10)
    assert (instance.state, instance.priority) == (State.MASTER, 100)


def test_a_master_that_a_tracker_impairs_offers_its_role_again_and_again():
    router = started(Track(SCRIPT, impairs=True), statuses={SCRIPT: FAILED})
    offers = 0
    while (now := router.deadline()) < START + 60:
        adverts = (effect for effect in router.on_timer(now) if isinstance(effect, SendAdvert))
        offers += sum(sent.priority == 0 for sent in adverts)
    assert offers == 5


def test_in_a_group_the_worse_result_of_a_failure_counts():
    fault, impairs, weighs = Track(SCRIPT), Track(SCRIPT, impairs=True), Track(SCRIPT, -10)
    for worse, better in ((fault, impairs), (impairs, weighs)):
        assert in_group([worse], [better], weights=True) == (worse,)
        assert in_group([better], [worse], weights=True) == (worse,)


def test_an_owner_takes_no_weights_but_has_faults() -> None:
    tracks = [Track(SCRIPT, -50), Track(LINK)]
    verdict = evaluate(255, tracks, {SCRIPT: FAILED, LINK: FAILED})
    assert verdict.priority.total == 255
    assert verdict.faults == {Fault(FaultKind.TRACKED_INTERFACE, "eth1")}


def test_the_sum_shows_its_terms() -> None:
    tracks = [Track(SCRIPT, 20), Track(LINK, -150)]
    up = evaluate(100, tracks, {SCRIPT: HEALTHY, LINK: HEALTHY})
    down = evaluate(100, tracks, {SCRIPT: HEALTHY, LINK: FAILED})
    assert str(evaluate(100, (), {}).priority) == "100"
    assert str(up.priority) == "100 + 20 (script chk) = 120"
    assert str(down.priority) == (
        "100 + 20 (script chk) - 150 (interface eth1) = -30, bounded to 1"
    )


BFD = TrackId(TrackKind.BFD, "peer")
PROCESS = TrackId(TrackKind.PROCESS, "haproxy")


@pytest.mark.parametrize(
    ("own", "counts"),
    [
        (Track(SCRIPT), Track(SCRIPT)),
        (Track(SCRIPT, -20), None),
        (Track(BFD, 5), None),
        (Track(LINK, 20), Track(LINK, 20)),
        (Track(FILE, 1, reverse=True), Track(FILE, 0, reverse=True)),
        (Track(FILE, 2), None),
        (Track(PROCESS, -7), Track(PROCESS, -7)),
    ],
)
def test_weights_of_a_member_do_not_change_its_priority_alone(
    own: Track, counts: Track | None
) -> None:
    assert in_group([own], [], weights=False) == (() if counts is None else (counts,))
    assert in_group([own], [], weights=True) == (own,)


@pytest.mark.parametrize("weights", [True, False])
def test_weights_of_a_group_change_the_priority_of_all_members(weights: bool) -> None:
    shared = (Track(SCRIPT, -10), Track(LINK, 5), Track(FILE, 2))
    assert in_group([], shared, weights=weights) == shared


def test_the_weight_of_the_group_replaces_a_weight_but_no_fault() -> None:
    shared = [Track(SCRIPT, -10)]
    assert in_group([Track(SCRIPT, -20)], shared, weights=True) == tuple(shared)
    assert in_group([Track(SCRIPT)], shared, weights=True) == (Track(SCRIPT),)


def outcomes(tracker: ScriptTracker, results: str) -> str:
    """Run once a letter, ``+`` or ``-``; return the status after each: ``u``, ``d``."""
    reported = ""
    for letter in results:
        assert tracker.on_timer(tracker.deadline()) == [ScriptAction.RUN]
        tracker.on_exit(0.0, well=letter == "+")
        reported += "u" if tracker.status.well else "d"
    return reported


@pytest.mark.parametrize(
    ("rise", "fall", "results", "reported"),
    [
        (1, 1, "+-+", "udu"),
        (3, 3, "+--+---", "uuuuuud"),
        (3, 3, "-++-+++", "ddddddu"),
        (2, 1, "-+++-", "dduud"),
    ],
)
def test_rise_and_fall(rise: int, fall: int, results: str, reported: str) -> None:
    assert outcomes(ScriptTracker(ScriptSpec(rise=rise, fall=fall), 0.0), results) == reported


@pytest.mark.parametrize(
    ("results", "reported"),
    [
        ("n-n--n", "rrrrdr"),  # a failure needs `fall`, and the next answer ends it
        ("+nn++", "uurru"),
        ("+-n", "uur"),  # both count for `fall`
        ("+??", "uud"),  # a check that cannot run must not keep the VIP
    ],
)
def test_with_primary_only_a_no_is_no_failure(results, reported):
    tracker, found = ScriptTracker(ScriptSpec(rise=2, fall=2, primary_only=True), 0.0), ""
    for result in results:
        tracker.on_timer(now := tracker.deadline())
        tracker.on_exit(now, well=None if result == "?" else result == "+", says_no=result == "n")
        found += {HEALTHY: "u", REPLICA: "r", FAILED: "d"}[tracker.status]
    assert found == reported


def test_init_fail_needs_a_rise() -> None:
    tracker = ScriptTracker(ScriptSpec(rise=2, init_fail=True), 0.0)
    for expected in (UNKNOWN, HEALTHY):
        tracker.on_timer(tracker.deadline())
        tracker.on_exit(0.0, well=True)
        assert tracker.status == expected
    assert outcomes(ScriptTracker(ScriptSpec(rise=2, fall=3, init_fail=True), 0.0), "-++") == "ddu"


@pytest.mark.parametrize(("timeout", "failed_at"), [(0, 10), (4, 20), (3, 19), (1, 9)])
@pytest.mark.parametrize("late", [0.0, 0.02])
def test_a_script_that_hangs_loses_no_run_by_the_time_that_it_takes_to_end(
    timeout, failed_at, late
):
    tracker, now = ScriptTracker(ScriptSpec(2, timeout, fall=5), 0.0, HEALTHY), 0.0
    while tracker.status == HEALTHY:
        now = max(now, tracker.deadline()) + late
        if ScriptAction.TERMINATE in tracker.on_timer(now):
            now += late
            tracker.on_exit(0.0, well=False)
    assert now == pytest.approx(failed_at, abs=0.5)


def test_a_script_over_its_time_fails_and_is_killed() -> None:
    tracker = ScriptTracker(ScriptSpec(interval=10, timeout=3), 100.0)
    assert tracker.status == UNKNOWN
    assert tracker.on_timer(100.0) == [ScriptAction.RUN]
    assert tracker.deadline() == 103.0
    assert tracker.on_timer(103.0) == [ScriptAction.TERMINATE]
    assert tracker.status == FAILED
    assert tracker.on_timer(105.0) == [ScriptAction.KILL]
    assert tracker.on_timer(110.0) == [ScriptAction.SKIP]
    tracker.on_exit(0.0, well=True)
    assert tracker.status == FAILED
    assert not tracker.running
    assert tracker.on_timer(120.0) == [ScriptAction.RUN]


def test_a_script_gets_the_time_in_which_we_stood_still_but_once() -> None:
    tracker = ScriptTracker(ScriptSpec(interval=60, timeout=3), 100.0)
    tracker.on_timer(100.0)
    assert tracker.on_timer(105.0) == []
    assert tracker.deadline() == 107.0
    assert tracker.on_timer(109.0) == [ScriptAction.TERMINATE]
    tracker.on_exit(0.0, well=True)
    assert tracker.on_timer(160.0) == [ScriptAction.RUN]
    assert tracker.on_timer(200.0) == []
    assert tracker.deadline() == 203.0


def test_a_script_that_obeys_sigterm_with_success_has_still_failed() -> None:
    tracker = ScriptTracker(ScriptSpec(), 100.0)
    tracker.on_timer(100.0)
    assert tracker.on_timer(101.0) == [ScriptAction.TERMINATE]
    tracker.on_exit(0.0, well=True)
    assert tracker.status == FAILED
    assert tracker.on_timer(101.01) == [ScriptAction.RUN]


def test_a_result_without_a_run_is_a_bug() -> None:
    with pytest.raises(IllegalTransitionError):
        ScriptTracker(ScriptSpec(), 0.0).on_exit(0.0, well=True)


def test_a_link_that_flaps_waits_longer_each_time() -> None:
    link = LinkTracker(up=True)
    now, waits = 1000.0, []
    for _ in range(9):
        link.on_link(now, up=False)
        assert link.status == FAILED
        assert link.deadline() == inf
        link.on_link(now + 1, up=True)
        assert link.status == HEALTHY, "the order decides whether the wait counts"
        waits.append(max(0.0, link.stable_at - now - 1))
        now += 5
    assert waits == [0, 1, 2, 4, 8, 16, 32, 60, 60]
    assert link.flaps == 8
    link.on_link(now + 200, up=False)
    link.on_link(now + 201, up=True)
    assert link.stable_at == -inf
    assert link.status == HEALTHY


def test_a_hold_that_is_configured_counts_for_every_link() -> None:
    link = LinkTracker(up=False, hold=3.0)
    link.on_link(10.0, up=True)
    link.on_timer(12.9)
    assert link.status == FAILED
    link.on_timer(13.0)
    assert link.status == HEALTHY
    assert link.deadline() == inf


@pytest.mark.parametrize(("count", "status"), [(0, FAILED), (1, FAILED), (2, HEALTHY), (4, FAILED)])
def test_a_quorum_of_processes(count: int, status: Status) -> None:
    assert ProcessTracker(ProcessSpec(quorum=2, quorum_max=3), count).status == status


def test_process_delays() -> None:
    tracker = ProcessTracker(ProcessSpec(up_delay=2, down_delay=5), 1)
    tracker.on_count(0, 10.0)
    assert (tracker.status, tracker.deadline()) == (HEALTHY, 15.0)
    tracker.on_count(1, 12.0)
    assert tracker.deadline() == inf
    tracker.on_count(0, 13.0)
    tracker.on_timer(18.0)
    assert tracker.status == FAILED
    tracker.on_count(1, 20.0)
    tracker.on_timer(22.0)
    assert tracker.status == HEALTHY


@pytest.mark.parametrize(
    ("content", "value"), [("", 0), ("5\n", 5), ("-3 rest", -3), ("x", 0), (" \n", 0)]
)
def test_file_content(content: str, value: int) -> None:
    assert file_status(content) == Status(well=True, value=value)


@pytest.mark.parametrize(
    ("is_check", "interval", "starts"),
    [
        (True, 1, [0.25, 1.15, 2.05, 3, 4]),
        (True, 1.5, [0.25, 1.75, 3.25]),
        (False, 1, [0.25, 1.25, 2.25]),
    ],
)
def test_a_check_moves_to_the_whole_second_and_is_never_late_for_that(is_check, interval, starts):
    tracker = ScriptTracker(ScriptSpec(interval, ends_itself=is_check), 0.25)
    for start in starts:
        assert tracker.deadline() == pytest.approx(start)
        assert tracker.on_timer(tracker.deadline()) == [ScriptAction.RUN]
        tracker.on_exit(0.0, well=True)


def test_a_script_is_doubted_from_a_contradicting_result_until_the_next():
    tracker = ScriptTracker(ScriptSpec(fall=3), 0.0)
    for results, is_doubted in (
        ("+", False),
        ("-", True),
        ("+", False),
        ("--", True),
        ("-", False),
    ):
        outcomes(tracker, results)
        assert tracker.is_doubted(tracker.deadline()) is is_doubted


@pytest.mark.parametrize(("seconds", "doubted_after"), [(0.05, 0.0), (2.0, 1.9)])
def test_a_recheck_runs_at_once_and_is_a_doubt_from_its_usual_end(seconds, doubted_after):
    tracker = ScriptTracker(ScriptSpec(10), 0.0)
    tracker.on_timer(0.0)
    tracker.on_exit(seconds, well=True)
    tracker.recheck()
    assert tracker.on_timer(5.0) == [ScriptAction.RUN]
    assert tracker.is_doubted(5.01 + doubted_after)
    assert not doubted_after or not tracker.is_doubted(4.99 + doubted_after)
    tracker.on_exit(8.0, well=True)
    assert not tracker.is_doubted(20.0)


def test_a_recheck_during_a_run_adds_one_run_after_it():
    tracker = ScriptTracker(ScriptSpec(10), 0.0)
    tracker.on_timer(0.0)
    tracker.recheck()
    for now, actions in ((1.0, [ScriptAction.RUN]), (2.0, [])):
        tracker.on_exit(now, well=True)
        assert tracker.on_timer(now) == actions


@pytest.mark.parametrize("first", ["+", "-"])
def test_a_check_that_has_never_run_impairs_until_its_first_result(first):
    tracker = ScriptTracker(ScriptSpec(rise=3, fall=3, ends_itself=True), 0.0)
    tracker.on_timer(0.0)
    tracker.on_exit(0.0, well=None)
    for track in (Track(SCRIPT), Track(SCRIPT, reverse=True)):
        found = evaluate(100, [track], {SCRIPT: tracker.status})
        assert (len(found.impairments), found.faults) == (1, frozenset())
    assert evaluate(100, [Track(SCRIPT, -30)], {SCRIPT: tracker.status}).priority.total == 70
    outcomes(tracker, first)
    assert tracker.status == Status(well=first == "+")


@pytest.mark.parametrize(("result", "runs"), [(True, 2), (False, 1)])
def test_a_recheck_of_a_failed_script_is_repeated_once_if_it_succeeds(result, runs):
    tracker = ScriptTracker(ScriptSpec(10, rise=3), 0.0)
    outcomes(tracker, "-")
    tracker.recheck()
    for _ in range(runs):
        assert tracker.on_timer(5.0) == [ScriptAction.RUN]
        tracker.on_exit(5.0, well=result)
    assert tracker.deadline() == 15.0
