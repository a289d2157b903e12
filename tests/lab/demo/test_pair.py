"""The files of the demonstration's pair."""

import shutil
from pathlib import Path

import msgspec
import pytest

from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.lab.demo.pair import CONF, copy_files


@pytest.mark.parametrize("name", ["director1.conf", "director2.conf"])
def test_the_copy_has_no_scripts_and_slow_checks(tmp_path: Path, name: str) -> None:
    copy_files(tmp_path)
    loaded = load_file(str(tmp_path / name))
    assert not loaded.errors
    router = msgspec.json.decode(loaded.router, type=RouterSpec)
    assert [one.spec.name for one in router.instances] == ["web4", "web6"]
    assert not router.scripts
    assert b"logger" not in bytes(loaded.router)
    assert {
        (check.delay_loop, check.connect_timeout)
        for virtual in read_director(loaded.spec).virtual_servers
        for server in virtual.real_servers
        for check in server.checks
    } == {(10, 10)}


def test_the_daemon_accepts_the_copy_of_a_clone_that_its_group_may_write(tmp_path, monkeypatch):
    clone, folder = shutil.copytree(CONF, tmp_path / "clone"), tmp_path / "copy"
    for path in (clone, *clone.iterdir()):
        path.chmod(0o775)
    monkeypatch.setattr("lvskeeper.lab.demo.pair.CONF", clone)
    folder.mkdir()
    copy_files(folder)
    assert not load_file(str(folder / "director1.conf")).errors
