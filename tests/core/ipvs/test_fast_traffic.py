"""The traffic of the fast path, as it is added to IPVS's counters."""

from lvskeeper.core.ipvs.fast_traffic import Counts, Tally

NEW = Counts(20, 10, 2000, 8000)


def in_ipvs(packets):
    return (1, packets, packets, 100, 100, 0, 1, 1, 50, 50)


def test_totals_add_up_and_rates_approach_the_traffic():
    tally = Tally()
    for _ in range(30):
        tally = tally.after(NEW, 2.0, seen=4)
    assert tally.added_to(in_ipvs(2))[:6] == (1, 602, 302, 60_100, 240_100, 0)
    assert tally.added_to(in_ipvs(2))[6:] == (11, 6, 1050, 4050)


def test_rates_end_with_the_traffic():
    tally = Tally().after(NEW, 2.0, seen=4)
    for _ in range(40):
        tally = tally.after(Counts(), 2.0, seen=4)
    assert tally == Tally(NEW, Counts(), 4)


def test_it_begins_again_with_the_counters_of_ipvs():
    tally = Tally().after(NEW, 2.0, seen=4).after(NEW, 2.0, seen=8)
    assert tally.added_to(in_ipvs(1)) == in_ipvs(1)
    assert tally.after(NEW, 2.0, seen=2).totals == NEW


def test_a_server_that_is_down_keeps_its_figures():
    """IPVS keeps its own for a while too."""
    tally = Tally().after(NEW, 2.0, seen=4).after(Counts(), 2.0, seen=None)
    assert (tally.totals, tally.seen) == (NEW, 4)
