"""When short connections may be hidden from conntrackd."""

from lvskeeper.core.sync.transfer.hiding import Hiding


def test_the_last_overrun_brings_one_report_and_stops_the_hiding_beyond_the_listing():
    hiding = Hiding()
    assert (hiding.is_allowed(0), hiding.take_report(0)) == (True, False)
    hiding.on_overrun(90)
    hiding.on_overrun(100)
    hiding.on_listing()  # conntrackd's own timer goes on
    assert [hiding.take_report(now) for now in (129, 130, 131)] == [False, True, False]
    assert [hiding.is_allowed(now) for now in (100, 359, 360)] == [False, False, True]


def test_a_postponed_listing_stops_the_hiding_until_it_is_done():
    hiding = Hiding()
    hiding.postpone_listing(100)
    assert [hiding.is_listing_due(now) for now in (129, 130)] == [False, True]
    assert not hiding.is_allowed(1000)
    hiding.on_listing()
    assert (hiding.is_allowed(1000), hiding.is_listing_due(1000)) == (True, False)
