"""A master that polls once a second, beside a peer that answers only while it is master too."""

import pytest

from lvskeeper.core.sync.ownership.withholding import Withholding
from lvskeeper.core.sync.peer import PEER_TIMEOUT, Peer

ALWAYS = range(300)


def poll(watch, now, *, has_packets, has_entries, has_client=False):
    watch._peer.on_packets(now, has_packets=has_packets, has_clients=has_entries)
    return watch.on_poll(now, has_client=has_client)


def play(seconds=ALWAYS, *, is_new=False, silence=(), entries=(), master=(), clients=()):
    """Return the watch, the seconds in which it withholds, and the seconds of its requests."""
    watch, withheld, requests = Withholding(Peer()), [], []
    watch.follow_role(0, watches=True, sends=not is_new)
    for now in seconds:
        has_entries = now in entries or (now in master and now - 1 in requests)
        if poll(
            watch,
            now,
            has_packets=now not in silence,
            has_entries=has_entries,
            has_client=now > 0 and now in clients,
        ):
            requests.append(now)
        if watch.is_active:
            withheld.append(now)
    return watch, withheld, requests


@pytest.mark.parametrize("is_new", [False, True])
def test_a_master_with_clients_neither_withholds_nor_asks(is_new):
    _, withheld, requests = play(
        is_new=is_new, silence=range(20, 40), entries=(1, 40, 80), master=ALWAYS, clients=ALWAYS
    )
    assert (withheld, requests) == ([0] * is_new, [])


def test_an_idle_new_master_sends_when_its_peer_has_no_answer():
    assert play(is_new=True)[1:] == ([0, 1], [1])


def test_a_second_master_withholds_and_asks_ever_less_often():
    watch, withheld, requests = play(is_new=True, master=ALWAYS)
    assert (withheld, watch.is_lasting) == (list(ALWAYS), True)
    assert requests == [1, 3, 7, 15, 31, 63, 125, 187, 249]


@pytest.mark.parametrize(("clients", "end"), [((), 32), ((10,), 10)])
def test_it_sends_when_the_peer_has_given_way_or_a_client_comes(clients, end):
    assert play(is_new=True, master=range(20), clients=clients)[1] == list(range(end))


def test_earlier_clients_do_not_settle_a_later_doubt():
    _, withheld, _ = play(is_new=True, clients=range(47), entries=range(50, 300))
    assert withheld == [0, *range(51, 300)]
    _, withheld, _ = play(is_new=True, clients=(1,), silence=range(2, 300))
    assert withheld == [0, *range(7, 300)]


@pytest.mark.parametrize(("clients", "withheld"), [((1,), range(9, 300)), (range(1, 300, 3), ())])
def test_beside_a_busy_peer_clients_must_keep_coming(clients, withheld):
    assert play(is_new=True, entries=ALWAYS, clients=clients)[1] == [0, *withheld]


def test_a_peer_that_has_booted_waits_for_one_poll():
    _, withheld, _ = play(is_new=True, master=range(100), silence=range(100, 110))
    assert withheld == list(range(111))


def test_a_short_silence_changes_nothing():
    assert play(silence=range(10, 13))[1] == []


def test_a_master_of_some_instances_has_no_doubt():
    watch, _, _ = play(is_new=True, master=ALWAYS)
    watch.follow_role(300, watches=False, sends=True)
    assert not poll(watch, 301, has_packets=True, has_entries=True)
    assert (watch.is_active, watch.awaits_client) == (False, False)


def gives_way_in_silence(clients):
    watch, _, _ = play(range(21), silence=ALWAYS, clients=clients)
    watch.follow_role(20, watches=False, sends=True)
    return watch


def test_a_master_with_clients_sends_once_when_its_peer_is_back():
    watch = gives_way_in_silence(clients=(5,))
    assert (watch.owes_transfer(20, 20), watch.take_transfer()) == (True, False)
    poll(watch, 21, has_packets=True, has_entries=False)
    assert (watch.owes_transfer(20, 21), watch.take_transfer()) == (True, True)
    assert not watch.owes_transfer(20, 22)


def test_a_master_without_clients_owes_nothing():
    assert not gives_way_in_silence(clients=()).owes_transfer(20, 20)


@pytest.mark.parametrize(("left_at", "now"), [(20, 20 + PEER_TIMEOUT), (30, 30)])
def test_neither_a_dead_peer_nor_a_later_move_keeps_conntrackd_sending(left_at, now):
    assert not gives_way_in_silence(clients=(5,)).owes_transfer(left_at, now)
