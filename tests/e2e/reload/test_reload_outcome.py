"""A reload is judged by its outcome: what the machine lacks is refused, what was lost is named."""

import json
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.lan import OWN, PROMPT, wait_until
from support.vrrp.two_hosts import DEVICE

from lvskeeper.errors import ExitStatus
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import VIPS4, Laboratory, Plan, real_server

pytestmark = [pytest.mark.integration, pytest.mark.root]

OTHER: Final = "192.0.2.106"
LATE: Final = "late0"
FAILING: Final = 'vrrp_script ok {\n script "/usr/bin/timeout 3 sleep 1000"\n interval 20\n}\n'
"""Its first result takes longer than an election."""


def _start(it: Site) -> None:
    it.daemon.start()
    it.wait("MASTER")
    it.wait_for_holders(OWN)


def _command(it: Site, *words: str) -> subprocess.CompletedProcess[str]:
    return it.lan.own.run([sys.executable, "-m", "lvskeeper", *words], check=False)


def _ask(it: Site, command: str, *options: str) -> subprocess.CompletedProcess[str]:
    return _command(it, command, "--run-dir", str(it.daemon.run_dir), *options)


def _reload(it: Site, text: str, *options: str) -> tuple[int, str, str]:
    it.daemon.file.write_text(PROMPT + text)
    done = _ask(it, "reload", *options)
    return done.returncode, done.stdout, done.stderr


def _plan(it: Site) -> str:
    return _ask(it, "plan", str(it.daemon.file)).stdout


def _metric(it: Site) -> str:
    shown = _ask(it, "metrics").stdout
    (line,) = [one for one in shown.splitlines() if one.startswith("lvskeeper_last_reload_succ")]
    return line.removeprefix("lvskeeper_last_reload_successful")


def a_misspelt_interface_is_refused(folder: Path) -> None:
    """It would take the address off both directors; `check` refuses it as well."""
    with site(folder, instance()) as it:
        _start(it)
        since = time.monotonic()
        for wrong in (
            instance(device="eht0"),
            instance("one", "track_interface {", "eht1", "}"),
        ):
            status, out, err = _reload(it, wrong)
            assert (status, out) == (ExitStatus.CONFIG, "")
            assert "there is no interface 'eht" in err
            assert _command(it, "check", str(it.daemon.file)).returncode == ExitStatus.CONFIG
            assert "note: a reload refuses this file: " in _plan(it)
        shown = _ask(it, "status").stdout
        assert "has failed: the file has 1 error; nothing was changed" in shown
        assert _metric(it) == '{result="refused"} 0.0'
        assert VIP in it.addresses()
        assert it.daemon.events("vrrp_state_changed", "vips_released", since=since) == []
        assert _reload(it, instance(priority=120))[0] == ExitStatus.OK
        assert _metric(it) == '{result="applied"} 1.0'
        assert "eht1" in str(it.daemon.events("configuration_error"))


def a_lost_address_is_named(folder: Path) -> None:
    """The command waits until the script has failed, and has a status of its own for it."""
    with site(folder, instance()) as it:
        _start(it)
        failing = FAILING + instance("one", "track_script {", "ok", "}")
        status, out, err = _reload(it, failing)
        assert status == ExitStatus.LOST, (out, err)
        assert "one: MASTER -> FAULT: script failed (ok); no longer served: 192.0.2.100" in out
        assert err == "lvskeeper reload: applied, but no longer served: one\n"
        assert _metric(it) == '{result="lost"} 0.0'
        event = it.daemon.wait_for("reload_lost_service")
        assert event.fields["what"].startswith("one: MASTER -> FAULT")
        # The second time this reload loses nothing, but the instance is still not served.
        status, out, _ = _reload(it, failing)
        assert (status, "one: FAULT as before" in out) == (ExitStatus.OK, True)
        status, out, _ = _reload(it, instance())
        assert status == ExitStatus.OK
        assert "one: FAULT -> MASTER" in out


def an_election_is_waited_for(folder: Path) -> None:
    """Another VRID is another instance: it is master again when the command returns."""
    with site(folder, instance()) as it:
        _start(it)
        it.daemon.file.write_text(PROMPT + instance(vrid=6))
        away = f"clients cannot reach {VIP} until it is master again  [interrupts]"
        assert f"vrid 5 -> {DEVICE} vrid 6; {away}" in _plan(it)
        status, out, _ = _reload(it, instance(vrid=6))
        assert status == ExitStatus.OK
        assert "one: MASTER as before: it was down during the reload" in out
        assert VIP in it.addresses()


def what_is_removed_is_named(folder: Path) -> None:
    """The file wants it so: no error, but the addresses are reported."""
    with site(folder, instance() + instance("two", vrid=6, vips=(OTHER,))) as it:
        _start(it)
        it.wait("MASTER", name="two")
        status, out, err = _reload(it, instance())
        assert (status, err) == (ExitStatus.OK, "")
        assert f"two: removed, was MASTER; no longer served: {OTHER}" in out


def without_a_wait_it_is_only_asked_for(folder: Path) -> None:
    """The old default has a name now, and the old option for the present one goes on."""
    with site(folder, instance()) as it:
        _start(it)
        since = time.monotonic()
        assert _reload(it, instance(), "--no-wait")[:2] == (0, "the reload was requested\n")
        it.daemon.wait_for("reload_applied", since=since)
        assert _reload(it, instance(), "--wait")[1].startswith("applied and verified in ")


def a_start_serves_the_rest_and_recovers(folder: Path) -> None:
    """Devices may appear late during boot: what is there is served, what is not is named."""
    late = instance("late", vrid=6, vips=(OTHER,), device=LATE)
    with site(folder, instance() + late) as it:
        _start(it)
        it.faults(f"interface missing ({LATE}), no source address", name="late")
        assert _reload(it, instance() + late)[0] == ExitStatus.CONFIG
        assert VIP in it.addresses()
        it.lan.own.ip(
            f"link add {LATE} type veth peer late1", "link set late1 up", f"link set {LATE} up",
            f"addr add 198.51.100.1/24 dev {LATE}",
        )  # fmt: skip
        it.wait("MASTER", name="late")
        wait_until(lambda: OTHER in it.addresses(LATE), "the address does not come")
        assert _reload(it, instance() + late)[0] == ExitStatus.OK
        assert LATE in str(it.daemon.events("configuration_error"))


STORIES: Final[tuple[Story, ...]] = (
    a_misspelt_interface_is_refused, a_lost_address_is_named, an_election_is_waited_for,
    what_is_removed_is_named, without_a_wait_it_is_only_asked_for,
    a_start_serves_the_rest_and_recovers,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)


def _service(port: int, *ports: int, extra: str = "") -> str:
    servers = "".join(
        f" real_server {real_server(1)[0]} {one} {{\n  TCP_CHECK {{\n  }}\n }}\n" for one in ports
    )
    head = f"virtual_server {VIPS4[0]} {port} {{\n protocol TCP\n lb_algo rr\n lb_kind NAT\n"
    return f"{head} delay_loop 60\n{extra}{servers}}}\n"


@pytest.mark.ipvs
def test_a_new_real_server_that_fails_its_first_check_is_named(tmp_path: Path) -> None:
    """Only the ports 8080 and 8081 are open. The service works, so the exit status is 0."""
    file = tmp_path / "it.conf"
    file.write_text(_service(80, 8080, 9000))
    with (
        Laboratory(Plan(servers=1)) as lab,
        inside(lab.servers[0].name, lambda: socket.create_server(("", 8080))),
        inside(lab.servers[0].name, lambda: socket.create_server(("", 8081))),
        Daemon(lab.director, file, tmp_path / "run") as daemon,
    ):

        def reload(text: str, *options: str) -> str:
            file.write_text(text)
            words = ["-m", "lvskeeper", "reload", "--run-dir", str(daemon.run_dir), *options]
            return lab.director.run([sys.executable, *words], timeout=180).stdout

        daemon.start()
        daemon.wait_for("real_server_down")
        # With warmup, the first check comes well after the kernel has the server.
        first = _service(80, 8080, 9000, 8081, 9001, extra=" warmup 5\n")
        refused = "TCP_CHECK 10.1.1.2:{}: connect: connection refused".format
        assert reload(first).splitlines()[2:] == [
            f"real server 10.1.1.2:9001 of tcp 198.51.100.1:80: added, down: {refused(9001)}"
        ]
        assert reload(first).splitlines()[2:] == []
        second = first + _service(81, 8080, 9000, extra=" alpha\n")
        result = json.loads(reload(second, "-o", "json"))
        assert result["result"] == "applied"
        assert [(one["name"], one["after"], one["why"]) for one in result["served"]] == [
            ("real server 10.1.1.2:9000 of tcp 198.51.100.1:81", "down", refused(9000)),
            ("tcp 198.51.100.1:81", "up", ""),
        ]
        many = "".join(_service(port, 8080) for port in range(100, 201))
        lines = reload(second + many + _service(300, 8080, 9002)).splitlines()
        assert lines[2].startswith("real server 10.1.1.2:9002 of tcp 198.51.100.1:300: added, down")
        assert lines[-1] == "and at least 80 more: lvskeeper status"
