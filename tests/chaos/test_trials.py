"""A few faults of `make chaos`."""

import pytest
from chaos.site import Site
from chaos.trials import Trials
from support.toa import NEEDS_PROGRAMS

pytestmark = [pytest.mark.root, pytest.mark.ipvs, NEEDS_PROGRAMS]


def test_a_pair_with_all_features_outlives_faults(tmp_path):
    with Site(tmp_path).running() as site:
        trials = Trials(site)
        trials.run("load_saved_ruleset+full_state")
        trials.run("cut_front+full_run@backup")
