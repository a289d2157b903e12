"""The condition that a director publishes, and when it reviews that."""

from math import inf

import pytest
from support.vrrp.elector import (
    DISK,
    FATAL,
    IMPAIRING,
    SECOND,
    WEIGHTED,
    Elector,
    elected,
    resources,
)
from support.vrrp.machine_shorthand import KEY, LOW, OWN_IP

from lvskeeper.core.election.peers import Doubt
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Apply
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.wire.readiness import Answer, Question
from lvskeeper.units import NO_ADDRESS


def test_an_answer_names_the_director_and_its_present_source():
    lb = Elector()
    assert lb.ask().condition == Condition(OWN_IP, 100)
    for source, name in ((LOW, "lb1 (192.0.2.1)"), (NO_ADDRESS, "lb1 (no address)")):
        lb.apply([Apply(KEY, ev.SourceChanged(source))])
        lb.election.on_tracking()
        assert [answer.name for answer in lb.sent(Answer)] == [name]


def test_inputs_that_change_nothing_do_not_wake_the_director():
    lb = elected()
    lb.election.set_problem("disk", "")
    lb.election.set_resources(KEY, None, "")
    lb.election.set_flapping(KEY, "")
    lb.election.set_orders({})
    lb.election.leave([KEY])
    lb.election.on_tracking()
    lb.apply(lb.router.on_timer(lb.router.deadline()))
    assert lb.election.wake_at == inf


def test_a_review_without_news_adds_nothing_to_the_recording():
    assert len(Elector().problem().run(2).take(Apply)) == 1


def test_late_news_of_a_removed_instance_is_ignored():
    lb = elected().hand_over()
    lb.remove_instances()
    lb.election.set_flapping(KEY, "flaps")
    lb.election.set_mute(KEY, is_mute=True)
    assert not lb.run(2).election.mute
    assert not lb.election.is_handed_over(KEY)
    assert lb.election.resources(KEY) is None


def test_a_removed_instance_may_report_its_stop_before_the_election_follows():
    lb = elected().hand_over()
    lb.apply(lb.router.reload([], [], lb.now))
    assert lb.election.up_since(KEY) is None


def test_a_reload_keeps_an_order_and_sends_no_news():
    lb = elected().hand_over()
    lb.ask()
    lb.election.follow(lb.router, {})
    assert lb.election.is_handed_over(KEY)
    assert not lb.sent(Answer)


def test_a_reload_during_the_question_of_a_handover_keeps_the_own_condition():
    lb = elected()
    lb.election.follow(lb.router, {})
    assert lb.election.doubt(KEY, lb.now, lb.now) == Doubt(KEY)


def test_a_cancel_ends_an_order():
    lb = elected().hand_over()
    lb.election.set_orders({})
    assert not lb.election.is_handed_over(KEY)


def test_a_master_is_leaving_until_it_has_left():
    lb = elected().hand_over(leave=True).hand_over()
    assert lb.instance.standing.may_resign
    assert lb.ask().condition.leaving
    lb.advert(200)
    assert not lb.ask().condition.leaving
    assert not lb.instance.standing.may_resign


def test_a_master_that_stops_says_so_at_once():
    lb = elected()
    lb.ask()
    lb.election.stop([KEY])
    assert [answer.condition.able for answer in lb.sent(Answer)] == [False]


def test_a_new_failure_of_a_master_counts_twice_for_a_while():
    lb = elected().track(WEIGHTED)
    assert lb.ask().condition.lowered == 40
    assert lb.run(9).ask().condition.lowered == 20


def test_a_backup_waits_for_its_first_results():
    assert Elector(known=(FATAL, IMPAIRING)).ask().condition.waits


def test_a_master_never_waits():
    answer = elected().problem().ask()
    assert (answer.problem, answer.condition.waits) == ("", False)


def test_all_members_of_a_group_publish_its_resources_and_their_problem():
    lb = Elector((KEY, SECOND), grouped=True)
    lb.election.set_resources(KEY, resources(), DISK)
    answer = lb.ask(SECOND)
    assert (answer.resources, answer.problem) == (resources(), f"is not ready: {DISK}")


@pytest.mark.parametrize(
    ("master", "has_rival", "waits"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_a_flapping_link_counts_only_beside_a_master_with_clients(master, has_rival, waits):
    lb = Elector()
    lb.election.set_flapping(KEY, "its link flaps")
    assert lb.sent(Question)
    assert lb.answer(master=master, has_rival=has_rival).ask().condition.waits is waits


def test_a_handover_waits_for_a_peer_that_only_fetches_the_orders():
    lb = Elector().lack_orders()
    assert lb.ask().lacks_orders
    lb.election.set_lacking(connections=True, orders_at=None)
    assert not lb.ask().lacks_orders


def test_a_handover_does_not_wait_for_orders_that_would_change_nothing():
    unfit = Elector().track(FATAL), Elector().track(IMPAIRING), Elector().problem()
    for lb in (*unfit, Elector().hand_over(), elected()):
        assert not lb.lack_orders().ask().lacks_orders


def test_a_director_that_has_lost_priority_asks_only_while_a_peer_asks():
    assert not elected().track(WEIGHTED).sent(Question)
    assert not elected().receive(Question(7)).sent(Question)
    assert Elector().track(WEIGHTED).receive(Question(7)).sent(Question)


def test_the_fall_of_a_master_ends_although_no_peer_asks():
    lb = elected().track(WEIGHTED).run(10)
    assert lb.receive(Question(7)).sent(Answer)[0].condition.lowered == 20


@pytest.mark.parametrize("primary_only", [False, True])
def test_with_primary_only_an_order_gives_a_second_primary_nothing(primary_only):
    lb = elected(primary_only=primary_only).hand_over(leave=True, unchecked=True).answer()
    assert lb.election.is_handed_over(KEY)
    assert lb.ask().condition.handed_over is not primary_only
    assert (lb.instance.priority == 100) is primary_only


def test_with_primary_only_an_order_assumes_no_peer_for_an_impaired_master():
    lb = elected(primary_only=True).track(IMPAIRING).hand_over(leave=True, unchecked=True)
    assert (lb.instance.standing.peers, lb.instance.standing.may_resign) == ((), False)
