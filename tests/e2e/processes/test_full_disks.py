"""A daemon whose folders are full or read-only. The IPVS table is in memory."""

import contextlib
import shutil
import time

import pytest
from support.networks.fullnat_net import run
from support.pair.joined_pair import SERVERS, STATE_SYNC, TEXT, joined_pair
from support.paths import ROOT, TESTS
from support.waiting import wait_until

from lvskeeper.daemon.runtime.spare_dir import dir_in_use
from lvskeeper.errors import ExitStatus

pytestmark = [pytest.mark.integration, pytest.mark.root]

FIRST, SECOND = SERVERS.values()
CLIENT = "192.0.2.66"


@pytest.fixture
def director(tmp_path, monkeypatch):
    """A director with a small file system for its runtime directory, and one for state and log."""
    monkeypatch.setenv("PYTHONPATH", f"{TESTS}:{ROOT}")
    with joined_pair(tmp_path, in_memory=True) as (_, one, _), contextlib.ExitStack() as stack:
        one.block.write_text("")
        one.daemon.options += ["--log-file", str(one.state_dir / "log")]
        for folder in (one.daemon.run_dir, one.state_dir):
            run(f"mkdir -p {folder} && mount -t tmpfs -o size=256k,mode=755 none {folder}")
            stack.callback(run, f"umount --lazy {folder}")
        yield one
        assert not one.daemon.noise


@contextlib.contextmanager
def full(_daemon, folder):
    run(f"cat /dev/zero >{folder}/filler", check=False)
    yield
    (folder / "filler").unlink()


@contextlib.contextmanager
def read_only(daemon, folder):
    run(f"mount -o remount,ro {folder}")
    yield
    for pid in ("$$", daemon.pids[0]):  # the daemon has a copy of the mount, as under systemd
        run(f"nsenter --mount --target {pid} mount -o remount,rw {folder}")


def is_denied(director):
    return CLIENT in director.host.run(["nft", "list", "ruleset"]).stdout


@pytest.mark.parametrize("trouble", [full, read_only])
def test_orders_act_without_a_state_directory_and_are_stored_when_it_recovers(director, trouble):
    director.daemon.start()
    assert director.command("weight", SECOND, "7").returncode == 0
    assert director.daemon.stop() == 0
    (director.daemon.run_dir / "overrides.json").unlink()
    with trouble(director.daemon, director.state_dir):
        director.daemon.start()
        for words in (("deny", CLIENT), ("drain", FIRST)):
            done = director.command(*words)
            assert done.returncode == 0, done.stderr
            assert f"the order holds, but is not stored: {director.state_dir}/" in done.stderr
        assert is_denied(director)
        assert director.weights() == {22: 7}
        wait_until(lambda: "denials.json" in str(director.snapshot().problems))
    wait_until(lambda: ".json" not in str(director.snapshot().problems))
    assert director.daemon.stop() == 0
    assert "client_denied" in (director.state_dir / "log").read_text()
    (director.daemon.run_dir / "overrides.json").unlink()
    director.daemon.start()
    assert is_denied(director)
    assert director.weights() == {22: 7}


def test_it_starts_keeps_a_drain_and_stops_with_a_full_runtime_directory(director):
    daemon = director.daemon
    with full(daemon, daemon.run_dir):
        director.start(master=True)
        assert director.command("drain", FIRST).returncode == 0
        since = time.monotonic()
        daemon.end(daemon.role("director"))
        daemon.wait_for("role_revived", since=since)
        assert director.weights() == {22: 1}
        assert daemon.stop() == 0
    assert director.weights() == {}


def test_a_full_runtime_directory_is_no_refusal_of_the_kernel(director):
    daemon = director.daemon
    daemon.file.write_text(STATE_SYNC + TEXT.replace("lb_kind DR", "lb_kind NAT"))
    with full(daemon, daemon.run_dir):
        daemon.start()
        daemon.wait_for("state_sync_started")
        assert f"PROBLEM: files: {daemon.run_dir}/" in director.command("status").stdout
        assert str(daemon.run_dir) not in director.command("reload").stderr


def test_it_starts_takes_orders_and_stops_with_a_read_only_runtime_directory(director):
    daemon = director.daemon
    daemon.start()
    daemon.kill()
    run(f"mount -o remount,ro {daemon.run_dir}")
    try:
        daemon.file.write_text(TEXT.replace(" 80 ", " 81 "))
        daemon.start()
        assert [key.port for key in director.table.kernel.table] == [81]
        assert "stands in" in daemon.wait_for("upkeep_failed").fields["message"]
        assert director.command("drain", FIRST).returncode == 0
        assert director.weights() == {22: 1}
        assert director.command("run", "-f", str(daemon.file)).returncode == ExitStatus.BUSY
        assert daemon.stop() == 0
        assert director.weights() == {}
    finally:
        shutil.rmtree(dir_in_use(daemon.run_dir))
