"""A wave of refusals has one begin and one end; single refusals have neither."""

from lvskeeper.core.access.waves import Began, Ended, Waves


def changes(packets_each_second):
    waves = Waves()
    found = {now: waves.add(now, packets) for now, packets in enumerate(packets_each_second)}
    return {now: change for now, change in found.items() if change is not None}


def test_a_trickle_is_no_wave():
    assert changes([1, 0] * 100) == {}


def test_a_wave_lasts_through_short_pauses():
    packets = [4, 6, 100, *[0] * 20, 100, *[0] * 40]
    assert changes(packets) == {1: Began(10), 53: Ended(210, 22)}


def test_a_trickle_does_not_prolong_a_wave():
    assert list(changes([100, *[0] * 10, *[1, 0, 0] * 30])) == [0, 30]
