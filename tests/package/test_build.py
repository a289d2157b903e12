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


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    if shutil.which("git") is None:
        pytest.skip("needs git")
    made = tmp_path / "clone"
    (made / "packaging").mkdir(parents=True)
    for name in ("version.py", ".gitattributes"):
        shutil.copy(ROOT / "packaging" / name, made / "packaging")
    git(made, "init")
    git(made, "add", ".")
    git(made, "commit", "-m", "first")
    return made


def test_the_version_rises_with_each_commit_for_pip_and_apt(clone: Path) -> None:
    found = ["0.1.0", version(clone)]
    (clone / "packaging/.gitattributes").write_text("")
    found.append(version(clone))
    for at in (NOON, NOON + 1):
        git(clone, "commit", "--all", "--allow-empty", "-m", "next", at=at)
        found.append(version(clone))
    assert found[1:] == [
        "0.1.20261227120000", "0.1.20261227120000+changed", "0.1.20261227120000.2",
        "0.1.20261227120001",
    ]  # fmt: skip
    for lower, higher in pairwise(found):
        assert Version(lower) < Version(higher)
        if shutil.which("dpkg"):
            subprocess.run(["dpkg", "--compare-versions", lower, "lt", higher], check=True)


def test_a_shallow_clone_and_an_archive_have_the_same_version(clone: Path, tmp_path: Path) -> None:
    git(clone, "commit", "--allow-empty", "-m", "next", at=NOON + 60)
    git(tmp_path, "clone", "--depth=1", f"file://{clone}", "shallow")
    git(clone, "archive", "--prefix=archive/", f"--output={tmp_path}/all.tar", "HEAD")
    subprocess.run(["tar", "-xf", "all.tar"], cwd=tmp_path, check=True)
    assert {version(tmp_path / name) for name in ("clone", "shallow", "archive")} == {
        "0.1.20261227120100"
    }


def test_a_copy_inside_another_repository_does_not_take_its_version(clone: Path) -> None:
    shutil.copytree(clone / "packaging", clone / "vendor/packaging")
    assert version(clone / "vendor") == "0.1.0+unknown"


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


@pytest.mark.parametrize(
    ("system", "command"),
    [
        ('ID=rocky\nID_LIKE="rhel centos fedora"', "dnf install python3.11"),
        ("ID=ubuntu\nID_LIKE=debian", "apt install python3.11 python3.11-venv"),
    ],
)
def test_the_newest_python_is_chosen_or_its_command_named(tmp_path, system, command):
    def choose():
        settings = {"PYTHON_FOLDER": tmp_path, "OS_RELEASE": tmp_path / "os", "PATH": os.defpath}
        return subprocess.run(
            [ROOT / "packaging/python.sh"],
            env=settings,
            check=False,
            capture_output=True,
            text=True,
        )

    (tmp_path / "os").write_text(system)
    (tmp_path / "python3.10").symlink_to("/bin/false")
    assert choose().stderr.endswith(f"hint: {command}\n")
    for name in ("python3.11", "python3.13", "python3.13-config"):
        shutil.copy("/bin/true", tmp_path / name)
    assert choose().stdout == f"{tmp_path}/python3.13\n"
