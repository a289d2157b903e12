"""What doctor says of a daemon that lacks something, or keeps dying."""

import json
import os
import re
import signal
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.daemon.commands import command
from support.observe.incidents import changed
from support.waiting import wait_until

from lvskeeper import __version__
from lvskeeper.cli.client import Client
from lvskeeper.cli.outdated import outdated
from lvskeeper.daemon.compile.service import Service, UnitState
from lvskeeper.doctor.daemon import restarts, running
from lvskeeper.doctor.findings import Grade
from lvskeeper.lab.daemon import Daemon
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind

ROUTER = """vrrp_instance web {
    interface front
    virtual_router_id 51
    virtual_ipaddress {
        192.0.2.100
    }
}
"""


@pytest.mark.parametrize(
    ("state", "age", "text"),
    [
        (UnitState(), None, ""),
        (UnitState("activating", "start"), None, ""),
        (UnitState("active", "running", restarts=1), 5.0, ""),
        (UnitState("active", "running", restarts=9), 86_400.0, ""),
        (UnitState("active", "running", restarts=9), 5.0, "restarted lvskeeper.service 9 times"),
        (UnitState("activating", "start", restarts=4), None, "not up after 4 restarts"),
        (UnitState("activating", "auto-restart", restarts=1), None, "not up after 1 restart"),
        (UnitState("deactivating", "stop-post", restarts=2), None, "not up after 2 restarts"),
        (UnitState("failed", "failed", status=2), None, "has failed with status 2"),
    ],
)
def test_a_service_that_systemd_cannot_keep_up(state: UnitState, age: float, text: str) -> None:
    found = [(one.verdict, text in one.text) for one in restarts(Service(state=state), age)]
    assert found == ([(Grade.PROBLEM, True)] if text else [])


@pytest.mark.integration
@pytest.mark.root
def test_a_process_that_keeps_dying_and_what_the_daemon_lacks(laboratory, tmp_path: Path) -> None:
    file = tmp_path / "router.conf"
    file.write_text(ROUTER)
    client = Client(tmp_path / "run")

    def router() -> int | None:
        return next(one.pid for one in client.snapshot().daemon.roles if one.name == "router")

    def problems(snapshot) -> list[str]:
        return [one.text for one in running(snapshot) if one.topic == "daemon"]

    with Daemon(laboratory.director, file, tmp_path / "run") as daemon:
        daemon.start()
        for deaths in range(1, 4):
            assert not problems(client.snapshot())
            os.kill(router(), signal.SIGKILL)
            wait_until(lambda n=deaths: len(daemon.events("role_revived")) == n)
        snapshot = client.snapshot()
    assert problems(snapshot) == ["the router role has died 3 times in the last 5 minutes"]
    fails = Problem.headed(ProblemKind.FEATURE_FAILS, "it does not work", heading="toa")
    lacking = replace(snapshot.router, refusals=(fails,))
    calm = changed(snapshot, router=lacking, daemon=replace(snapshot.daemon, roles=()))
    assert problems(calm) == ["toa: it does not work"]


@pytest.mark.integration
@pytest.mark.root
def test_status_and_doctor_say_what_differs_from_the_disk(laboratory, tmp_path: Path) -> None:
    file, old, new = (tmp_path / name for name in ("main.conf", "a.inc", "b.inc"))
    file.write_text(f"{ROUTER}include *.inc\n")
    old.touch()
    client = Client(tmp_path / "run")

    def notes(*words):
        found = command(*words, "--run-dir", tmp_path / "run").out
        return re.findall("the running configuration differs from (.*) on the disk", found)

    def in_json():
        shown = command("status", "-o", "json", "--run-dir", tmp_path / "run").out
        return json.loads(shown)["changed_files"]

    with Daemon(laboratory.director, file, tmp_path / "run") as daemon:
        daemon.start()
        file.touch()
        assert notes("status") == in_json() == []
        file.write_text(f"# changed\n{file.read_text()}")
        old.rename(new)
        assert notes("status") == [f"{old}, {new}, {file}"]
        assert in_json() == [str(old), str(new), str(file)]
        assert notes("doctor", "--listen", "0") == notes("status")
        assert command("reload", "--run-dir", tmp_path / "run").status == 0
        assert notes("status") == []
        snapshot = client.snapshot()
        older = replace(snapshot, daemon=replace(snapshot.daemon, version="0.0.9"))
        assert [*outdated(client, older)] == [
            (f"version 0.0.9 runs, but {__version__} is installed", "lvskeeper restart")
        ]


@pytest.mark.integration
@pytest.mark.root
def test_after_a_rollback_status_does_not_advise_a_plain_reload(laboratory, tmp_path: Path) -> None:
    file, run_dir = tmp_path / "main.conf", tmp_path / "run"
    file.write_text(ROUTER)
    with Daemon(laboratory.director, file, run_dir) as daemon:
        daemon.start()
        file.write_text(ROUTER.replace("192.0.2.100", "192.0.2.101"))
        assert command("reload", "--no-wait", "--confirm", "1s", "--run-dir", run_dir).status == 0
        wait_until(lambda: Client(run_dir).snapshot().daemon.last_reload == "rolled back")
        assert (
            f"differs from {file} on the disk, because the last reload was rolled back; "
            "restore or correct that first: run `lvskeeper reload --confirm 60s`\n"
        ) in command("status", "--run-dir", run_dir).out
