"""What a director that cannot send learns from the priorities of another master."""

import pytest
from support.vrrp.machine_shorthand import HIGH, LOW

from lvskeeper.core.election.other_master import OtherMaster
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.tracking.priority import (
    FAILED,
    HEALTHY,
    Track,
    TrackId,
    TrackKind,
    evaluate,
)

SCRIPT = Track(TrackId(TrackKind.SCRIPT, "haproxy"), -60)


def seen(*adverts, track=SCRIPT, status=HEALTHY, introduction=None):
    """Return the condition of the last sender, for a director of priority 150."""
    other = OtherMaster()
    if introduction:
        other.on_introduction(*introduction)
    for source, priority in adverts:
        other.on_advert(source, priority)
    return other.condition(evaluate(150, [track], {track.id: status}), [track])


def test_a_master_whose_priority_falls_has_lost_the_difference():
    assert seen((LOW, 100), (LOW, 95)) == Condition(lowered=5)


def test_a_new_master_with_a_lower_priority_has_lost_nothing():
    assert seen((HIGH, 100), (LOW, 95)) == Condition()


def test_a_master_with_the_lowest_priority_is_impaired():
    assert seen((LOW, 1)).impaired


@pytest.mark.parametrize("status", [HEALTHY, FAILED])
def test_a_master_that_lacks_just_one_weight_has_failed_although_it_was_never_seen_well(status):
    losses = [seen((LOW, priority), status=status).lowered for priority in (91, 90, 31, 30)]
    assert losses == [0, 60, 60, 0]


def test_an_introduction_replaces_the_estimate_for_its_sender():
    assert seen((LOW, 80), (LOW, 80), introduction=(LOW, 80)) == Condition()
    assert seen((LOW, 100), introduction=(LOW, 110)) == Condition(lowered=10)
    assert seen((LOW, 80), introduction=(HIGH, 80)) == Condition(lowered=60)


def test_the_weight_of_a_file_is_only_a_factor_and_shows_no_failure():
    assert not seen((LOW, 40), track=Track(TrackId(TrackKind.FILE, "load"), -60)).lowered
