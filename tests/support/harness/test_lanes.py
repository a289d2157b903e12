"""``--lanes`` hides no failure, and keeps files apart."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.paths import ROOT, TESTS

FAILING = """
import os, socket, pytest

def test_fails(): assert 1 + 1 == 3
def test_dies(): os._exit(0)
def test_skips(): pytest.skip("a reason")

def test_leaks():
    cycle = [socket.socket()]
    cycle.append(cycle)
"""
APART = """
import os, socket
from pathlib import Path

def test_alone():
    assert len(list(Path("/proc").glob("[0-9]*"))) == 2
    Path("/run/only-one").touch(exist_ok=False)
    assert [name for _, name in socket.if_nameindex()] == ["lo"]
"""
STALLED = """
import gc, time, pytest
from pathlib import Path
from support.harness.stalls import Stalls

def stall():
    for stalls in gc.unfreeze() or gc.get_objects():
        if type(stalls) is Stalls:
            stalls._last.value = time.monotonic()

@pytest.mark.integration
@pytest.mark.root
def test_once():
    if not Path("first").exists():
        Path("first").touch()
        stall()
        raise AssertionError("the first time")

@pytest.mark.integration
@pytest.mark.root
def test_always(): assert False

def test_without_a_real_peer():
    Path("only").touch(exist_ok=False)
    assert False
"""


def run(folder: Path, *options: str, **files: str) -> str:
    for name, text in (files | {"conftest": (TESTS / "conftest.py").read_text()}).items():
        (folder / f"{name}.py").write_text(text)
    command = [
        sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--lanes", "2", "--rootdir",
        folder, "-c", ROOT / "pyproject.toml", "--basetemp", folder / "tmp", *options, folder,
    ]  # fmt: skip
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=folder)
    return f"{done.stdout}{done.stderr}status {done.returncode}"


def test_each_kind_of_failure_is_reported(tmp_path: Path) -> None:
    said = run(tmp_path, test_failing=FAILING)
    assert "assert (1 + 1) == 3" in said
    assert "the process of its file has ended" in said
    assert "unclosed <socket" in said
    assert "2 failed, 1 passed, 1 skipped, 1 error" in said
    assert said.endswith("status 1")


@pytest.mark.integration
@pytest.mark.root
def test_files_share_no_process_no_network_and_no_run_folder(tmp_path: Path) -> None:
    said = run(tmp_path, test_one=APART, test_two=APART)
    assert "2 passed" in said
    assert said.endswith("status 0")


@pytest.mark.integration
@pytest.mark.root
def test_a_failure_during_a_stall_is_repeated_once_and_shown(tmp_path: Path) -> None:
    said = run(tmp_path, "--repeat-after-stall", test_stalled=STALLED)
    repeated = [line.rpartition("::")[2] for line in said.splitlines() if "REPEATED" in line]
    assert repeated == ["test_once", "test_always"]
    assert "the first time" in said
    assert "2 failed, 1 passed" in said


@pytest.mark.integration
@pytest.mark.root
def test_without_the_option_nothing_is_repeated(tmp_path: Path) -> None:
    said = run(tmp_path, test_stalled=STALLED)
    assert "REPEATED" not in said
    assert "3 failed" in said
