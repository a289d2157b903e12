"""With an unchanged file, no session hangs, and clients fare no worse than with keepalived."""

import os
import subprocess
import sys

import pytest
from support.paths import ROOT, TESTS

TEST_SECONDS = 3600
pytestmark = [pytest.mark.root, pytest.mark.long, pytest.mark.timeout(TEST_SECONDS)]


def judged(*arguments):
    return subprocess.run(
        [sys.executable, "-m", "mission.servers", *arguments],
        env=os.environ | {"PYTHONPATH": str(TESTS)},
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def test_no_cell_is_worse_than_with_keepalived():
    done = judged()
    assert done.returncode == 0, done.stdout
    assert "30 cells: passed" in done.stdout


def test_the_judge_finds_sessions_that_stay_with_a_dead_server():
    done = judged("power", "nat", "--line", "on_server_down keep")
    assert "FAULT: power nat: 2 sessions hang for good" in done.stdout, done.stdout
    assert done.returncode == 1
