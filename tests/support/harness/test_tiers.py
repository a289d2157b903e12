"""Which tests belong to `make test`."""

import subprocess
import sys

import pytest
from support.paths import ROOT

SAMPLE = """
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
@pytest.mark.integration
def test_by_hand(): pass
"""


def collect(folder, text):
    (folder / "test_sample.py").write_text(text)
    command = [
        sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "support.harness.tiers",
        "--collect-only", "-q", "-c", ROOT / "pyproject.toml", "-o", f"pythonpath={ROOT / 'tests'}",
        "--rootdir", folder, "-m", "not integration", folder,
    ]  # fmt: skip
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_a_claim_cannot_leave_make_test(tmp_path):
    done = collect(
        tmp_path, SAMPLE.replace("def test_root", '@pytest.mark.claim("a")\ndef test_root')
    )
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "test_root shows a claim" in done.stderr


def test_only_tests_that_depend_on_the_code_alone_lack_the_marker(tmp_path):
    printed = collect(tmp_path, SAMPLE).stdout
    assert [line.partition("::test_")[2] for line in printed.splitlines() if "::" in line] == [
        "steady_pure", "steady_on_the_steady_clock", "steady_claim",
    ]  # fmt: skip
    assert "3/11 tests collected" in printed
