"""What a master infers about its peer, polled once a second with a refresh every 40 s."""

from lvskeeper.core.sync.peer import PEER_TIMEOUT, Peer
from lvskeeper.core.sync.role import Role, SyncRole


def changes(peer, *, packets=(), silent=()):
    return {
        now: peer.is_present
        for now in sorted((*packets, *silent))
        if peer.on_packets(now, has_packets=now in packets)
    }


def test_a_peer_is_found_once_is_lost_once_and_comes_back():
    silent = 0, 2 + PEER_TIMEOUT - 0.1, 2 + PEER_TIMEOUT, 20
    found = changes(Peer(), packets=(1, 2, 21), silent=silent)
    assert found == {1: True, 2 + PEER_TIMEOUT: False, 21: True}


def test_a_peer_that_never_spoke_is_reported_as_lost():
    assert changes(Peer(), silent=(0, PEER_TIMEOUT)) == {PEER_TIMEOUT: False}


def test_a_slow_restart_of_the_own_conntrackd_does_not_lose_the_peer():
    changes(peer := Peer(), packets=(1,))
    peer.on_start(10, after_gap=False)
    assert changes(peer, silent=(11, 10 + PEER_TIMEOUT)) == {10 + PEER_TIMEOUT: False}


def test_the_wait_for_a_beacon_is_limited_and_begins_again_when_the_peer_returns():
    changes(peer := Peer(), packets=(1,))
    peer.has_sent_beacon = True
    assert not peer.awaits_transfer(1)
    changes(peer, silent=(20,), packets=(21,))
    assert peer.awaits_transfer(21)
    assert not peer.awaits_transfer(21 + PEER_TIMEOUT)


def seconds_with_signs(arrivals=(), silence=(), backup=()):
    peer, role, found = Peer(), Role(), {}
    for now in range(300):
        role.follow(SyncRole(now not in backup, alone=now not in backup), now)
        peer.is_present = now not in silence
        peer.on_entries(int(now in arrivals), role.alone_since, 40, now)
        signs = {
            "has_sent": peer.sent_at == now,
            "may_have_served": peer.may_have_served_at == now,
            "has_left": peer.stopped_at == now,
            "is_master": peer.is_master(now),
        }
        for name in filter(signs.get, signs):
            found.setdefault(name, []).append(now)
    return found


def test_the_last_entries_of_a_former_master_mean_nothing():
    assert seconds_with_signs(arrivals=range(60), backup=range(50)) == {}


def test_a_peer_is_master_until_it_misses_a_refresh():
    assert seconds_with_signs(arrivals=(30, 70)) == {
        "has_sent": [30, 70],
        "may_have_served": [30, 70, 130],
        "has_left": [130],
        "is_master": list(range(30, 130)),
    }


def test_a_silent_peer_may_have_served():
    found = seconds_with_signs(silence=range(30, 200))
    assert found == {"may_have_served": [30, 200]}


def test_a_director_that_gives_way_does_not_take_the_connections():
    assert "has_left" not in seconds_with_signs(arrivals=(30,), backup=range(40, 50))
