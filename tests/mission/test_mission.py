"""The README's file serves every client, and the judge finds the faults of 1.0.0."""

import os
import subprocess
import sys

import pytest
from support.paths import ROOT, TESTS

TEST_SECONDS = 3600
pytestmark = [pytest.mark.root, pytest.mark.long, pytest.mark.timeout(TEST_SECONDS)]

FAULTY_RELEASE = "6a7ab1d3"


def judged(*arguments):
    return subprocess.run(
        [sys.executable, "-m", "mission", *arguments],
        env=os.environ | {"PYTHONPATH": str(TESTS)},
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def test_no_client_fails():
    done = judged()
    assert done.returncode == 0, done.stdout
    assert done.stdout.count(": served") == 6


def test_the_judge_finds_a_full_table_and_crossed_replies():
    found = judged(FAULTY_RELEASE).stdout
    assert "short connections: FAULT" in found, found
    assert "busy proxy: FAULT: open connections" in found, found


def test_no_client_of_syn_proxy_fails():
    done = judged("--cookies")
    assert done.returncode == 0, done.stdout
    assert done.stdout.count(": served") == 7
