"""The flight recorder of a daemon with VRRP: a dump on demand, and the machines do it again."""

import re
import shutil
import time
from pathlib import Path

import pytest
from support.daemon.commands import command
from support.vrrp.daemon_site import instance, site

from lvskeeper.core.vrrp.recording import Kind
from lvskeeper.core.vrrp.replay import differences, replay
from lvskeeper.core.vrrp.states import State
from lvskeeper.observe.views.recording import read_flight

pytestmark = [pytest.mark.integration, pytest.mark.root]


def test_a_failover_is_dumped_on_demand_and_replays(tmp_path: Path) -> None:
    with site(tmp_path, instance(priority=100), instance(priority=150)) as made:
        made.peer.start()
        made.wait("MASTER", who="peer")
        made.daemon.start()
        made.daemon.wait_for("vrrp_master_learned")
        made.reload(instance(priority=90))
        run_dir = str(made.daemon.run_dir)
        mark = made.daemon.events("vrrp_master_learned")[-1].seen
        made.peer.kill()
        made.wait("MASTER", since=mark)
        dumped = command("dump", "--run-dir", run_dir)
        assert dumped.status == 0, dumped.err
        file = Path(dumped.out.strip())
        flight = read_flight(file)
        assert flight.problems == ()
        assert flight.reason == "requested by root"
        assert "vrrp_state_changed" in {entry.event for entry in flight.events}
        assert flight.router is not None
        segments = flight.router.segments
        changes = [change for one in segments for change in one.changes]
        assert (changes[-1].old, changes[-1].new) == (State.BACKUP, State.MASTER)
        for segment in segments:
            assert differences(segment, replay(segment)) == []
        kinds = {one.kind for segment in segments for _, one in segment.inputs}
        assert {Kind.ADVERT, Kind.TIMER} <= kinds
        shown = command("replay", file, "--inputs", "--events")
        assert shown.status == 0, shown.err
        assert "one BACKUP to MASTER: no advert within the master-down time" in shown.out
        assert "eth0 vrid 5: advert of 192.0.2.2, priority 150, every 0.1 s" in shown.out
        assert "the replay made the same" in shown.out


def test_events_and_recordings_survive_a_reboot(tmp_path: Path) -> None:
    state = tmp_path / "state"
    state.mkdir()
    with site(tmp_path, instance()) as made:
        daemon = made.daemon
        places = "--run-dir", daemon.run_dir, "--state-dir", state
        daemon.options += ["--state-dir", str(state)]
        daemon.start()
        made.wait("MASTER")
        assert "has been MASTER" in command("explain", "one", "--run-dir", daemon.run_dir).out
        assert command("explain", "192.0.2.77", "--run-dir", daemon.run_dir).status == 9
        file = Path(command("dump", *places).out.strip())
        assert daemon.stop() == 0
        shutil.rmtree(daemon.run_dir)

        def changes(*period: str) -> list[str]:
            done = command("events", *places, "--about", "one", "-e", "vrrp_state_changed", *period)
            assert done.status == 0, done.err
            return re.findall(r"new=(\w+)", done.out)

        assert changes("--since", "yesterday") == ["BACKUP", "MASTER", "INIT"]
        assert changes("--since", "2h", "--until", "1h") == []
        (row,) = command("dump", "--list", *places).out.splitlines()[1:]
        assert row.endswith(f"requested by root  {state / 'flight' / file.name}")
        assert command("replay", row.split()[-1]).status == 0
        since = time.monotonic()
        daemon.start()
        made.wait("MASTER", since=since)
        assert changes("--since", "1h") == ["BACKUP", "MASTER", "INIT", "BACKUP", "MASTER"]


def test_what_is_no_recording_is_refused(tmp_path: Path) -> None:
    other = tmp_path / "other.json.gz"
    other.write_text("{}")
    refused = command("replay", other)
    assert refused.status == 2
    assert str(other) in refused.err
