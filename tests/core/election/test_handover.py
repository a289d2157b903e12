"""Which failures of the peer end a handover."""

from msgspec.structs import replace

from lvskeeper.core.election.handover import Handover, Terms
from lvskeeper.core.vrrp.order import Condition, outranks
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


def test_a_further_failure_counts_on_an_older_version_that_has_only_a_flag():
    older, states = replace(PEER, master=False), ((90, 1), (30, 1), (90, 1))
    assert stays_away(Terms(lowered=1), *states, peer=older) == [True, False, True]


def test_a_lower_priority_by_a_reload_counts_only_while_the_peer_publishes_the_fall():
    assert stays_away(Terms(), (104, 0), (102, 2), (102, 0)) == [True, False, True]
