"""Processes of a daemon die again and again, or freeze. The IPVS table is in memory."""

import contextlib
import time
from pathlib import Path

import pytest
from support.daemon.commands import output
from support.harness.stories import side_by_side
from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer
from support.paths import ROOT, TESTS
from support.vrrp.daemon_site import VIP, instance, site
from support.vrrp.lan import OWN, THEIRS
from support.waiting import wait_until

from lvskeeper.core.ipvs.dialect import MAINLINE

pytestmark = [pytest.mark.integration, pytest.mark.root]

SERVICE = (
    f"virtual_server {VIP} 80 {{\nprotocol TCP\nlb_kind DR\nreal_server 192.0.2.3 80 {{\n}}\n}}\n"
)


@pytest.fixture(scope="module", autouse=True)
def _python_path():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", f"{TESTS}:{ROOT}")
        yield


@contextlib.contextmanager
def master(folder, setting=""):
    """Yield the site with a started master, and that master's IPVS."""
    text = f"global_defs {{\n{setting}\n}}\n{instance(priority=200, interval=0.5)}{SERVICE}"
    with (
        TableServer(FakeIpvs(MAINLINE), folder / "ipvs") as table,
        site(folder, text, instance(interval=0.5)) as it,
    ):
        it.daemon.wrapper += ["-m", "support.ipvs.on_table", str(table.path)]
        it.daemon.start()
        it.wait("MASTER")
        assert table.kernel.table
        yield it, table.kernel


def crash_loop(folder):
    """Each new director sends a heartbeat; the peer still takes over, until a director lasts."""
    with master(folder, "vrrp_director_timeout 4") as (it, _):
        it.peer.start()
        for _ in range(3):
            since = time.monotonic()
            it.daemon.end(it.daemon.role("director"))
            it.daemon.wait_for("role_revived", since=since)
        it.daemon.wait_for("director_silent", since=since)
        it.wait_for_holders(THEIRS)
        it.daemon.wait_for("director_back", since=since)
        it.wait_for_holders(OWN)


def stop_after_a_crash(folder):
    with master(folder) as (it, kernel):
        (it.daemon.run_dir / "director.json").unlink()
        it.daemon.end(it.daemon.role("director"))
        assert it.daemon.stop() == 0
        assert not kernel.table


def stop_that_keeps_after_a_crash(folder):
    with master(folder, "lvs_keep_on_stop yes") as (it, kernel):
        it.daemon.end(it.daemon.role("director"))
        assert it.daemon.stop() == 0
        assert kernel.table


def stop_while_frozen(folder):
    with master(folder) as (it, kernel):
        it.daemon.freeze(it.daemon.role("director"))
        assert it.daemon.stop() == 0
        assert not kernel.table


def control_process(daemon):
    assert "MASTER" in output(daemon, "status")
    (pid,) = (pid for pid in daemon.pids if "control" in Path(f"/proc/{pid}/comm").read_text())
    return pid


def frozen_control(folder):
    """A frozen control process is replaced; the peer's, which is older and only idle, stays."""
    with master(folder) as (it, _):
        it.peer.start()
        output(it.peer, "status")
        it.daemon.freeze(control_process(it.daemon))
        socket = it.daemon.run_dir / "control.sock"
        first = socket.stat().st_ino
        it.daemon.wait_for("role_stuck", process="control")
        wait_until(lambda: socket.stat().st_ino != first)
        assert "MASTER" in output(it.daemon, "status")
        assert not it.peer.events("role_stuck")


ends, test_story = side_by_side([
    crash_loop, stop_after_a_crash, stop_that_keeps_after_a_crash, stop_while_frozen,
    frozen_control,
])  # fmt: skip
