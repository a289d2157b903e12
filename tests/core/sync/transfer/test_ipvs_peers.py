"""Beats between two directors, and what each concludes from them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lvskeeper.core.ipvs.sync_messages import MAX_PEERS, Beat, decode_beat, encode_beat
from lvskeeper.core.sync.peer import PEER_TIMEOUT
from lvskeeper.core.sync.transfer.ipvs_peers import SyncPeers

NODES = st.integers(1, 2**64 - 1)
LATER = int(PEER_TIMEOUT) + 2


def exchange(one, two, seconds, *, back=True, ready=True):
    """Let both beat once a second and fill their peers; return what they conclude."""
    for now in seconds:
        two.on_beats([one.beat(ready=True)], now)
        one.on_beats([two.beat(ready=ready)] if back else [], now)
        for side in (one, two):
            if side.unfilled():
                side.on_filled(side.unfilled(), now)
    return one.are_in_step(now), two.are_in_step(now)


@given(st.builds(Beat, NODES, st.booleans(), st.dictionaries(NODES, st.booleans()), st.booleans()))
def test_a_beat_arrives_as_sent_and_only_in_its_managed_pair(beat):
    assert decode_beat(7, encode_beat(7, beat)) == beat
    assert decode_beat(8, encode_beat(7, beat)) is None


@given(st.integers(0, 29), st.binary(max_size=30))
def test_other_messages_are_ignored(length, tail):
    message = encode_beat(7, Beat(1, True, {2: True}))
    other = message[:length] + tail
    assert len(other) == len(message) or decode_beat(7, other) is None


def test_without_a_peer_the_answer_is_unknown_and_then_no():
    alone = SyncPeers(1, 0.0)
    assert alone.are_in_step(1.0) is None
    assert alone.are_in_step(PEER_TIMEOUT) is False


def test_both_directions_are_needed():
    one, two = SyncPeers(1, 0.0), SyncPeers(2, 0.0)
    assert exchange(one, two, range(3)) == (True, True)
    assert exchange(one, two, range(3, 3 + LATER), back=False) == (False, False)


def test_a_peer_whose_sync_daemon_does_not_run_does_not_count():
    one, _ = exchange(SyncPeers(1, 0.0), SyncPeers(2, 0.0), range(LATER), ready=False)
    assert one is False


def test_a_restarted_peer_waits_for_all_connections():
    one, two = SyncPeers(1, 0.0), SyncPeers(3, 3.0)
    exchange(one, SyncPeers(2, 0.0), range(3))
    two.on_beats([one.beat(ready=True)], 3.0)
    one.on_beats([two.beat(ready=True)], 3.0)
    assert one.unfilled() == {3}
    two.on_beats([one.beat(ready=True)], 4.0)
    two.on_filled(two.unfilled(), 4.0)
    assert two.are_in_step(4.0) is None
    assert exchange(one, two, range(5, 7)) == (True, True)


def test_a_flood_of_nodes_takes_no_more_room():
    one = SyncPeers(0, 0.0)
    one.on_beats((Beat(node, True, {}) for node in range(1, 1000)), 0.0)
    assert len(one.beat(ready=True).peers) == MAX_PEERS


def test_a_director_is_complete_unless_it_dropped_connections_around_the_failure():
    one, two = SyncPeers(1, 0.0), SyncPeers(2, 0.0)
    assert not one.beat(ready=True, complete_since=-100).is_complete, "it has never had them"
    exchange(one, two, range(30))
    one.on_beats((), 100)
    for dropped_at, is_complete in ((5, True), (25, False), (50, False)):
        two.on_beats([one.beat(ready=True, complete_since=dropped_at)], 100)
        assert two.are_complete({1}) is is_complete


@pytest.mark.parametrize(
    ("before", "serves", "has_all"),
    [
        pytest.param([Beat(2, True, {1: False}, True)], False, True, id="from a master"),
        pytest.param([Beat(2, True, {1: False}, False)], False, False, id="from a backup"),
        pytest.param([Beat(2, True, {1: False}, True)], True, False, id="to a master"),
        pytest.param([], False, False, id="the peer has noticed no failure"),
    ],
)
def test_only_a_transfer_from_a_master_to_a_backup_has_all_connections(before, serves, has_all):
    one = SyncPeers(1, 0.0)
    one.on_beats(before, 0.0)
    assert not one.follow_transfer(serves=serves)
    one.on_beats([Beat(2, True, {1: True}, True)], 1.0)
    assert one.follow_transfer(serves=False) is has_all
    assert not one.follow_transfer(serves=False)
