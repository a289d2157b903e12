"""The version of a build, and the script that compiles the eBPF programs for it."""

import os
import re
import shutil
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest
from support.paths import ROOT

from packaging.version import Version

NOON = 1_798_372_800
"""2026-12-27 12:00 UTC."""
RISING = [
    "1.0.0", "1.0.0.20261227120000",
    "1.0.0.20261227120000+changed", "1.0.0.20261227120000.2", "1.0.0.20261227120001", "1.0.1",
    "1.1.0",
]  # fmt: skip
"""A released version, and those of later builds."""


def git(folder: Path, *words: str, at: int = NOON) -> None:
    settings = ("user.name=test", "user.email=test@example.org", "commit.gpgsign=false")
    subprocess.run(
        ["git", *(word for one in settings for word in ("-c", one)), *words],
        cwd=folder, check=True, capture_output=True,
        env=os.environ | {"GIT_COMMITTER_DATE": f"{at} +0900"},
    )  # fmt: skip


def version(tree: Path) -> str:
    command = [sys.executable, tree / "packaging/version.py"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def commit_release(clone: Path, number: str, at: int) -> None:
    (clone / "lvskeeper/RELEASE").write_text(f"{number}\n")
    git(clone, "add", ".")
    git(clone, "commit", "-m", f"packaging: release {number}", at=at)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A repository whose last commit is the release 1.0.0."""
    if shutil.which("git") is None:
        pytest.skip("needs git")
    made = tmp_path / "clone"
    for name in ("packaging/version.py", "packaging/.gitattributes", "lvskeeper/__init__.py"):
        (made / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, made / name)
    git(made, "init")
    commit_release(made, "1.0.0", NOON - 60)
    return made


def test_each_commit_has_its_version(clone: Path) -> None:
    found = [version(clone)]
    git(clone, "commit", "--allow-empty", "-m", "packaging: release 1.0.0 with a manual")
    found.append(version(clone))
    (clone / "packaging/.gitattributes").write_text("")
    found.append(version(clone))
    for at in (NOON, NOON + 1):
        git(clone, "commit", "--all", "--allow-empty", "-m", "next", at=at)
        found.append(version(clone))
    for number in ("1.0.1", "1.1.0"):
        commit_release(clone, number, NOON + 1)
        found.append(version(clone))
    assert found == RISING


def test_versions_rise_for_pip() -> None:
    for lower, higher in pairwise(RISING):
        assert Version(lower) < Version(higher)


@pytest.mark.package
def test_versions_rise_for_apt_and_dnf() -> None:
    for lower, higher in pairwise(RISING):
        script = '. "$0"; dpkg --compare-versions $(debian_version $1) lt $(debian_version $2)'
        words = (ROOT / "packaging/deb-fields.sh", lower, higher)
        subprocess.run(["bash", "-c", script, *words], check=True)
        command = ["rpm", "--eval", f"%{{lua:print(rpm.vercmp('{lower}', '{higher}'))}}"]
        assert subprocess.check_output(command, text=True) == "-1\n"


@pytest.mark.parametrize(
    ("subject", "expected"), [(None, "1.0.0"), ('say "a" or \\', "1.0.0.20261227120000")]
)
def test_a_shallow_clone_and_an_archive_have_the_same_version(clone, tmp_path, subject, expected):
    if subject:
        git(clone, "commit", "--allow-empty", "-m", subject)
    git(tmp_path, "clone", "--depth=1", f"file://{clone}", "shallow")
    git(clone, "archive", "--prefix=archive/", f"--output={tmp_path}/all.tar", "HEAD")
    subprocess.run(["tar", "-xf", "all.tar"], cwd=tmp_path, check=True)
    assert {version(tmp_path / name) for name in ("clone", "shallow", "archive")} == {expected}


def test_a_copy_inside_another_repository_does_not_take_its_version(clone: Path) -> None:
    for folder in ("packaging", "lvskeeper"):
        shutil.copytree(clone / folder, clone / "vendor" / folder)
    assert version(clone / "vendor") == "1.0.0+unknown"


def test_a_tree_that_was_not_built_names_the_last_release(clone: Path) -> None:
    command = [sys.executable, "-c", "import lvskeeper; print(lvskeeper.__version__)"]
    assert subprocess.check_output(command, cwd=clone, text=True) == "1.0.0+source\n"


def test_without_clang_the_packages_are_named_and_no_old_object_stays(tmp_path: Path) -> None:
    for folder in ("packaging", "lvskeeper/bpf", "bin"):
        (tmp_path / folder).mkdir(parents=True)
    script = shutil.copy(ROOT / "packaging/bpf.sh", tmp_path / "packaging")
    for name in ("dirname", "find", "rm", "uname"):
        (tmp_path / "bin" / name).symlink_to(shutil.which(name))
    old = tmp_path / "lvskeeper/bpf/one.bpf.o"
    for path in (old, old.with_suffix(".c"), old.with_name("one.h")):
        path.touch()
    os.utime(old, (0, 0))
    done = subprocess.run(
        [script], env={"PATH": str(tmp_path / "bin")}, check=False, capture_output=True, text=True
    )
    assert done.returncode == 4
    assert "install clang and libbpf-dev" in done.stderr
    assert not old.exists()


def test_make_test_sets_each_variable_that_make_quick_sets() -> None:
    def variables(script: str) -> set[str]:
        return set(re.findall(r"\b([A-Z][A-Z_]+)=", (ROOT / "tests/tools" / script).read_text()))

    assert set() < variables("quick.sh") <= variables("test.sh")


def test_make_passes_the_chosen_python_to_its_scripts():
    command = ["make", "--silent", "--eval", "chosen: ; @echo $$PYTHON", "chosen"]
    settings = {"PYTHON": "python3.15", "PATH": os.defpath}
    assert subprocess.check_output(command, cwd=ROOT, env=settings, text=True) == "python3.15\n"


def test_python_is_found_behind_a_shim_or_the_ways_to_get_it_are_named(tmp_path):
    def choose(**settings):
        settings["PATH"] = f"{tmp_path}/bin"
        return subprocess.run([script], env=settings, check=False, capture_output=True, text=True)

    for folder in ("bin", "packaging"):
        (tmp_path / folder).mkdir()
    script = shutil.copy(ROOT / "packaging/python.sh", tmp_path / "packaging")
    for name in ("cat", "dirname"):
        (tmp_path / "bin" / name).symlink_to(shutil.which(name))
    (tmp_path / "bin/python3").symlink_to("/bin/false")
    refused = choose()
    assert refused.returncode == 4
    assert "needs Python 3.15 or newer, not free-threaded, and the PATH has none" in refused.stderr
    assert "uv python install 3.15" in refused.stderr

    shim = tmp_path / "bin/python3.15"
    shim.write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    shim.chmod(0o755)
    assert choose().stdout == f"{Path(sys.executable).resolve()}\n"
    assert "PYTHON=python3 is not that" in choose(PYTHON="python3").stderr
