"""Problems that follow from several facts, and facts that are only one problem."""

import pytest
from msgspec.structs import replace
from support.observe import problem_cases as made
from support.observe.incidents import changed
from support.observe.problem_cases import after, cases, with_director

from lvskeeper.core.health.spec import Phase
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import Cost
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.explain_vrrp import explain_instance
from lvskeeper.observe.status.problem_text import verdict
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.public import public
from lvskeeper.observe.views.router import NotifyRunView, PeerView, TrackView


def kinds(snapshot):
    return [problem.kind for problem in snapshot.problems]


def test_no_master_among_joined_directors_is_an_outage():
    snapshot = cases()[Kind.NO_MASTER]
    assert verdict(snapshot, snapshot.problems).startswith("Not all clients are served")


@pytest.mark.parametrize("state", ["MASTER", "BACKUP", "INIT", ""])
def test_a_peer_that_serves_or_may_serve_prevents_that(state):
    assert Kind.NO_MASTER not in kinds(made.with_peer(after(made.link_fails), state))


def test_so_does_a_silent_director_or_a_master_that_is_not_joined():
    nobody = cases()[Kind.NO_MASTER]
    silent = replace(nobody.cluster, answers={"lb2": True, "lb3": False})
    assert Kind.NO_MASTER not in kinds(changed(nobody, cluster=silent))
    stranger = PeerView("192.0.2.9", 100, 5, 0.1)
    assert Kind.NO_MASTER not in kinds(made.with_instance(nobody, peers=(stranger,)))


def test_a_silent_peer_is_no_master_if_its_adverts_would_arrive():
    failed = after(
        made.script_fails, lambda it: it.wait(30), text=made.PLAIN.replace("weight -60", "")
    )
    alone = changed(failed, cluster=ClusterSummary({"lb2": False}, (), "lb1"))
    assert Kind.NO_MASTER in kinds(alone)
    assert Kind.NO_MASTER not in kinds(made.with_instance(alone, for_seconds=1.0))
    master = PeerView("192.0.2.3", 100, 5, 0.1)
    assert Kind.NO_MASTER not in kinds(made.with_instance(alone, peers=(master,)))


def test_a_backup_may_be_without_a_master_during_an_election():
    unheard = cases()[Kind.MASTER_UNKNOWN]
    assert kinds(made.with_instance(unheard, for_seconds=10.0)) == []
    assert kinds(made.with_instance(unheard, peers=(PeerView("192.0.2.9", 0, 5, 3.0),))) == []


def test_a_backup_that_waits_for_its_addresses_is_promised_no_take_over():
    waiting = made.with_instance(cases()[Kind.MASTER_UNKNOWN], moving="it waits for 192.0.2.100")
    changes = explain_instance(*waiting.router.instances, waiting.router).changes
    assert not any("it takes over in" in change for change in changes)


def test_a_server_whose_check_cannot_run_is_one_problem():
    down = cases()[Kind.SERVER_DOWN]
    (check,) = down.director.virtual_servers[0].servers[0].checks
    unrun = made.with_server(down, checks=(replace(check, phase=Phase.INTERNAL.value),))
    (problem,) = unrun.problems
    assert "cannot run" in problem.cause


def test_a_second_owner_is_listed_while_this_one_has_yielded():
    backup = after(made.follows)
    assert kinds(made.with_instance(backup, base=255, priority=255)) == []
    assert kinds(made.with_instance(backup, base=255, priority=254)) == [Kind.FILE_MISTAKE]


def test_a_full_conntrack_table_is_one_problem():
    full = (Problem.headed(Kind.TABLE_FULL, "no room", subject="conntrack"),)
    assert kinds(changed(after(), *full)) == [Kind.TABLE_FULL]
    counted = changed(cases()[Kind.CONNTRACK_FULL], *full)
    assert kinds(counted) == [Kind.CONNTRACK_FULL]


def test_a_check_that_cannot_run_hides_no_failure_of_another():
    unrun = TrackView("check a", well=False, weight=0, cannot_run=True)
    snapshot = made.with_router(
        after(), refusals=(Problem.headed(Kind.CHECK_CANNOT_RUN, "a cannot run", subject="a"),)
    )

    def with_tracks(*tracks):
        faults = {f"check failed ({track.name})": "CHECK" for track in tracks}
        return made.with_instance(
            snapshot, tracks=tracks, impairments=(*faults,), fault_kinds=faults
        )

    (problem,) = with_tracks(unrun).problems
    assert problem.text == "vrrp_check: a cannot run; so instance one is impaired"
    both = with_tracks(unrun, TrackView("check b", well=False, weight=0))
    assert kinds(both) == [Kind.UNHEALTHY_MASTER, Kind.CHECK_CANNOT_RUN]


def test_no_listener_gets_the_output_of_a_script_that_has_succeeded():
    snapshot = made.with_instance(
        after(),
        tracks=(TrackView("script a", well=True, weight=0, output="hunter2"),),
        notify_runs=(NotifyRunView("notify_master", "exit status 0", 1.0, "hunter2"),),
    )
    assert "hunter2" not in repr(public(snapshot))


@pytest.mark.parametrize("kind", [Kind.CONNTRACK_FULL, Kind.PORTS_RUN_OUT])
def test_a_lack_of_entries_or_ports_is_an_outage_once_clients_are_dropped(kind):
    def cost(snapshot):
        (problem,) = (it for it in snapshot.problems if it.kind is kind)
        return problem.cost

    snapshot = cases()[kind]
    near, full = (
        tuple(replace(pool, state=state) for pool in snapshot.director.pools)
        for state in ("nearly full", "exhausted")
    )
    assert cost(with_director(snapshot, pools=near)) is Cost.RISK
    assert cost(with_director(snapshot, pools=full, conntrack_drops=True)) is Cost.OUTAGE
