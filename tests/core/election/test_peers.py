"""Which peer may get the addresses in a handover."""

import pytest
from support.vrrp.elector import SECOND, WEIGHTED, Elector, elected, resources
from support.vrrp.machine_shorthand import KEY, LOW, START

from lvskeeper.core.election.peers import Doubt
from lvskeeper.core.vrrp.states import HANDOVER, State
from lvskeeper.core.vrrp.wire.readiness import Services, numbers_of_names

NONE = Services.of(())


@pytest.mark.parametrize(
    ("failed", "cause"),
    [("script ntp", None), ("script haproxy", "script haproxy"), ("", "a tracked object")],
)
def test_a_failure_here_excuses_only_the_same_failure_of_the_peer(failed, cause):
    numbers = numbers_of_names(filter(None, [failed]))
    lb = elected().track(WEIGHTED).serve()
    doubt = lb.answer(services=NONE, lowered=20, failures=failed, failed=numbers).doubt()
    expected = cause and f"has a lower priority, because {cause} has failed"
    assert (doubt and doubt.problem) == expected


def test_a_handover_needs_an_answer_after_the_command():
    lb = elected().serve().answer(services=NONE)
    assert lb.doubt() is None
    assert lb.run(1).doubt() == Doubt(KEY)


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"able": False, "problem": "is in FAULT: eth0"}, "is in FAULT: eth0"),
        ({"instance": 1}, "has other addresses"),
        ({"waits": True}, "is not ready to take over"),
        ({"handed_over": True}, "is handed over too, and is not master"),
    ],
)
def test_a_refusal_names_the_problem_of_the_peer(fields, problem):
    assert elected().serve().answer(services=NONE, **fields).doubt().problem == problem


def test_one_ready_peer_of_two_is_enough():
    assert elected().serve().answer().answer(source=LOW, services=NONE).doubt() is None


def test_a_refusal_names_what_would_break_connections():
    doubt = elected().serve("web", problem="no sync").answer(services=NONE).doubt()
    assert doubt == Doubt(KEY, "lb2", "", ["lb2 does not serve web", "no sync"])


def test_missing_services_do_not_hide_another_problem():
    doubt = elected().answer(impaired=True).doubt()
    assert doubt.problem == "is impaired"
    assert doubt.services == ["lb2 has not said which virtual servers it serves"]


@pytest.mark.parametrize(
    ("own", "other", "refused"),
    [
        (resources({1}), None, True),
        (resources({1}), resources({2}), True),
        (resources({1}), resources({1, 2}), False),
        (resources({1}), resources(), True),
        (resources(), None, False),
    ],
)
def test_a_peer_needs_all_resources_of_this_director(own, other, refused):
    lb = elected().serve()
    lb.election.set_resources(KEY, own, "")
    assert bool(lb.answer(services=NONE, resources=other).doubt()) is refused


def test_the_command_waits_for_new_lists_of_services_from_both_directors():
    lb = elected().serve().run(1).answer(services=NONE)
    assert not lb.election.have_services([KEY], lb.now, lb.now)
    assert lb.serve().answer().election.have_services([KEY], lb.now, lb.now)


def test_a_handed_over_master_hands_back_only_to_a_peer_with_its_services():
    lb = elected().hand_over().serve("web").answer(services=NONE)
    assert not lb.instance.faults
    assert lb.answer(services=Services.of(["web"])).instance.faults == {HANDOVER}


def test_a_peer_that_has_returned_the_role_twice_does_not_get_it_again():
    lb = elected().hand_over()
    for _ in range(2):
        lb.advert(200)
        lb.advert(0)
        lb.run(1)
    assert lb.instance.state is State.MASTER
    assert not lb.serve().answer(services=NONE).instance.faults


def test_a_forced_handover_does_not_test_the_peer_again():
    instance = elected().hand_over(leave=True).answer().instance
    assert instance.faults == {HANDOVER}
    assert [peer.is_refused for peer in instance.standing.peers] == [False]


def test_a_forced_handover_needs_no_answer():
    assert elected().hand_over(leave=True, unchecked=True).instance.faults == {HANDOVER}


def test_a_handed_over_backup_lets_another_backup_go_first_without_a_test():
    lb = Elector().hand_over().answer(source=LOW, priority=10)
    lb.advert(0)
    assert lb.run(0.8).instance.state is State.BACKUP


def test_a_sync_group_has_a_successor_only_as_a_whole():
    lb = elected(KEY, SECOND, grouped=True).answer().answer(SECOND, able=False)
    assert not lb.election.successors([KEY, SECOND], START, lb.now)
    assert lb.answer(SECOND).election.successors([KEY, SECOND], START, lb.now) == [KEY, SECOND]
    assert not lb.election.successors([KEY], START, lb.now), "the other has a script for its stop"
