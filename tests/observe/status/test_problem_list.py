"""Each kind of problem in each view, and what it costs clients."""

import html
import json
import re

import pytest
from prometheus_client.parser import text_string_to_metric_families
from support.observe import problem_cases as made
from support.observe.problem_cases import after, cases

from lvskeeper.cli.commands import explain
from lvskeeper.cli.commands.status import PARTS
from lvskeeper.cli.top_app import head_text
from lvskeeper.doctor.daemon import running
from lvskeeper.doctor.findings import Grade
from lvskeeper.observe.metrics.exposition import expose
from lvskeeper.observe.metrics.metric import Facts
from lvskeeper.observe.page.history import History
from lvskeeper.observe.page.page import render_page
from lvskeeper.observe.page.services import Choice
from lvskeeper.observe.problem_kinds import TO_DOCTOR, Cost, ProblemKind
from lvskeeper.observe.status.problem_text import MAX_PROBLEMS, briefly, problem_lines
from lvskeeper.observe.status.text import SECTIONS, render_status
from lvskeeper.observe.views.public import public


def explained(snapshot, output, capsys):
    explain.explain_problems(snapshot, output)
    return capsys.readouterr().out


def test_a_healthy_director_has_no_problem():
    for snapshot, role in ((after(), "MASTER"), (after(made.follows), "BACKUP")):
        assert snapshot.problems == ()
        first = render_status(snapshot, snapshot.daemon.taken).partition("\n")[0]
        assert first == f"lb1: {role}; 1 service up; 2 of 2 real servers up; no problem"


@pytest.mark.parametrize("kind", ProblemKind, ids=lambda kind: kind.value)
def test_each_view_shows_each_kind(kind, capsys):
    snapshot = cases()[kind]
    now, problem = snapshot.daemon.taken, snapshot.problems[0]
    assert (problem.kind, problem.cost) == (kind, kind.cost)

    page = render_page(public(snapshot), History(), Choice()).decode()
    page = html.unescape(re.sub("<[^>]*>", "", re.sub("</?code>", "`", page)))
    for text in (render_status(snapshot, now), explained(snapshot, "text", capsys), page):
        for part in (problem.text, problem.cause, problem.effect, problem.remedy):
            assert part in text
    assert problem.text in head_text(snapshot, 3)
    assert problem.text in briefly(snapshot.problems)
    assert json.loads(explained(snapshot, "json", capsys))["problems"][0]["kind"] == kind.value

    finding = next(running(snapshot))
    assert problem.text in finding.text
    assert finding.verdict is (
        Grade.PROBLEM if kind.is_defect or kind.cost is Cost.OUTAGE else Grade.WARNING
    )

    families = text_string_to_metric_families(expose(Facts(public(snapshot), now, {})).decode())
    (family,) = (family for family in families if family.name == "lvskeeper_problems")
    labels = {"kind": kind.value, "subject": problem.subject, "cost": kind.cost.value}
    assert labels in [sample.labels for sample in family.samples]


def test_each_kind_has_its_own_meaning_and_a_step_that_does_more_than_point_elsewhere():
    assert len({kind.meaning for kind in ProblemKind} - {""}) == len(ProblemKind)
    only_points = re.compile(r"((Run|See|Read the cause in) `[^`]*`[^.,;:]*(, or in .*)?\.)?")
    steps = {kind.value: kind.step.removesuffix(TO_DOCTOR) for kind in ProblemKind}
    assert [label for label, step in steps.items() if only_points.fullmatch(step)] == []


@pytest.mark.parametrize("kind", [kind for kind in ProblemKind if kind.is_explained], ids=str)
def test_the_proposed_explanation_exists_and_shows_the_problem(kind):
    snapshot = cases()[kind]
    problem = snapshot.problems[0]
    what, name = re.search(r"`lvskeeper explain (\w+) (.*?)`", kind.step).groups()
    (found,) = explain.explanations(
        snapshot, what, name.format(problem.subject), snapshot.daemon.taken
    )
    assert problem.text in str(found)


def test_a_service_that_is_down_only_on_the_backup_is_no_outage():
    snapshot = after(made.all_servers_fail, made.follows)
    assert {problem.cost for problem in snapshot.problems} == {Cost.RISK}
    assert "Not all clients" not in render_status(snapshot, snapshot.daemon.taken)


def test_an_overview_names_the_command_for_the_other_problems():
    problems = cases()[ProblemKind.SERVER_DOWN].problems * (MAX_PROBLEMS + 2)
    *_, last = problem_lines(problems)
    assert last == "and 2 more: `lvskeeper explain` lists all problems"


@pytest.mark.parametrize("announce", [True, False])
def test_a_lost_quorum_that_removes_the_address_is_a_service_that_is_down(announce):
    alone = made.with_router(after(), instances=())
    snapshot = made.with_service(alone, quorum=False, announce=announce, devices={})
    assert [problem.kind for problem in snapshot.problems] == [ProblemKind.SERVICE_DOWN]
    assert "0 of 1 service up" in render_status(snapshot, snapshot.daemon.taken)


def test_servers_whose_checks_pause_are_no_problem():
    snapshot = after(made.all_servers_fail, made.follows)
    assert made.with_service(snapshot, suspends=True, devices={}).problems == ()


def test_each_tracked_object_that_lowers_the_priority_is_a_problem():
    (problem,) = after(made.script_fails).problems
    assert (problem.kind, problem.cause) == (ProblemKind.TRACKER_FAILS, "")


def test_status_can_show_each_table_alone():
    assert set(SECTIONS) <= set(PARTS)
