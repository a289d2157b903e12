"""A master whose peer has sent nothing from second 0 to 20."""

import pytest

from lvskeeper.core.fullnat.conntrackd import PEER_TIMEOUT
from lvskeeper.core.fullnat.peer_silence import PeerSilence


def silent_peer(client_at=None):
    silence = PeerSilence()
    for now in range(21):
        silence.on_poll(now, has_packets=not now)
        if now == client_at:
            silence.on_client(silence.began)
    return silence


def test_a_master_with_clients_sends_once_when_its_peer_is_back():
    silence = silent_peer(client_at=5)
    assert not silence.may_be_cut_off
    assert (silence.owes_transfer(20, 20), silence.take_transfer()) == (True, False)
    silence.on_poll(21, has_packets=True)
    assert (silence.owes_transfer(20, 21), silence.take_transfer()) == (True, True)
    assert not silence.owes_transfer(20, 22)


def test_a_master_without_clients_sends_nothing():
    silence = silent_peer()
    assert (silence.may_be_cut_off, silence.owes_transfer(20, 20)) == (True, False)


def test_the_copies_of_a_returning_peer_are_no_clients():
    silence = silent_peer(client_at=20)
    began = silence.began
    silence.on_poll(21, has_packets=True)
    silence.on_client(began)
    silence.on_poll(21.5, has_packets=False)
    assert (silence.may_be_cut_off, silence.owes_transfer(21, 22)) == (False, False)


@pytest.mark.parametrize(("left_at", "now"), [(20, 20 + PEER_TIMEOUT), (30, 30)])
def test_neither_a_dead_peer_nor_a_later_move_keeps_conntrackd_sending(left_at, now):
    assert not silent_peer(client_at=5).owes_transfer(left_at, now)
