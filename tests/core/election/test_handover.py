"""Which failures of the peer end a handover, and when the peer gets the role again."""

import pytest
from msgspec.structs import replace
from support.vrrp.machine_shorthand import KEY, advert, backup, spec

from lvskeeper.core.election.handover import Handover, Terms
from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.order import Condition, outranks
from lvskeeper.core.vrrp.states import Cause, State
from lvskeeper.units import parse_address

PEER = Condition(parse_address("192.0.2.2"), master=True)
OWN = Condition(priority=130, lowered=20, handed_over=True)


def stays_away(terms, *states, peer=PEER, own=OWN):
    """Return for each priority and loss of the peer whether it keeps the addresses."""
    order = Handover(terms)
    peers = (replace(peer, priority=priority, lowered=lowered) for priority, lowered in states)
    return [outranks(order.counted(found), own) is not None for found in peers]


def test_a_later_failure_of_the_peer_counts_beside_an_equal_one_here():
    assert stays_away(Terms(), (100, 0), (80, 20), (100, 0)) == [True, False, True]


def test_it_also_counts_if_this_daemon_starts_after_it():
    assert stays_away(Terms(known_loss=0), (80, 20)) == [False]
    assert stays_away(Terms(known_loss=20), (80, 20)) == [True]


def test_it_also_counts_for_a_member_of_a_group_whose_priority_stays():
    assert stays_away(Terms(), (100, 0), (100, 20)) == [True, False]


def test_an_accepted_failure_counts_only_when_it_comes_back():
    states = (40, 60), (100, 0), (40, 60)
    assert stays_away(Terms(lowered=60), *states) == [True, True, False]


def test_a_failure_of_both_counts_when_it_has_ended_here():
    assert stays_away(Terms(), (80, 20)) == [True]
    assert stays_away(Terms(), (80, 20), own=replace(OWN, lowered=0)) == [False]


def test_a_further_failure_counts_beside_an_accepted_one():
    peer, states = replace(PEER, master=False), ((90, 10), (30, 70), (90, 10))
    assert stays_away(Terms(lowered=10), *states, peer=peer) == [True, False, True]


def test_a_lower_priority_by_a_reload_counts_only_while_the_peer_publishes_the_fall():
    assert stays_away(Terms(), (104, 0), (102, 2), (102, 0)) == [True, False, True]


def change(order, old, new, now, *, cause=Cause.SILENCE, instance=None):
    order.on_change(instance or backup(spec()), StateChanged(KEY, old, new, cause, 100), now)


def leave_and_return(order, now, cause, *, seconds=5, peer=None):
    change(order, State.MASTER, State.BACKUP, now)
    if peer:
        order.counted(peer)
    change(order, State.BACKUP, State.MASTER, now + seconds, cause=cause)


@pytest.mark.parametrize("early", [{"able": False}, {"waits": True}], ids=str)
def test_a_peer_without_results_has_not_recovered_from_its_accepted_failure(early):
    order, peer = Handover(Terms(lowered=60)), Condition(PEER.source, 100)
    order.counted(replace(peer, **early))
    assert outranks(order.counted(replace(peer, priority=40, lowered=60)), OWN)


def test_force_excuses_no_further_director_once_a_master_has_been_healthy():
    order, third = (
        Handover(Terms(lowered=60)),
        Condition(parse_address("192.0.2.3"), 40, lowered=60),
    )
    order.counted(PEER)
    assert not outranks(order.counted(third), OWN)


@pytest.mark.parametrize(
    ("cause", "seconds", "peer", "hands_back"),
    [
        pytest.param(Cause.PRIORITY_ZERO, 5, None, False, id="it resigns"),
        pytest.param(Cause.SILENCE, 5, PEER, False, id="it dies as master"),
        pytest.param(Cause.SILENCE, 5, replace(PEER, master=False), True, id="it was not master"),
        pytest.param(Cause.PRIORITY_ZERO, 61, PEER, True, id="it has served for a minute"),
    ],
)
def test_a_peer_that_soon_returns_the_role_twice_gets_it_no_more(cause, seconds, peer, hands_back):
    order = Handover(Terms(unchecked=True))
    for now in (200, 300):
        assert order.hands_back
        leave_and_return(order, now, cause, seconds=seconds, peer=peer)
    assert order.hands_back is hands_back
    assert bool(order.assumed(Condition(master=True))) is hands_back


def test_a_fault_of_the_handed_over_backup_does_not_count_against_the_peer():
    order = Handover(Terms())
    change(order, State.MASTER, State.BACKUP, 200)
    order.counted(PEER)
    change(order, State.BACKUP, State.FAULT, 201)
    change(order, State.FAULT, State.BACKUP, 202)
    assert order.hands_back


def test_a_master_does_not_resign_again_if_no_peer_has_taken_over():
    order = Handover(Terms(), leaving=True)
    assert order.may_resign([])
    leave_and_return(order, 200, Cause.SILENCE)
    assert not order.may_resign([PEER])


def test_it_hands_back_by_resigning_only_to_a_peer_that_was_master_and_answers():
    order = Handover(Terms(unchecked=True))
    assert not order.may_resign([PEER])
    leave_and_return(order, 200, Cause.SILENCE, peer=PEER)
    assert order.may_resign([PEER])
    assert not order.may_resign([order.assumed(Condition(master=True))])


@pytest.mark.parametrize("forced", [False, True])
def test_only_a_master_with_a_forced_order_offers_its_role_to_a_silent_peer(forced):
    order = Handover(Terms(unchecked=forced))
    leave_and_return(order, 200, Cause.SILENCE)
    assert bool(order.assumed(Condition(master=True))) is forced
    assert not order.assumed(Condition())


@pytest.mark.parametrize(
    ("priority", "age", "cause", "offers"),
    [
        pytest.param(40, 1, Cause.PREEMPTION, False, id="its priority has fallen"),
        pytest.param(40, 2, Cause.SILENCE, False, id="and one advert was lost"),
        pytest.param(40, 4, Cause.SILENCE, True, id="it has died since"),
        pytest.param(40, 1, Cause.PRIORITY_ZERO, True, id="it has stopped since"),
        pytest.param(1, 1, Cause.PREEMPTION, True, id="it is impaired, and takes no offer"),
    ],
)
def test_a_silent_peer_that_would_lose_the_role_again_gets_no_offer(priority, age, cause, offers):
    order, instance = Handover(Terms(unchecked=True)), backup(spec())
    instance.on_advert(advert(priority), PEER.source, 200)
    change(order, State.BACKUP, State.MASTER, 200 + age, cause=cause, instance=instance)
    assert bool(order.assumed(Condition(master=True))) is offers
