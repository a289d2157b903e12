"""A few faults of `python -m chaos`."""

import itertools
import socket

import pytest
from chaos.site import Site
from chaos.traffic import GREETING
from chaos.trials import Trials
from support.kernel.toa import NEEDS_PROGRAMS
from support.waiting import LIMIT

from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import VIPS4

pytestmark = [pytest.mark.root, pytest.mark.ipvs, NEEDS_PROGRAMS]


@pytest.mark.integration
def test_a_pair_with_all_features_outlives_faults(tmp_path):
    with Site(tmp_path).running() as site:
        trials = Trials(site)
        trials.run("load_saved_ruleset+full_state")
        direct = inside(site.client.name, lambda: socket.create_connection((VIPS4[2], 443), LIMIT))
        with direct:
            direct.recv(GREETING)
            # The first master takes the DR servers for dead, and later gets this idle client back
            trials.run("cut_front+full_run@backup")
            trials.run("earlier_filter")
            direct.send(b"x")
            assert direct.recv(1) == b"x"
        # Copies of checks would come back, and make later checks from their ports time out
        for director, peer in itertools.permutations(site.directors):
            assert f"src=10.0.0.{peer.number} " not in director.read("nf_conntrack")


@pytest.mark.long
def test_a_director_takes_over_while_its_ipvs_process_starts(tmp_path):
    with Site(tmp_path).running() as site:
        Trials(site).run("kill_director@backup+silent_back@master")


@pytest.mark.long
def test_a_master_without_descriptors_holds_back_a_backup_without_adverts(tmp_path):
    with Site(tmp_path).running() as site:
        trials = Trials(site)
        for fault in ("firewall_closed", "adverts_filtered"):
            trials.run(f"{fault}@backup+no_descriptors_router@master")
