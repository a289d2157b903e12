"""keepalived's checker rules as tables, with time as plain numbers."""

import errno
from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.harness.replace_fields import replace

from lvskeeper.core.health.checker import (
    CheckBroken,
    CheckDown,
    CheckEffect,
    Checker,
    CheckFailed,
    CheckHeld,
    CheckSilent,
    CheckUp,
    IllegalTransitionError,
    State,
)
from lvskeeper.core.health.spec import (
    CheckKind,
    CheckSpec,
    FileNumber,
    Phase,
    ProbeResult,
    ScriptRun,
)
from lvskeeper.units import parse_address

SPEC = CheckSpec(
    CheckKind.TCP, parse_address("192.0.2.1"), 80, delay_loop=10, retry=2, delay_before_retry=3
)
OK = ProbeResult(Phase.DONE)
BAD = ProbeResult(Phase.CONNECT, "connection refused")
BROKEN = ProbeResult(Phase.INTERNAL, "too many open files")
NOTHING = ProbeResult(Phase.SILENT, "neither the server nor its host answers")
RESULTS = {"+": OK, "-": BAD, "!": BROKEN, "?": NOTHING}


def short(effect: CheckEffect) -> str:
    match effect:
        case CheckUp():
            return "up"
        case CheckDown(attempts=attempts):
            return f"down after {attempts}"
        case CheckFailed(attempt=attempt, attempts=attempts):
            return f"{attempt} of {attempts}"
        case CheckBroken():
            return "broken"
        case CheckHeld(seconds=seconds):
            return f"held for {seconds:g}"


def play(checker: Checker, results: str) -> list[str]:
    """Let each probe start when due and answer at once; return the effects, "." for none."""
    reported = []
    for letter in results:
        now = checker.due
        checker.on_start(now)
        reported.append(", ".join(short(e) for e in checker.on_result(RESULTS[letter], now)) or ".")
    return reported


@pytest.mark.parametrize(
    ("alpha", "prior", "retry", "results", "reported"),
    [
        # not alpha: serves from the start, and the first failure has no retries
        (False, None, 2, "++", [".", "."]),
        (False, None, 2, "-", ["down after 1"]),
        (False, None, 2, "+---", [".", "1 of 3", "2 of 3", "down after 3"]),
        (False, None, 2, "+--+---", [".", "1 of 3", "2 of 3", ".", "1 of 3", "2 of 3",
                                     "down after 3"]),
        (False, None, 0, "+-", [".", "down after 1"]),
        # down: silent failures, one success brings it back, then retries as before
        (False, None, 2, "---+-", ["down after 1", ".", ".", "up", "1 of 3"]),
        # alpha: the first failure explains why the server stays out
        (True, None, 2, "--+", ["1 of 1", ".", "up"]),
        (True, None, 2, "+-+", ["up", "1 of 3", "."]),
        # a prior holds until a result decides
        (False, True, 2, "---", ["1 of 3", "2 of 3", "down after 3"]),
        (True, True, 2, "-+-", ["1 of 3", ".", "1 of 3"]),
        (False, False, 2, "-+", ["1 of 1", "up"]),
        # the director's own trouble counts against no server
        (False, None, 2, "!-", ["broken", "down after 1"]),
        (False, None, 2, "+-!-!-", [".", "1 of 3", "broken", "2 of 3", "broken", "down after 3"]),
        # a probe that found out nothing keeps the state and the count of failures
        (False, None, 2, "+-?-?-", [".", "1 of 3", ".", "2 of 3", ".", "down after 3"]),
        (False, None, 2, "+---??????+", [".", "1 of 3", "2 of 3", "down after 3", ".", ".", ".",
                                         ".", ".", ".", "up"]),
        (False, None, 2, "?--?-", [".", "1 of 3", "2 of 3", ".", "down after 3"]),
        (True, None, 2, "?????-?+", [".", ".", ".", ".", ".", "1 of 1", ".", "up"]),
        # a server that has never answered anything is up again when the errors end
        (False, None, 0, "?-??-??????-", [".", "down after 1", ".", ".", ".", ".", ".", "up", ".",
                                          ".", ".", "down after 1"]),
        # the same trouble is reported once
        (True, None, 2, "!!+!", ["broken", ".", "up", "broken"]),
    ],
)  # fmt: skip
def test_effects(
    alpha: bool, prior: bool | None, retry: int, results: str, reported: list[str]
) -> None:
    checker = Checker(replace(SPEC, alpha=alpha, retry=retry), 0, prior=prior)
    assert play(checker, results) == reported


@pytest.mark.parametrize(
    ("alpha", "prior", "up"),
    [
        (False, None, True), (True, None, False),
        (False, True, True), (True, True, True), (False, False, False), (True, False, False),
    ],
)  # fmt: skip
def test_unknown_is_policy_or_prior(alpha: bool, prior: bool | None, up: bool) -> None:
    checker = Checker(replace(SPEC, alpha=alpha), 0, prior=prior)
    assert (checker.state, checker.up, checker.last) == (State.UNKNOWN, up, None)


@pytest.mark.parametrize(
    ("before", "result", "took", "wait"),
    [
        ("", OK, 0, 10),
        ("", OK, 4, 10),  # from start to start
        ("", OK, 12, 12),  # a probe longer than delay_loop: at once
        ("+", BAD, 2, 5),  # delay_before_retry counts from the failure
        ("+--", BAD, 2, 10),  # down: back to delay_loop
        ("-", BAD, 2, 10),
        ("-", OK, 2, 10),
        ("+", BROKEN, 2, 5),
    ],
)
def test_due_after(before: str, result: ProbeResult, took: float, wait: float) -> None:
    checker = Checker(SPEC, 100)
    play(checker, before)
    start = checker.due
    checker.on_start(start)
    assert checker.due == inf
    checker.on_result(result, start + took)
    assert checker.due == start + wait


def test_a_director_that_cannot_probe_pauses_whatever_the_retry_says() -> None:
    checker = Checker(replace(SPEC, delay_before_retry=0), 100)
    checker.on_start(100)
    checker.on_result(BROKEN, 100)
    assert checker.due == 101


def test_phase_shortens_the_first_cycle_only() -> None:
    checker = Checker(SPEC, 0, phase=0.25)
    play(checker, "+")
    assert checker.due == 2.5
    play(checker, "+")
    assert checker.due == 12.5


def test_a_late_start_does_not_make_up_for_lost_time() -> None:
    checker = Checker(SPEC, 0)
    checker.on_start(35)
    checker.on_result(OK, 35)
    assert checker.due == 45


@pytest.mark.parametrize(
    ("results", "reported"),
    [
        # 2 downs within 100 s: well for 100 s, from the first good answer on
        ("+---+---" + "+" * 12, ["down after 3", "up", "down after 3", "held for 100", "up"]),
        # a failure meanwhile restarts it
        ("+---+---++-" + "+" * 12,
         ["down after 3", "up", "down after 3", "held for 100", "held for 100", "up"]),
        # far enough apart they are no flapping
        ("+---" + "+" * 12 + "---+", ["down after 3", "up", "down after 3", "up"]),
    ],
)  # fmt: skip
def test_a_check_that_flaps_is_held_down_until_it_is_well(
    results: str, reported: list[str]
) -> None:
    checker = Checker(replace(SPEC, damping=(2, 100.0)), 0)
    effects = [each for each in play(checker, results) if " of " not in each and each != "."]
    assert effects == reported
    assert checker.state is State.UP


def test_silence_is_no_time_in_which_a_check_that_flaps_is_well() -> None:
    checker = Checker(replace(SPEC, retry=0, damping=(2, 100.0)), 0)
    assert play(checker, "+-+-+") == [".", "down after 1", "up", "down after 1", "held for 100"]
    assert checker.on_silence(checker.due + 200)
    checker.on_start(500)
    assert [short(effect) for effect in checker.on_result(OK, 500)] == ["held for 100"]


def test_a_check_that_finds_out_nothing_for_three_intervals_is_unknown_once() -> None:
    checker = Checker(SPEC, 0)
    play(checker, "+-")  # at 0 and 10
    assert checker.on_silence(40) == []
    assert checker.on_silence(41) == [CheckSilent(31)]
    assert checker.on_silence(99) == []
    assert (checker.state, checker.up) == (State.UNKNOWN, True)
    # Then it is as after a start that adopts: what was holds, and a failure has its retries.
    assert play(checker, "--+") == ["2 of 3", "down after 3", "up"]
    assert checker.on_silence(checker.due + 20) == []
    assert checker.on_silence(checker.due + 21) == [CheckSilent(31)]


def test_what_the_director_cannot_probe_is_unknown_in_the_end() -> None:
    checker = Checker(SPEC, 0)
    play(checker, "+---")
    assert checker.state is State.DOWN
    reported = []
    for _ in range(20):
        play(checker, "!")
        reported += checker.on_silence(checker.due)
    assert len(reported) == 1
    assert (checker.state, checker.up) == (State.UNKNOWN, False)
    assert play(checker, "+") == ["up"]


def test_silence_is_unknown_in_the_end_where_there_were_answers() -> None:
    for before, silent in (("+", True), ("", False)):
        checker = Checker(SPEC, 0)
        play(checker, before)
        reported = []
        for _ in range(5):
            play(checker, "?")
            reported += checker.on_silence(checker.due)
        assert bool(reported) is silent
        assert checker.up


def test_a_check_that_never_ran_is_reported() -> None:
    checker = Checker(SPEC, 5)
    assert checker.on_silence(35) == []
    assert checker.on_silence(36) == [CheckSilent(31)]


def test_a_long_probe_is_no_silence() -> None:
    checker = Checker(replace(SPEC, connect_timeout=60), 0)
    assert checker.on_silence(180) == []
    assert checker.on_silence(181) == [CheckSilent(181)]


def test_to_wait_before_a_retry_is_no_silence() -> None:
    checker = Checker(replace(SPEC, delay_before_retry=40), 0)
    play(checker, "+-")  # at 0 and 10
    assert checker.due == 50
    assert checker.on_silence(50) == []
    assert play(checker, "--") == ["2 of 3", "down after 3"]


def test_a_check_that_is_to_ask_more_often_was_not_silent_before() -> None:
    checker = Checker(replace(SPEC, delay_loop=60), 0)
    play(checker, "+")
    checker.follow(SPEC, 50)
    assert checker.on_silence(55) == []
    assert checker.on_silence(181) != []
    play(checker, "+")
    assert checker.on_silence(checker.due + 21) != []


def test_the_first_probe_waits_its_turn_among_many() -> None:
    checker = Checker(SPEC, 1, phase=0.25)
    checker.defer(5, whole=True)
    play(checker, "+")
    assert checker.due == 15
    with pytest.raises(IllegalTransitionError, match="has started already"):
        checker.defer(20, whole=True)
    checker = Checker(SPEC, 1, phase=0.25)
    checker.defer(0.5, whole=False)
    assert checker.due == 1
    play(checker, "+")
    assert checker.due == 3.5


def test_illegal_inputs_change_nothing() -> None:
    checker = Checker(SPEC, 5)
    with pytest.raises(IllegalTransitionError, match="no probe is running"):
        checker.on_result(BAD, 6)
    assert (checker.state, checker.due, checker.last) == (State.UNKNOWN, 5, None)
    checker.on_start(6)
    with pytest.raises(IllegalTransitionError, match="is running already"):
        checker.on_start(7)
    with pytest.raises(IllegalTransitionError, match="before its probe's start"):
        checker.on_result(BAD, 5)
    assert checker.in_flight
    assert checker.up
    checker.on_result(OK, 6)
    assert checker.due == 16
    assert checker.last == OK


@pytest.mark.parametrize(
    ("delay_loop", "now", "due"), [(4, 0, 4), (4, 5, 7), (4, 11, 10), (10, 5, 10), (60, 5, 10)]
)
def test_follow_takes_the_new_times(delay_loop: float, now: float, due: float) -> None:
    checker = Checker(SPEC, 0)
    play(checker, "+")
    checker.follow(replace(SPEC, delay_loop=delay_loop), now)
    assert (checker.state, checker.due, checker.spec.delay_loop) == (State.UP, due, delay_loop)


def test_follow_lets_no_retry_wait_longer_than_it_is_to_now() -> None:
    checker = Checker(replace(SPEC, delay_before_retry=600), 0)
    play(checker, "+-")  # at 0 and 10
    checker.follow(replace(SPEC, delay_before_retry=600, delay_loop=2), 11)
    assert checker.due == 610
    checker.follow(SPEC, 11)
    assert checker.due == 13


def test_follow_keeps_a_probe_in_flight_and_the_failures() -> None:
    checker = Checker(SPEC, 0)
    play(checker, "+-")
    checker.on_start(13)
    checker.follow(replace(SPEC, retry=1), 13)
    assert checker.in_flight
    assert checker.failed == 1
    assert checker.on_result(BAD, 14) == [CheckDown(BAD, 2)]


@pytest.mark.parametrize("alpha", [False, True])
def test_alpha_that_a_reload_changes_before_the_first_result_leaves_the_server_as_it_is(
    *, alpha: bool
) -> None:
    checker = Checker(replace(SPEC, alpha=alpha), 0)
    checker.follow(replace(SPEC, alpha=not alpha), 0)
    assert checker.up is not alpha


def test_follow_refuses_another_target() -> None:
    with pytest.raises(IllegalTransitionError, match="does not continue"):
        Checker(SPEC, 0).follow(replace(SPEC, port=81), 0)


@settings(deadline=None)  # a loaded machine is no failure
@given(
    alpha=st.booleans(),
    prior=st.none() | st.booleans(),
    retry=st.integers(0, 3),
    results=st.lists(st.sampled_from((OK, BAD, BROKEN, NOTHING))),
)
def test_effects_alternate_and_agree_with_the_state(
    alpha: bool, prior: bool | None, retry: int, results: list[ProbeResult]
) -> None:
    checker = Checker(replace(SPEC, alpha=alpha, retry=retry), 0, prior=prior)
    up = checker.up
    for result in results:
        now = checker.due
        checker.on_start(now)
        effects = checker.on_result(result, now + 1)
        assert len(effects) <= 1
        for effect in effects:
            if isinstance(effect, CheckUp | CheckDown):
                assert isinstance(effect, CheckUp) is not up
                up = not up
            if isinstance(effect, CheckDown):
                assert 1 <= effect.attempts <= 1 + retry
        assert checker.up is up
        assert now < checker.due < inf
        assert checker.failed <= retry


@settings(deadline=None)  # a loaded machine is no failure
@given(
    alpha=st.booleans(),
    prior=st.none() | st.booleans(),
    damping=st.sampled_from((None, (1, 100.0))),
    results=st.lists(st.sampled_from((OK, OK, OK, BAD, BROKEN, NOTHING))),
)
def test_a_confirmed_result_leaves_the_same_state_as_any_other(
    alpha: bool, prior: bool | None, damping: tuple[int, float] | None, results: list[ProbeResult]
) -> None:
    spec = replace(SPEC, alpha=alpha, damping=damping)
    short_way, long_way = (Checker(spec, 0, prior=prior, phase=0.5) for _ in range(2))
    for result in results:
        now = long_way.due
        for checker in (short_way, long_way):
            checker.on_start(now)
        effects = long_way.on_result(result, now + 1)
        if short_way.confirm(result, now + 1):
            assert effects == []
        else:
            assert short_way.on_result(result, now + 1) == effects
        for name in Checker.__slots__:
            assert getattr(short_way, name) == getattr(long_way, name), name


def test_a_script_or_file_may_change_the_weight_so_it_is_not_confirmed() -> None:
    for spec in (
        replace(SPEC, kind=CheckKind.MISC, script=ScriptRun(("/bin/true",), dynamic=True)),
        replace(SPEC, kind=CheckKind.FILE, file=FileNumber("/n")),
    ):
        checker = Checker(spec, 0)
        play(checker, "+")
        checker.on_start(checker.due)
        assert not checker.confirm(OK, 30)
        assert checker.in_flight


@pytest.mark.parametrize(("prior", "result"), [(True, OK), (False, BAD), (False, OK)])
def test_an_early_probe_leaves_the_schedule_as_it_is(prior, result) -> None:
    checker = Checker(replace(SPEC, delay_loop=10), 0, prior=prior)
    checker.on_start(0)
    checker.on_result(OK if prior else BAD, 0)
    assert checker.may_start_early
    checker.start_early(3)
    checker.on_start(checker.due)
    checker.on_result(result, 3.5)
    assert (checker.started, checker.due) == (3, 10)


def test_no_probe_starts_early_with_damping() -> None:
    checker = Checker(replace(SPEC, damping=(2, 60)), 0)
    play(checker, "+")
    assert not checker.may_start_early


def test_no_probe_starts_early_amid_the_retries() -> None:
    checker = Checker(replace(SPEC, retry=2, delay_before_retry=30), 0, prior=True)
    checker.on_start(1)
    checker.on_result(replace(BAD, errno=errno.ECONNREFUSED), 1)
    assert (checker.due, checker.may_start_early) == (31, False)
