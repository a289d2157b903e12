"""Which elements of the set of young connections still wait for their copy."""

from lvskeeper.core.sync.copy_delay import COPIED, DELAYED, SETTLED, Sweeps, may_end_unreported


def test_a_connection_that_was_labelled_after_its_last_packet_is_still_hidden():
    labelled = 1 << DELAYED | 1 << COPIED
    assert may_end_unreported(labelled, has_ended_here=True)
    assert not may_end_unreported(labelled, has_ended_here=False)
    assert not may_end_unreported(labelled | 1 << SETTLED, has_ended_here=True)


def test_a_connection_is_copied_once_and_a_later_one_from_its_port_again():
    sweeps = Sweeps(1.0)
    assert sweeps.waiting({b"a": 1.2, b"b": 0.1}, 10.0) == {b"a": 1.2, b"b": 0.1}
    sweeps.note([b"a"], 10.0, goes_on=True)
    assert sweeps.waiting({b"a": 1.7, b"b": 0.6}, 10.5) == {b"b": 0.6}
    assert sweeps.waiting({b"a": 0.3}, 11.0) == {b"a": 0.3}


def test_sweeps_are_late_after_twice_the_delay_unless_nothing_waits():
    sweeps = Sweeps(1.0)
    assert (sweeps.is_idle, sweeps.is_late(99.0)) == (True, False)
    sweeps.note([], 10.0, goes_on=True)
    assert [sweeps.is_late(now) for now in (12.0, 12.1)] == [False, True]
    sweeps.note([], 12.1, goes_on=False)
    assert (sweeps.is_idle, sweeps.is_late(99.0)) == (True, False)
