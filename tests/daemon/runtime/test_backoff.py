from lvskeeper.daemon.runtime.backoff import Backoff


def test_pauses_double_up_to_the_longest():
    backoff = Backoff(first=0.5, longest=3.0, stable_after=60.0)
    assert [backoff.next(lived=1.0) for _ in range(5)] == [0.5, 1.0, 2.0, 3.0, 3.0]


def test_a_stable_life_starts_the_pauses_again():
    backoff = Backoff(first=0.5, longest=3.0, stable_after=60.0)
    for _ in range(3):
        backoff.next(lived=60.0)
    assert backoff.next(lived=60.1) == 0.5
    assert backoff.next(lived=0.0) == 1.0
