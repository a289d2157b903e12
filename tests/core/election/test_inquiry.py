"""When a director asks its peers, and which of them get answers."""

from math import inf

import pytest
from msgspec import msgpack
from support.vrrp.elector import FATAL, IMPAIRING, SECOND, Elector, elected
from support.vrrp.machine_shorthand import HIGH, KEY, LOW, START

from lvskeeper.core.election.effects import NeedServices, SendMessage
from lvskeeper.core.vrrp.states import HANDOVER
from lvskeeper.core.vrrp.wire.peer_message import QUESTION, PeerMessage
from lvskeeper.core.vrrp.wire.readiness import Answer, Question, Services, numbers_of


def test_a_healthy_director_sends_only_adverts_and_sets_no_timer():
    lb = elected()
    assert (lb.sent(Question), lb.election.wake_at, lb.instance.standing) == ([], inf, None)


def test_an_impaired_director_asks_at_once_and_then_each_second():
    lb = elected().track(IMPAIRING)
    assert [question.with_services for question in lb.sent(Question)] == [False]
    lb.run(0.5).answer(problem="is impaired", impaired=True)
    assert len(lb.run(2).sent(Question)) == 2


def test_a_director_in_fault_does_not_ask():
    assert not Elector().track(FATAL).hand_over().sent(Question)


def test_a_master_does_not_ask_because_of_a_reason_to_wait():
    assert not elected().problem().sent(Question)


def test_an_answer_keeps_the_positions_that_release_1_0_0_reads():
    (sent,) = Elector().receive(Question(7)).take(SendMessage)
    serial, _, _, priority, problem, unused, services, condition, *_ = msgpack.decode(
        sent.message.content
    )
    assert (serial, priority, problem, unused, services) == (7, 100, "", False, None)
    assert condition[1] == 100


def test_a_peer_is_asked_once_for_its_services():
    lb = Elector((KEY, SECOND))
    assert not [*lb.election.query_services([KEY], lb.now)]
    lb.answer().answer(SECOND)
    need, sent = lb.election.query_services([KEY, SECOND], lb.now)
    assert (need, sent.message.kind) == (NeedServices(), QUESTION)


def test_a_master_that_could_hand_back_asks_for_services_every_two_seconds():
    lb = elected().hand_over()
    rounds = [lb.answer().run(1).sent(Question) for _ in range(3)]
    assert [sum(it.with_services for it in sent) for sent in rounds] == [1, 0, 1]


def test_services_are_not_asked_for_without_a_role_to_hand_back():
    assert not Elector().hand_over().answer().run(1).take(NeedServices)
    assert not elected().hand_over(leave=True).answer(impaired=True).run(1).take(NeedServices)
    assert not elected().hand_over().answer(problem="fails").run(1).take(NeedServices)


def test_services_that_come_with_one_instance_count_for_all_at_once():
    lb = elected(KEY, SECOND).hand_over().serve().answer()
    assert lb.answer(SECOND, services=Services.of(())).instance.faults == {HANDOVER}


@pytest.mark.parametrize(("delay", "counts"), [(4, True), (6, False)])
def test_only_an_answer_to_a_recent_question_counts(delay, counts):
    lb = Elector()
    lb.election.follow(lb.router, {KEY: [LOW]})
    serial = lb.serial()
    lb.run(1).serial()
    lb.run(delay - 1).answer(serial=serial, excluded=numbers_of([LOW]))
    assert bool(lb.election.answers(KEY, lb.now)) is counts
    assert bool(lb.election.known_peers(KEY)) is counts


def test_an_answer_to_the_question_of_another_director_does_not_count():
    lb = Elector()
    assert not lb.answer(serial=lb.serial() + 100).election.answers(KEY, lb.now)


def test_an_answer_expires():
    lb = Elector().answer(lowered=5)
    assert [lb.election.greatest_loss([KEY], START + age) for age in (3, 4)] == [5, None]


def test_too_many_peers_do_not_displace_the_first_ones():
    lb = Elector().answer()
    for number in range(20):
        lb.answer(source=bytes([10, 0, 0, number]))
    answers = lb.answer(lowered=5).election.answers(KEY, lb.now)
    assert (len(answers), answers[HIGH].condition.lowered) == (16, 5)


def test_too_many_askers_do_not_displace_the_first_ones():
    lb = Elector()
    for number in (*range(20), 0):
        lb.receive(Question(number), sender=bytes([number]))
    assert [answer.serial for answer in lb.sent(Answer)] == [*range(16), 0]


def test_a_peer_gets_each_change_for_some_seconds_after_its_question():
    lb = Elector()
    lb.ask()
    assert len(lb.problem().run(4, master=200).sent(Answer)) == 1
    assert not lb.problem("").sent(Answer)


def test_only_a_question_for_services_waits_for_the_ipvs_process():
    lb = Elector()
    lb.ask()
    assert not lb.serve().sent(Answer)
    assert lb.receive(Question(8, True)).take(object) == [NeedServices()]
    assert [answer.services.count for answer in lb.serve("web").sent(Answer)] == [1]


def test_a_removed_instance_answers_no_question():
    lb = Elector().receive(Question(8, True))
    lb.remove_instances()
    assert not lb.serve().receive(Question(9)).sent(Answer)


def test_its_own_and_unreadable_questions_are_ignored():
    lb = Elector()
    assert not lb.receive(Question(1), sender=b"own").sent(Answer)
    assert not lb.election.on_message(KEY, PeerMessage(QUESTION, b"peer", b"?"), HIGH, lb.now)


def test_a_master_with_other_addresses_is_asked_rarely_once_it_has_answered():
    lb = Elector()

    def asks_after(seconds):
        return bool(lb.election.on_stranger(KEY, HIGH, lb.run(seconds).now))

    assert not asks_after(0)  # without excluded addresses, no answer could make it a peer
    lb.election.follow(lb.router, {KEY: [LOW]})
    assert [*map(asks_after, (0, 0.25, 0.5))] == [True, False, True]
    lb.answer(excluded=numbers_of([HIGH]))
    assert not asks_after(1)
    assert not lb.election.known_peers(KEY)


def test_a_reload_forgets_the_peers_of_removed_instances_only():
    lb = elected().answer(services=Services.of(()))
    services = lb.election._inquiry.services
    lb.election.follow(lb.router, {})
    assert lb.election.answers(KEY, lb.now).keys() == services.keys() == {HIGH}
    lb.remove_instances()
    assert lb.election.answers(KEY, lb.now) == services == {}
