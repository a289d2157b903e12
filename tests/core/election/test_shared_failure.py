"""A backup whose own tracker is about to fail leaves a live master alone."""

import pytest
from support.vrrp.elector import IMPAIRING, WEIGHTED, Elector, elected
from support.vrrp.machine_shorthand import HIGH, KEY, LOW, advert

from lvskeeper.core.election.effects import Recheck, Waits
from lvskeeper.core.election.shared_failure import MAX_DELAY, MIN_DELAY
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Apply
from lvskeeper.core.vrrp.states import Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import HEALTHY

SKEW = (256 - 100) / 256
RESOURCE = Fault(FaultKind.RESOURCE)


def offered(*doubted, **changes):
    """Return a backup whose master has just sent priority 0."""
    lb = Elector(**changes)
    lb.advert(255)
    for track in doubted:
        lb.election.set_doubt(track.id, is_doubted=True)
    lb.advert(0)
    return lb


def seconds_until_master(lb, master=None):
    """Return when it takes over; with *master*, such adverts arrive each second."""
    began = lb.now
    for step in range(1, 1000):
        if lb.run(0.01).instance.state is State.MASTER:
            return pytest.approx(lb.now - began, abs=0.11)
        if master and step % 100 == 0:
            lb.advert(master)
    return None


def test_only_a_doubt_of_weight_impaired_delays_the_take_over():
    assert seconds_until_master(offered()) == SKEW
    assert seconds_until_master(offered(WEIGHTED)) == SKEW
    assert seconds_until_master(offered(IMPAIRING), master=1) is None


def test_a_doubt_delays_it_only_while_the_master_may_be_alive():
    assert seconds_until_master(offered(IMPAIRING)) == 3
    alone = Elector()
    alone.election.set_doubt(IMPAIRING.id, is_doubted=True)
    assert seconds_until_master(alone) == 3 + SKEW


def test_the_wait_is_logged_once_and_ends_with_the_doubt():
    lb = offered(IMPAIRING).run(5, master=1)
    assert [wait.reason for wait in lb.take(Waits)] == ["script route seems to be failing here too"]
    lb.election.set_doubt(IMPAIRING.id, is_doubted=False)
    assert lb.run(MAX_DELAY + 0.001).instance.state is State.MASTER


def test_with_a_short_skew_time_it_waits_only_as_long_as_the_run_takes_and_logs_nothing():
    lb = offered(IMPAIRING, priority=254).run(0.01)
    assert lb.instance.state is State.BACKUP
    lb.election.set_doubt(IMPAIRING.id, is_doubted=False)
    assert lb.run(2 * MIN_DELAY).instance.state is State.MASTER
    assert not lb.take(Waits)


def test_a_reload_forgets_the_doubts():
    lb = offered(IMPAIRING)
    lb.election.follow(lb.router, {})
    assert seconds_until_master(lb) == SKEW


def test_a_backup_that_fails_after_the_offer_stays_backup():
    lb = offered().run(0.3).track(IMPAIRING).run(1.2)
    assert lb.run(10, master=1).instance.state is State.BACKUP


def test_a_backup_that_had_failed_before_the_last_advert_waits_only_for_the_end_of_the_offer():
    lb = Elector().track(IMPAIRING).run(0.5)
    lb.advert(150)
    lb.apply(lb.router.on(KEY, ev.Faulted(RESOURCE), lb.run(0.01).now))
    lb.advert(0)
    assert seconds_until_master(lb) == 2.5


@pytest.mark.parametrize(
    ("peer", "is_replaced"),
    [
        ({"able": False}, True),
        ({"able": False, "source": LOW}, False),
        ({"impaired": True}, False),
        ({}, False),
    ],
)
def test_a_master_in_fault_is_replaced_at_once_also_by_a_backup_that_has_just_failed(
    peer, is_replaced
):
    lb = offered().run(0.1).track(IMPAIRING).answer(**peer)
    assert (lb.run(1.5).instance.state is State.MASTER) is is_replaced


def test_a_backup_with_a_doubt_knows_that_it_outranks_an_impaired_master_and_still_waits():
    lb = Elector().problem().run(2, master=150)
    lb.election.set_doubt(IMPAIRING.id, is_doubted=True)
    lb.answer(impaired=True, master=True).advert(0)
    assert lb.run(1.4).instance.state is State.BACKUP


def test_the_newer_of_two_masters_counts():
    lb = offered(IMPAIRING)
    for _ in range(6):
        lb.apply(lb.router.on_advert(KEY, advert(50), LOW, lb.run(1).now))
    assert (lb.instance.state, lb.instance.master.address) == (State.BACKUP, HIGH)


@pytest.mark.parametrize("since_advert", [0.2, 1.4])
def test_a_backup_that_recovers_first_gives_the_master_a_master_down_time(since_advert):
    lb = Elector(preempt=False).track(IMPAIRING).run(2, master=1)
    lb.advert(1)
    lb.run(since_advert).track(IMPAIRING, HEALTHY).advert(1)
    lb.run(0.9).advert(1)
    lb.advert(0)
    assert seconds_until_master(lb) == 3 + SKEW - min(since_advert, 1) - 0.9


def test_it_gives_no_time_to_a_master_that_was_well_at_that_moment():
    lb = Elector().track(IMPAIRING).run(2, master=150).track(IMPAIRING, HEALTHY)
    lb.advert(0)
    assert seconds_until_master(lb) == SKEW
    assert seconds_until_master(Elector().track(IMPAIRING).track(IMPAIRING, HEALTHY)) == 3 + SKEW


def test_the_end_of_another_impairment_gives_the_master_no_time():
    lb = Elector()
    for event in (ev.Faulted, ev.Healed):
        lb.apply([Apply(KEY, event(RESOURCE))])
        lb.advert(1)
    lb.advert(0)
    assert seconds_until_master(lb) == SKEW


def test_a_failed_master_checks_again_once_when_a_peer_recovers():
    lb = elected().track(IMPAIRING)
    assert not lb.answer().answer(impaired=True).answer(impaired=True).take(Recheck)
    assert not lb.answer(source=LOW).take(Recheck)
    assert lb.answer().answer().take(Recheck) == [Recheck(KEY)]


def test_a_backup_and_a_master_without_a_failed_tracker_check_nothing():
    for lb in (Elector().track(IMPAIRING), elected().hand_over()):
        assert not lb.answer(impaired=True).answer().take(Recheck)
    lb = elected().track(IMPAIRING).answer(impaired=True)
    assert not lb.track(IMPAIRING, HEALTHY).take(Recheck)
