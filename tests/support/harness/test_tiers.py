"""A test that does not belong to `make test` must say so."""

import re
import subprocess
import sys

import pytest
from support.paths import ROOT

STEADY = """
import asyncio, time, pytest
from hypothesis import given, strategies

def helper(): return [time.process_time() for _ in "a"]

def test_steady_pure(): pass
@pytest.mark.asyncio
@pytest.mark.steady_clock
async def test_steady_on_the_steady_clock(): await asyncio.sleep(1)
@pytest.mark.ipvs
@pytest.mark.claim("README.md")
def test_steady_claim(): time.sleep(1)
"""
UNSTEADY = """
@pytest.mark.root
@pytest.mark.steady_clock
def test_root(): pass
@pytest.mark.asyncio
async def test_loop(): pass
@pytest.mark.ipvs
def test_ipvs(): pass
@pytest.mark.skipif(False, reason="needs a program")
def test_program(): pass
@pytest.mark.steady_clock(skip=False)
def test_other_timers(): pass
@pytest.mark.steady_clock
def test_measures_in_a_helper(): helper()
@given(strategies.none())
def test_sleeps_in_a_property(_): time.sleep(1)
"""


def collect(folder, text):
    (folder / "test_sample.py").write_text(text)
    command = [
        sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "support.harness.tiers",
        "--collect-only", "-q", "-c", ROOT / "pyproject.toml", "-o", f"pythonpath={ROOT / 'tests'}",
        "--rootdir", folder, "-m", "not integration and not ipvs or claim", folder,
    ]  # fmt: skip
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("marker", ["root", "integration"])
def test_a_claim_cannot_leave_make_test(tmp_path, marker):
    claim = f'@pytest.mark.claim("a")\n@pytest.mark.{marker}\ndef test_claim(): pass'
    done = collect(tmp_path, STEADY + claim)
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "test_claim shows a claim, so it must run with `make test`" in done.stderr


def test_each_missing_marker_fails_the_run_with_its_reason(tmp_path):
    done = collect(tmp_path, STEADY + UNSTEADY)
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert re.findall(r"::test_(.*): add @pytest.mark.integration", done.stderr) == [
        "ipvs needs ip_vs and shows no claim",
        "loop runs an event loop on the real clock",
        "measures_in_a_helper measures time with `process_time`",
        "other_timers waits for real timers in spite of `steady_clock`",
        "program has `skipif`, and so depends on the machine",
        "root needs root, and so the machine's kernel",
        "sleeps_in_a_property uses `sleep` on the real clock",
    ]


def test_only_a_marker_takes_a_test_out_of_make_test(tmp_path):
    marked = re.sub(r"(?m)^(async )?def ", r"@pytest.mark.integration\n\g<0>", UNSTEADY)
    done = collect(tmp_path, STEADY + marked)
    assert re.findall(r"::test_(.*)", done.stdout) == [
        "steady_pure", "steady_on_the_steady_clock", "steady_claim",
    ]  # fmt: skip
    assert "3/10 tests collected" in done.stdout
