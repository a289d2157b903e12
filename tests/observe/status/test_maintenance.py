"""Planned work is no fault, and a playbook can ask whether a director is ready."""

import pytest
from msgspec.structs import replace
from support.observe import problem_cases as cases
from support.observe.problem_cases import DRAINED, after, with_server, with_service

from lvskeeper.observe.status.readiness import obstacles
from lvskeeper.observe.views.director import HandoverView


def kinds(snapshot):
    return [problem.kind.value for problem in snapshot.problems]


def test_a_drained_server_that_is_down_is_a_risk_only_without_another_spare():
    snapshot = with_server(after(cases.server_fails), override=DRAINED)
    assert kinds(snapshot) == ["no_spare"]
    servers = snapshot.director.virtual_servers[0].servers
    assert kinds(with_service(snapshot, servers=(*servers, servers[1]))) == []


def test_a_server_with_an_ordered_weight_must_still_work():
    order = replace(DRAINED, kind="weight", weight=5)
    assert kinds(with_server(after(cases.server_fails), override=order)) == ["server_down"]


@pytest.mark.parametrize("is_up", [True, False])
def test_an_outage_names_the_order_if_its_end_would_help(is_up):
    snapshot = with_server(after(cases.all_servers_fail), override=DRAINED, up=is_up)
    assert ("lvskeeper undrain" in snapshot.problems[0].remedy) is is_up


@pytest.mark.parametrize(
    ("step", "is_ready"),
    [
        (cases.follows, True),
        (cases.server_fails, True),
        (cases.all_servers_fail, False),
        (cases.script_fails, False),
        (cases.link_fails, False),
        (cases.rival_stays, False),
    ],
)
def test_a_director_is_ready_unless_it_would_serve_worse(step, is_ready):
    assert (not [*obstacles(after(step))]) is is_ready


def test_a_backup_that_knows_no_master_is_not_ready_yet():
    assert "election" in next(obstacles(cases.with_instance(after(cases.follows), master="")))


def test_a_handover_is_an_obstacle_that_a_change_of_the_file_can_ignore():
    snapshot = cases.with_instance(after(cases.follows), handover=HandoverView(5, "root", ""))
    assert next(obstacles(snapshot)).endswith("[handed_over]")
    assert not [*obstacles(snapshot, ["handed_over"])]
