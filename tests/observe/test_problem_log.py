"""The log follows the list of problems, and drift that returns is one of them."""

import io
import random

import msgspec
import pytest
from msgspec.structs import replace
from support.observe import problem_cases as made
from support.observe.log_reader import problems_in, problems_of
from support.observe.problem_cases import after, cases

from lvskeeper.observe.events.catalogue import catalogue
from lvskeeper.observe.events.event import Level
from lvskeeper.observe.events.event_ring import Entry
from lvskeeper.observe.logs.render import LogFormat, event_fields, make_emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.problems import drift
from lvskeeper.observe.problems.log import CONFIRM_DELAY, MAX_LINES, ProblemLog
from lvskeeper.observe.views.public import public
from lvskeeper.observe.views.snapshot import RoleView


class Followed:
    def __init__(self):
        self.log, self.now, self.lines = ProblemLog(), 0.0, []

    def show(self, snapshot, seconds=CONFIRM_DELAY):
        self.now += seconds
        self.lines += self.log.update(snapshot, self.now)

    def settle(self, snapshot):
        """Return the new lines of as many lists as the supervisor would make."""
        before = len(self.lines)
        self.show(snapshot)
        for _ in range(20):
            if self.log.is_behind:
                self.show(snapshot)
        return self.lines[before:]

    def known(self):
        return problems_in((line.NAME, event_fields(line)) for line in self.lines)


@pytest.mark.parametrize("kind", Kind)
def test_each_kind_has_one_line_at_its_beginning_and_one_at_its_end(kind):
    followed, snapshot = Followed(), cases()[kind]
    problem = snapshot.problems[0]
    began, ended = (
        [line for line in followed.settle(shown) if line.kind == kind]
        for shown in (snapshot, after())
    )
    assert [line.NAME for line in began + ended] == ["problem_began", "problem_ended"]
    for line in began + ended:
        assert (line.subject, line.cost) == (problem.subject, kind.cost.value)
        assert line.remedy == problem.remedy
    assert began[0].level is (Level.ERROR if began[0].cost == "outage" else Level.WARNING)


@pytest.mark.parametrize("seed", range(50))
def test_a_reader_ends_with_the_list_whatever_came_before(seed):
    rng, followed = random.Random(seed), Followed()
    snapshots = [after(), *cases().values()]
    for _ in range(5):
        for snapshot in rng.choices(rng.sample(snapshots, 4), k=rng.randrange(30)):
            followed.show(snapshot, rng.choice([0.01, 0.5, 1, 30]))
        last = rng.choice([found for found in snapshots if not found.silent])
        followed.settle(last)
        assert followed.known() == problems_of(last)
        assert not followed.log.is_behind


def test_a_log_of_warnings_has_the_end_of_a_problem_too():
    followed, stream = Followed(), io.StringIO()
    emit = make_emit("supervisor", LogFormat.KEYVALUE, Level.WARNING, stream)
    for line in followed.settle(cases()[Kind.SERVER_DOWN]) + followed.settle(after()):
        emit(line)
    assert "<5>problem_ended role=supervisor kind=server_down" in stream.getvalue()


def test_a_new_process_gets_time_to_find_the_problems_again():
    followed, young = Followed(), RoleView("director", 9, 16.0, 0.1, deaths=1)
    followed.settle(cases()[Kind.SERVER_DOWN])
    assert followed.settle(made.with_daemon(after(), roles=(young,))) == []


def test_one_list_is_no_reason_for_a_line():
    followed = Followed()
    followed.show(cases()[Kind.ADDRESS_MISSING])
    assert followed.settle(after()) == []


def test_a_take_over_turns_a_risk_into_an_outage():
    followed = Followed()
    followed.settle(after(made.all_servers_fail, made.follows))
    (line,) = followed.settle(after(made.all_servers_fail))
    assert (line.NAME, line.kind, line.level) == ("problem_began", "service_down", Level.ERROR)


def test_the_problems_of_a_silent_process_do_not_end():
    followed = Followed()
    followed.settle(cases()[Kind.SERVER_DOWN])
    lines = followed.settle(cases()[Kind.PROCESS_SILENT])
    assert [(line.NAME, line.kind) for line in lines] == [("problem_began", "process_silent")]


def test_many_problems_come_in_parts_and_all_come():
    many = tuple(Problem.of(Kind.SERVER_DOWN, str(n), "down") for n in range(3 * MAX_LINES))
    followed, snapshot = Followed(), replace(after(), problems=many)
    followed.show(snapshot)
    followed.show(snapshot)
    assert len(followed.lines) == MAX_LINES
    followed.settle(snapshot)
    assert followed.known() == problems_of(snapshot)


def test_neither_the_log_nor_a_listener_shows_the_output_of_a_script():
    snapshot = after(made.follows, made.script_fails)
    (track,) = snapshot.router.instances[0].tracks
    failed = replace(track, failure="exit status 1", output="password swordfish\n")
    snapshot = made.with_instance(snapshot, tracks=(failed,))
    assert "swordfish" in snapshot.problems[0].cause
    assert "swordfish" not in str((public(snapshot), Followed().settle(snapshot)))


def repaired_at(*moments):
    watch = drift.ReturningDrift()
    for at in moments:
        fields = msgspec.Raw(b'{"repaired": "add service"}')
        watch.note(Entry(1, "director", 0.0, at, "warning", "drift_repaired", fields))
    return watch


@pytest.mark.parametrize(
    ("moments", "is_problem"),
    [((0, 5, 10), True), ((0, 600, 1200), True), ((0, 5), False), ((0, 1, 2, 3), False),
     ((0, 3600, 7200), False), (range(9), True)],
)  # fmt: skip
def test_repairs_are_a_problem_only_in_a_row(moments, is_problem):
    assert any(repaired_at(*moments).problems(moments[-1])) is is_problem


@pytest.mark.parametrize("gap", [5, 600])
def test_drift_lasts_over_its_pauses_and_then_ends(gap):
    watch = repaired_at(0, gap, 2 * gap)
    assert any(watch.problems(3.5 * gap))
    assert not any(watch.problems(4 * gap + drift.MIN_QUIET + 1))


def test_the_events_of_drift_exist_and_name_its_problem():
    named = {it.NAME: it for it in catalogue() if Kind.DRIFT_RETURNS in it.PROBLEMS}
    assert named.keys() == drift.SUBJECTS.keys()
    assert all(
        field in named[name].__struct_fields__ for name, (_, field) in drift.SUBJECTS.items()
    )
