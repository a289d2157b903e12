"""When a backup does not take over, and what it logs about that."""

import pytest
from support.vrrp.elector import DISK, FATAL, WEIGHTED, Elector, elected
from support.vrrp.machine_shorthand import HIGH, KEY

from lvskeeper.core.election.effects import ProbeAddress, WaitExpired, Waits
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Apply
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.states import MUTE, State
from lvskeeper.core.vrrp.tracking.priority import HEALTHY
from lvskeeper.core.vrrp.wire.readiness import UNASKED, Answer


def reasons(lb):
    return [wait.reason for wait in lb.take(Waits)]


def test_a_wait_is_logged_once_when_vrrp_would_take_over_and_again_for_a_new_reason():
    lb = Elector().problem()
    assert not reasons(lb.run(2, master=50))
    assert reasons(lb.run(4, master=50)) == [DISK]
    assert reasons(lb.problem("it is hot")) == ["it is hot"]
    assert not lb.problem("").take((Waits, WaitExpired))


def test_an_order_is_logged_when_it_remains_as_the_only_reason():
    lb = Elector().problem().hand_over().run(5, master=50).problem("")
    assert reasons(lb) == [DISK, "it is handed over"]


def test_a_backup_of_a_stronger_master_shows_no_wait():
    lb = Elector().problem().run(5, master=200)
    assert lb.election.wait_of(KEY, lb.now) == ""


def test_a_wait_that_expires_is_logged_once_and_ends_in_a_take_over():
    lb = Elector().lack_orders()
    assert not lb.run(59, master=50).take(WaitExpired)
    assert lb.run(3, master=50).take(WaitExpired) == [WaitExpired(KEY, "orders")]
    assert lb.instance.state is State.MASTER


def test_a_wait_expires_silently_if_the_backup_stays_anyway():
    assert not Elector().lack_orders().run(61, master=200).take(WaitExpired)
    lb = Elector().lack_orders().hand_over().run(61, master=50)
    lb.election.set_orders({})
    assert not lb.take(WaitExpired)


def with_full_table():
    lb = Elector()
    lb.election.set_conntrack_full(is_full=True)
    return lb.settle()


def test_a_full_table_takes_over_after_three_unanswered_probes():
    lb = with_full_table().run(4)
    assert lb.take((ProbeAddress, Waits)) == [ProbeAddress(KEY)] * 3
    assert lb.instance.state is State.MASTER


def test_an_answered_probe_delays_the_take_over_once():
    lb = with_full_table().run(3.65)
    lb.election.on_probe_answer(KEY)
    reason = "its conntrack table is full, and another machine has the address"
    assert lb.run(0.5).take((ProbeAddress, Waits)) == [ProbeAddress(KEY), Waits(KEY, reason)]
    assert lb.election.wait_of(KEY, lb.now) == reason
    assert not reasons(lb.run(1))
    assert lb.instance.state is State.MASTER


def test_a_fault_ends_the_wait_in_the_status():
    lb = with_full_table()
    lb.election.on_probe_answer(KEY)
    assert lb.run(4).track(FATAL).election.wait_of(KEY, lb.now) == ""


def test_only_a_take_over_that_is_due_and_has_not_begun_is_delayed():
    lb = with_full_table()
    assert not lb.election.on_due(KEY, lb.now)
    due = lb.router.deadline()
    lb.router.on_timer(due)
    lb.router.on_timer(due)
    assert lb.instance.installing
    assert not lb.election.on_due(KEY, due)
    lb.router.on_timer(due)
    assert not lb.election.on_due(KEY, due + 1)


@pytest.mark.parametrize(("flapping", "state"), [("", State.MASTER), ("flaps", State.BACKUP)])
def test_an_owner_on_a_flapping_link_gives_the_new_master_time_to_answer(flapping, state):
    lb = elected(priority=255).track(FATAL).run(2)
    lb.election.set_flapping(KEY, flapping)
    assert lb.track(FATAL, HEALTHY).run(0.05).instance.state is state


def muted(lb):
    lb.election.set_mute(KEY, is_mute=True)
    return lb


def test_only_a_master_that_cannot_send_yields_to_a_weaker_one():
    lb = elected()
    assert not lb.election.on_advert(KEY, HIGH, 90)
    assert lb.election.defends(KEY)
    assert not muted(lb).election.on_advert(KEY, HIGH, 0)
    assert lb.election.on_advert(KEY, HIGH, 90) == [Apply(KEY, ev.Faulted(MUTE))]
    assert not muted(Elector()).election.on_advert(KEY, HIGH, 90)


def test_a_mute_master_defends_its_addresses_only_against_a_failed_one():
    election = muted(elected()).election
    assert not election.defends(KEY)
    assert not election.on_advert(KEY, HIGH, 0)
    assert not election.defends(KEY)
    assert not election.on_advert(KEY, HIGH, 1)
    assert election.defends(KEY)
    election.on_advert(KEY, HIGH, 90)
    assert not election.defends(KEY)


def test_a_mute_director_competes_again_while_the_other_master_fails():
    lb = muted(elected())
    for priority, faults in ((90, {MUTE}), (1, set()), (90, {MUTE})):
        lb.advert(priority)
        assert (lb.instance.state, lb.instance.faults) == (State.BACKUP, faults)


@pytest.mark.parametrize(("healthy", "faults"), [(70, {MUTE}), (90, set())])
def test_a_mute_master_believes_an_introduction(healthy, faults):
    lb = muted(elected())
    lb.advert(70)
    assert not lb.instance.faults
    lb.receive(
        Answer(UNASKED, "lb2", 0, 70, "", False, None, Condition(), healthy_priority=healthy)
    )
    assert lb.instance.faults == faults


def test_a_director_introduces_itself_only_when_it_replaces_another_master():
    assert Elector().run(4).sent(Answer) == []
    lb = Elector().track(WEIGHTED).run(2, master=150)
    assert lb.sent(Answer) == []
    (sent,) = lb.run(5).sent(Answer)
    assert (sent.serial, sent.priority, sent.healthy_priority) == (UNASKED, 80, 100)


def test_a_master_introduces_itself_once_a_second_at_most():
    lb = elected()
    sent = [len(lb.election.introduce(KEY, lb.now + later)) for later in (0, 0.9, 1)]
    assert sent == [1, 0, 1]


def test_a_priority_without_weights_needs_no_introduction():
    lb = elected(tracks=(FATAL,))
    assert lb.election.introduce(KEY, lb.now) == []


def test_a_master_that_can_send_again_no_longer_yields():
    election = muted(elected()).election
    election.set_mute(KEY, is_mute=False)
    assert not election.on_advert(KEY, HIGH, 90)
