"""When the order makes an instance defer, step back or go first."""

from graphlib import TopologicalSorter
from math import inf
from random import Random

import pytest
from msgspec.structs import replace
from support.vrrp.machine_shorthand import (
    HIGH,
    KEY,
    LOW,
    START,
    advert,
    backup,
    expire,
    master,
    spec,
)

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.order import Condition, Proof, Reach, Standing
from lvskeeper.core.vrrp.states import HANDOVER, Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import evaluate

SKEW = 156 / 256
DOWN = 3 + SKEW
"""The master-down time of the instance, whose priority is 100."""
READY, WAITS = Condition(), Condition(waits=True)
CUT = Condition(reach=Reach(0, 1))
AWAY = Condition(master=True, handed_over=True)
PEER, THIRD = Condition(LOW, 50), Condition(HIGH, 64)
IMPAIRMENT = ev.Faulted(Fault(FaultKind.PARTLY_REFUSED))


def compared(own, *peers, links=""):
    return ev.Compared(Standing(own, peers, links))


def sends(priority, source=LOW):
    return ev.AdvertHeard(advert(priority), source)


def play(instance, *story):
    """Give *instance* the events of *story*; a number sets the seconds since the start."""
    now = instance.since
    for step in story:
        if isinstance(step, int | float):
            now = START + step
        else:
            instance.on(step, now)
    return instance


def takeover(*story, **changes):
    """Return when a backup takes over after *story*, in seconds since its start."""
    return pytest.approx(play(backup(spec(**changes)), *story).deadline() - START)


def faults(*story):
    return play(master(spec()), *story).faults


# -- a master steps back


def test_a_master_steps_back_for_the_reason_by_which_it_loses():
    assert faults(compared(AWAY, PEER, links="eth1")) == {HANDOVER}
    assert faults(compared(replace(AWAY, proof=Proof.NONE), PEER)) == {Fault(FaultKind.NO_IP)}
    assert faults(compared(CUT, PEER, links="eth1")) == {Fault(FaultKind.SILENT_LINK, "eth1")}


def test_a_master_without_its_link_goes_to_fault_for_an_impaired_peer():
    lost = compared(CUT, replace(PEER, impaired=True), links="eth1")
    assert play(master(spec()), lost).state is State.FAULT


def test_only_one_member_of_a_group_reports_the_lost_link():
    assert not faults(compared(replace(CUT, master=True), PEER))


def test_a_master_recovers_when_its_peer_or_its_order_is_gone():
    assert not faults(compared(AWAY, PEER), compared(AWAY))
    assert not faults(compared(AWAY, PEER), ev.Compared(None))


def test_a_new_master_does_not_step_back_for_a_peer_that_it_knew_as_a_backup():
    assert not faults(compared(replace(AWAY, master=False), PEER))


def test_a_director_has_its_priority_again_as_soon_as_it_has_handed_over():
    instance = play(master(spec()), compared(AWAY, PEER), sends(50))
    assert (instance.state, instance.priority) == (State.BACKUP, 100)


def test_of_two_handed_over_directors_a_master_that_has_yielded_does_not_return():
    peer = replace(PEER, handed_over=True)
    instance = play(master(spec()), compared(AWAY, peer), ev.Resumed(), 5, sends(50))
    assert instance.deadline() == START + 5 + DOWN


@pytest.mark.parametrize(("peer", "offers"), [(PEER, 3), (replace(PEER, impaired=True), 1)])
def test_an_impaired_master_repeats_its_offer_sooner_for_a_better_peer(peer, offers):
    instance = play(master(spec()), IMPAIRMENT, compared(Condition(impaired=True), peer))
    assert sum(fx.SendAdvert(KEY, 0) in expire(instance) for _ in range(6)) == offers


@pytest.mark.parametrize(
    ("peers", "yields"),
    [
        pytest.param([Condition(LOW, 1)], True, id="its priority is 1"),
        pytest.param([replace(PEER, impaired=True)], True, id="it has published its impairment"),
        pytest.param([PEER], False, id="it has stepped back since its answer"),
        pytest.param([Condition(LOW, 1, reach=CUT.reach, impaired=True)], False, id="it is equal"),
        pytest.param([Condition(HIGH, 1)], False, id="it has not answered"),
    ],
)
def test_of_two_masters_with_priority_1_the_higher_address_yields_to_a_better_peer(peers, yields):
    standing = compared(replace(CUT, impaired=True), *peers)
    instance = play(master(spec()), IMPAIRMENT, standing, sends(1))
    assert (instance.state is State.BACKUP) is yields


def test_a_master_that_has_not_stepped_back_for_the_order_leaves_a_conflict_to_vrrp():
    assert play(master(spec()), compared(CUT, PEER), sends(50)).state is State.MASTER
    assert play(master(spec()), IMPAIRMENT, sends(1)).state is State.MASTER


# -- a backup defers


def test_only_a_backup_that_is_kept_back_defers_to_a_lower_priority():
    assert takeover(1, sends(50)) == DOWN
    assert takeover(compared(READY, PEER), 1, sends(50)) == DOWN
    assert takeover(compared(WAITS, PEER), 1, sends(50)) == 1 + DOWN


def test_a_backup_replaces_a_higher_priority_only_if_that_master_has_lost_a_link():
    assert takeover(1, sends(200)) == 1 + DOWN
    assert takeover(compared(READY, replace(CUT, source=LOW)), 1, sends(200)) == DOWN


def test_a_wait_that_ends_early_costs_no_time():
    assert takeover(compared(WAITS), 1, sends(50), 2, sends(50), compared(READY)) == DOWN


def test_after_a_long_wait_it_takes_over_as_soon_as_the_master_has_announced():
    assert takeover(compared(WAITS), 3, sends(50), 6, sends(50), ev.Compared(None)) == 6.1


def test_a_new_wait_stops_a_preemption_and_its_end_resumes_it():
    story = 1, sends(50), 2, compared(WAITS)
    assert takeover(*story) == 1 + DOWN
    assert takeover(*story, compared(READY)) == DOWN


def test_a_new_wait_does_not_undo_a_later_postponement():
    assert takeover(1, sends(50), compared(WAITS), 4, ev.Postponed(START + 9)) == 9


def test_a_new_wait_does_not_delay_a_takeover_that_has_begun():
    timer = ev.TimerFired()
    assert takeover(3, sends(50), DOWN, timer, timer, compared(WAITS)) == DOWN


def test_a_new_wait_does_not_delay_the_adverts_of_a_master():
    instance = play(backup(spec()), 3, sends(50))
    expire(instance)
    assert play(instance, compared(CUT, PEER)).deadline() == START + DOWN + 1


def test_a_new_wait_does_not_delay_the_addresses_that_a_reload_moves_to_another_instance():
    instance = play(Instance(spec()), 0, ev.Started(succeeds=True), sends(50), compared(WAITS))
    assert instance.deadline() == START


def test_a_member_that_waits_for_its_group_withdraws_for_the_time_of_a_new_wait():
    instance = play(Instance(spec(), grouped=True), 0, ev.Started(), 3, sends(50))
    expire(instance)
    assert not play(instance, 4, compared(WAITS)).waits_for_group
    assert play(instance, 5, compared(READY)).deadline() == START + 5


@pytest.mark.parametrize("new", [spec(priority=40), spec(preempt=False)])
def test_the_end_of_a_wait_moves_nothing_if_a_reload_has_ended_the_preemption(new):
    reload = ev.Reconfigured(new, evaluate(new.priority, (), {}))
    instance = play(backup(spec()), compared(WAITS), 3, sends(50), reload, compared(READY))
    assert instance.deadline() == START + 3 + instance.master_down


@pytest.mark.parametrize("own", [READY, WAITS])
def test_during_the_preempt_delay_no_takeover_is_due(own):
    instance = play(backup(spec(preempt_delay=30)), compared(own), 1, sends(50))
    assert (instance.plain_deadline, instance.discarded) == (inf, None)


def test_a_wait_ends_when_the_priority_of_a_master_that_does_not_answer_falls():
    assert takeover(compared(WAITS), 1, sends(50), 2, sends(40)) == DOWN
    assert takeover(compared(WAITS), 1, sends(1)) == DOWN


def test_a_master_that_answers_says_itself_whether_a_lower_priority_is_a_failure():
    assert takeover(compared(WAITS, PEER), 1, sends(60), 2, sends(50)) == 2 + DOWN


def test_a_new_master_with_a_lower_priority_has_not_failed():
    assert takeover(compared(WAITS), 1, sends(60, HIGH), 2, sends(50)) == 2 + DOWN


def test_the_last_advert_of_a_failed_master_does_not_end_the_wait_for_its_successor():
    story = compared(WAITS), 1, sends(50), sends(60, HIGH), 2, sends(1, HIGH), sends(50)
    assert takeover(*story, sends(1, HIGH)) == 2 + DOWN


def test_the_priority_of_a_second_master_is_no_sign_that_the_first_has_failed():
    story = compared(WAITS), 1, sends(50), compared(READY), sends(60, HIGH), compared(WAITS)
    assert takeover(*story, 2, sends(40, HIGH)) == 1 + DOWN


@pytest.mark.parametrize(("at", "priority", "due"), [(2, 60, DOWN), (4.2, 40, 4.3)])
def test_a_wait_ends_when_a_failed_master_beats_or_outlives_the_healthy_master(at, priority, due):
    standing = compared(WAITS, replace(THIRD, lowered=10))
    assert takeover(standing, 1, sends(50), at, sends(priority, HIGH)) == due


def test_a_backup_that_waits_replaces_a_failed_master_if_no_third_director_does():
    own, failed = replace(WAITS, priority=100), replace(PEER, lowered=10)
    assert takeover(compared(own, failed), 1, sends(50)) == DOWN
    assert takeover(compared(own, failed, THIRD), 1, sends(50)) == DOWN


def test_an_old_answer_of_the_master_does_not_count_as_a_third_director():
    own, old = Condition(priority=100, lowered=10), replace(PEER, priority=150, waits=True)
    assert takeover(compared(own, old, replace(THIRD, able=False)), 1, sends(50)) == DOWN


def test_an_answer_after_a_stall_does_not_hide_that_adverts_may_have_been_lost():
    timer = ev.TimerFired()
    assert takeover(9, compared(READY, PEER), timer, timer) == 9 + 1 + SKEW


# -- the master resigns


def test_a_better_backup_goes_first_whatever_its_priority_is():
    assert takeover(compared(WAITS, THIRD), sends(0)) == 192 / 256 + 0.05
    assert takeover(compared(WAITS, Condition(HIGH)), sends(0)) == 255 / 256 + 0.05


def test_a_backup_waits_neither_for_an_equal_backup_nor_for_the_master_that_has_resigned():
    assert takeover(sends(0)) == SKEW
    assert takeover(compared(READY, THIRD), sends(0)) == SKEW
    assert takeover(compared(WAITS, PEER), sends(0)) == SKEW


def test_an_impaired_backup_lets_others_go_first_unless_it_is_known_to_be_the_best():
    own, gone, skew = Condition(impaired=True), replace(PEER, able=False), 255 / 256
    assert takeover(IMPAIRMENT, sends(0), compared(own, gone)) == skew
    for other in (
        compared(own, gone, THIRD),
        compared(own, PEER),
        compared(own),
        ev.Compared(None),
    ):
        assert takeover(IMPAIRMENT, sends(0), other) == 2 * skew + 0.5


def test_a_healthy_backup_may_finish_the_test_of_its_links_after_a_resignation():
    standing = compared(READY, replace(PEER, able=False))
    assert takeover(standing, sends(0), ev.Postponed(START + 2)) == 2


# -- three or more directors


def test_a_lowered_director_gives_way_to_a_third_that_stands_in_for_a_handed_over_one():
    own, away = Condition(priority=100, lowered=10), Condition(LOW, 150, handed_over=True)
    for peers, gives_way in (((away, THIRD), True), ((THIRD,), False), ((away,), False)):
        old = play(master(spec()), compared(replace(own, master=True), *peers))
        assert (HANDOVER in old.faults) is gives_way
    assert takeover(compared(own, away, THIRD), 1, sends(64, HIGH)) == 1 + DOWN


def test_a_better_third_director_goes_first_when_the_master_fails():
    own, failed = replace(WAITS, priority=100), replace(PEER, lowered=10)
    story = compared(own, PEER, THIRD), 2, sends(50), 4, sends(50), compared(own, failed, THIRD)
    assert takeover(*story) == 4 + 192 / 256 + 0.05


def would_replace(own, holder, directors):
    """Return whether the backup *own* preempts *holder*, which steps back if it loses to *own*."""
    others = [it for it in directors if it not in {own, holder}]
    holder = replace(holder, master=True, waits=False)
    old = play(master(spec(priority=holder.priority)), *[IMPAIRMENT] * holder.impaired)
    play(old, compared(holder, own, links="eth1"))
    new = play(backup(spec(priority=own.priority)), *[IMPAIRMENT] * own.impaired)
    due = play(new, compared(own, holder, *others, links="eth1")).deadline()
    return play(new, 1, sends(old.priority, holder.source)).deadline() == due < inf


@pytest.mark.parametrize(("count", "rounds"), [(3, 400), (4, 100), (5, 60)])
def test_directors_never_replace_each_other_in_a_circle(count, rounds):
    random, replacements = Random(count), 0
    for _ in range(rounds):
        directors = [
            Condition(
                bytes([198, 51, 100, priority]),
                priority,
                reach=Reach(0, int(random.random() < 0.1)),
                impaired=random.random() < 0.1,
                lowered=random.choice([0, 0, 10, 20]),
                proof=Proof.NONE if random.random() < 0.1 else Proof.ANSWER,
                waits=random.random() < 0.2,
                handed_over=random.random() < 0.3,
            )
            for priority in random.sample(range(2, 255), count)
        ]
        replaced = {
            own: [it for it in directors if it != own and would_replace(own, it, directors)]
            for own in directors
        }
        TopologicalSorter(replaced).prepare()  # it raises an error that names the cycle
        replacements += sum(map(len, replaced.values()))
    assert replacements > 2 * rounds
