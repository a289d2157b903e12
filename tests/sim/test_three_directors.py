"""What three directors report about an ordinary move."""

import pytest
from sim.election.setups import Setup
from sim.election.story import play


@pytest.mark.parametrize("weight", ["impaired", "-60"])
@pytest.mark.parametrize("story", ["program_dies@a", "handover@a", "stop@a", "power_off@a"])
def test_a_move_is_no_split_brain(story, weight):
    outcome = play(Setup(priorities=(100, 100, 100), weight=weight), story)
    assert len(outcome.takeovers) == 2, "both backups take over at once"
    names = {event.NAME for machine in outcome.site.machines for event in machine.events}
    assert names.isdisjoint({"vrrp_contention_began", "vrrp_contention_ended"})
