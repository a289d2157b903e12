"""``lvskeeper toa`` on a real server, and the same command in the package for real servers."""

import json
import subprocess
import sys

import pytest
from support.kernel.toa import NEEDS_PROGRAMS, place
from support.paths import ROOT

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]


@pytest.fixture(scope="module")
def room(tmp_path_factory):
    with place(tmp_path_factory.mktemp("toa")) as made:
        yield made


@pytest.fixture(scope="module")
def packaged(tmp_path_factory):
    """Return the command of the package, with the system's Python and nothing else."""
    folder = tmp_path_factory.mktemp("package")
    package = subprocess.run(
        [ROOT / "packaging/toa-deb.sh", folder], check=True, stdout=subprocess.PIPE, text=True
    ).stdout.strip()
    subprocess.run(["dpkg-deb", "-x", package, folder], check=True)
    return [folder / "usr/lib/lvskeeper-toa/bin/python", "-IB", folder / "usr/bin/lvskeeper-toa"]


@pytest.fixture(params=["lvskeeper", "lvskeeper-toa"])
def toa(request, room):
    if request.param == "lvskeeper":
        command = [sys.executable, "-m", "lvskeeper", "toa"]
    else:
        command = request.getfixturevalue("packaged")

    def run(*words):
        done = subprocess.run(
            [*command, *words, "--pins", room.pins], capture_output=True, text=True, timeout=60,
            check=False,
        )  # fmt: skip
        return done.returncode, done.stdout, done.stderr

    return run


def test_enable_status_and_disable(toa, room):
    assert toa("status") == (1, "TOA is not enabled\n", "")
    assert toa("enable", "--cgroup", room.cgroup, "--trust", "10.0.0.10", "fd00::/64") == (
        0,
        "",
        "",
    )

    status, text, _ = toa("status")
    assert status == 0
    assert text.startswith("trusted directors: 10.0.0.10/32, fd00::/64\nhandshakes:\n")
    shown = json.loads(toa("status", "-o", "json")[1])
    assert isinstance(shown.pop("deferring_listeners"), list)
    assert shown == {
        "enabled": True,
        "trusted": ["10.0.0.10/32", "fd00::/64"],
        "counters": {"read": 0, "missing": 0, "untrusted": 0, "malformed": 0},
    }

    assert toa("disable") == (0, "", "")
    assert toa("disable") == (0, "TOA is not enabled\n", "")


def test_enable_needs_directors_to_trust(toa):
    status, _, error = toa("enable")
    assert status == 2
    assert "--trust" in error
