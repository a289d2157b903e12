"""No addition to VRRP leaves clients without service for longer than plain VRRP does."""

from dataclasses import replace

import pytest
from sim.election.code import RELEASE
from sim.election.findings import FINDINGS
from sim.election.judge import violations


@pytest.mark.long
@pytest.mark.parametrize("finding", FINDINGS)
def test_the_judge_finds_the_faults_of_a_release_that_had_them(finding):
    setup, story = FINDINGS[finding]
    assert list(violations(replace(setup, versions=(RELEASE,) * 3), story))
