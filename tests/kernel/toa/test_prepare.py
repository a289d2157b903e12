"""A daemon with a user of its own uses programs that root has loaded for it."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.fullnat_net import empty_namespace, run
from support.own_user import NOBODY, as_nobody
from support.toa import NEEDS_PROGRAMS

from lvskeeper.kernel.toa.prepare import (
    FAST_PATH,
    SETS,
    TOA,
    VIP_CHECK,
    pins_of,
    prepare,
    wanted_by,
)

USE = """
import sys
from pathlib import Path
from lvskeeper.fullnat.toa import ToaTables
from lvskeeper.kernel.network.device_programs import attach
from lvskeeper.kernel.toa.director import HOOK, DirectorPrograms
programs = DirectorPrograms(Path(sys.argv[1]))
programs.fill(ToaTables(frozenset({bytes(4)})))
attach(HOOK, programs.filters(), [1])
print(sum(programs.counters().values()))
"""
USE_FAST_PATH = """
import sys
from pathlib import Path
from lvskeeper.kernel.network.device_programs import attach
from lvskeeper.kernel.toa.fast_path import HOOK, FastPathPrograms
programs = FastPathPrograms(Path(sys.argv[1]))
programs.fill([], {})
programs.permit(5)
attach(HOOK, programs.filters(), [1])
print(sum(programs.counts(0)))
"""


@pytest.fixture
def run_dir() -> Iterator[Path]:
    # Not in tmp_path, whose parents are closed to other users
    with tempfile.TemporaryDirectory() as name:
        yield Path(name, "run")
        subprocess.run(["umount", Path(name, "run/bpf")], check=False)


def use(command: list[str], pins: Path, code: str = USE) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*command, sys.executable, "-c", code, pins], capture_output=True, text=True, check=False
    )


@pytest.mark.root
@NEEDS_PROGRAMS
def test_a_user_without_the_right_to_load_programs_can_use_them(run_dir: Path) -> None:
    nobody = as_nobody(run_dir.parent)
    with empty_namespace():
        refused = use(nobody, pins_of(run_dir, TOA))
        assert "systemctl reload lvskeeper" in refused.stderr

        for _ in range(2):  # the second time as at the next start
            assert not prepare(run_dir, NOBODY, SETS)

        assert use(nobody, pins_of(run_dir, TOA)).stdout == "0\n"
        assert run("tc filter show dev lo egress").count("lvskeeper_toa") == 1


@pytest.mark.root
@NEEDS_PROGRAMS
def test_such_a_user_can_run_the_fast_path(run_dir: Path) -> None:
    nobody = as_nobody(run_dir.parent)
    with empty_namespace():
        assert not prepare(run_dir, NOBODY, [FAST_PATH])
        done = use(nobody, pins_of(run_dir, FAST_PATH), USE_FAST_PATH)
        assert done.stdout == "0\n", done.stderr
        assert run("tc filter show dev lo ingress").count("lvskeeper_fast_path") == 1


def test_only_a_configuration_with_the_keyword_needs_them(tmp_path: Path) -> None:
    file = tmp_path / "conf.d/one.conf"
    file.parent.mkdir()
    file.write_text("virtual_server 192.0.2.1 80 {\n  # toa\n}\n")
    assert not wanted_by(tmp_path)
    file.write_text("virtual_server 192.0.2.1 80 {\n  toa\n}\n")
    assert wanted_by(tmp_path) == [TOA]
    file.write_text("virtual_server 192.0.2.1 80 {\n  check_vip yes\n}\n")
    assert wanted_by(tmp_path) == [VIP_CHECK]
