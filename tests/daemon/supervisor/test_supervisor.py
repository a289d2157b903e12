"""The supervisor with real child processes: a small director that applies into the void."""

import asyncio
import errno
import os
import signal
import socket
import sys
import time
from pathlib import Path

import msgspec
import pytest
from support.daemon.running_supervisor import GOOD, messages, running
from support.waiting import LIMIT, until

from lvskeeper.cli.main import main
from lvskeeper.daemon.ipc.channel import Applied, Apply, Failed, Heartbeat, Stop, Stopped, encode
from lvskeeper.daemon.ipc.requests import GetSnapshot, Request, Response
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.role_manager import STOP_TIMEOUT
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.status.text import render_head
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.observe.views.router import RouterView
from lvskeeper.observe.views.snapshot import Snapshot

pytestmark = pytest.mark.integration


def leaves_something(sock: socket.socket) -> int:
    sock.sendall(encode(Heartbeat()))
    while found := messages(sock):
        match found[0]:
            case Apply(generation=generation):
                sock.sendall(encode(Applied(generation, 0, 0, 1, 1)))
            case Stop():
                sock.sendall(encode(Stopped(kept=False, left=("services: tcp x",))))
                return 0
    return 0


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_start_and_stop(tmp_path: Path) -> None:
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
    assert daemon.task is not None
    assert daemon.task.result() is ExitStatus.OK
    assert [event.NAME for event in daemon.events if event.NAME != "configuration_warned"] == [
        "daemon_started",
        "daemon_ready",
        "daemon_stopping",
        "daemon_stopped",
    ]


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_stop_waits_until_the_routers_know_or_for_a_second_signal(tmp_path: Path) -> None:
    announced = GOOD.replace("protocol TCP", "announce\nprotocol TCP")
    quick = "global_defs {\nannounce_stop_delay 0.01\n}\n"
    async with running(tmp_path, quick + announced) as daemon:
        await daemon.until("daemon_ready")
    assert daemon.task is not None
    assert daemon.task.result() is ExitStatus.OK
    assert len(daemon.named("stop_delayed")) == 1
    slow = "global_defs {\nannounce_stop_delay 30\n}\n"  # longer than this test waits for the end
    async with running(tmp_path, slow + announced) as daemon:
        await daemon.until("daemon_ready")
        os.kill(os.getpid(), signal.SIGTERM)
        await daemon.until("stop_delayed")
        assert not daemon.named("daemon_stopped")
        os.kill(os.getpid(), signal.SIGTERM)
        assert daemon.task is not None
        assert await asyncio.wait_for(daemon.task, STOP_TIMEOUT) is ExitStatus.OK
    kept = "global_defs {\nlvs_keep_on_stop\n}\n"
    async with running(tmp_path, kept + announced) as daemon:
        await daemon.until("daemon_ready")
    assert not daemon.named("stop_delayed")


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_scripts_run_before_the_start_and_after_the_stop(tmp_path: Path) -> None:
    log = tmp_path / "log"
    scripts = (
        f"global_defs {{\nstartup_script \"/bin/sh -c 'sleep 0.2; echo start >> {log}'\"\n"
        f"shutdown_script \"/bin/sh -c 'echo stop >> {log}; exit 3'\"\n}}\n"
    )
    async with running(tmp_path, scripts + GOOD) as daemon:
        await daemon.until("daemon_ready")
        assert log.read_text() == "start\n"
    assert log.read_text() == "start\nstop\n"
    names = [event.NAME for event in daemon.events if event.NAME != "configuration_warned"]
    assert names[:3] == ["daemon_started", "script_done", "daemon_ready"]
    assert names[-2:] == ["daemon_stopped", "script_failed"]
    assert "exit status 3" in str(daemon.events[-1])


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_start_does_not_wait_for_a_script_without_end(tmp_path: Path) -> None:
    endless = 'global_defs {\nstartup_script "/bin/sleep 99"\nstartup_script_timeout 1\n}\n'
    async with running(tmp_path, endless + GOOD) as daemon:
        await daemon.until("daemon_ready")
    assert "killed after" in str(daemon.named("script_failed")[0])


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_broken_file_ends_the_start_with_its_places(tmp_path: Path) -> None:
    async with running(tmp_path, GOOD.replace("lb_algo rr", "lb_algo fastest")) as daemon:
        assert daemon.task is not None
        assert await asyncio.wait_for(daemon.task, LIMIT) is ExitStatus.CONFIG
    assert len(daemon.named("configuration_refused")) == 1
    assert "lvskeeper.conf:4:" in str(
        [it for it in daemon.events if it.NAME == "configuration_error"]
    )
    assert not (tmp_path / "applied").exists()


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_broken_file_at_reload_never_reaches_the_director(tmp_path: Path) -> None:
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text(GOOD + "}")
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("reload_refused")
        assert (tmp_path / "applied").read_text().count("\n") == 1
        daemon.file.write_text(GOOD)
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("reload_applied")
        assert (tmp_path / "applied").read_text().count("\n") == 2


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_an_empty_file_ends_the_start(tmp_path: Path) -> None:
    async with running(tmp_path, "# nothing\n") as daemon:
        assert daemon.task is not None
        assert await asyncio.wait_for(daemon.task, LIMIT) is ExitStatus.CONFIG
    assert "--allow-empty" in str([it for it in daemon.events if it.NAME == "configuration_error"])
    assert not (tmp_path / "applied").exists()


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_file_that_is_truncated_at_reload_takes_nothing_away(tmp_path: Path) -> None:
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text("")
        os.kill(os.getpid(), signal.SIGHUP)
        refused = await daemon.until("reload_refused")
        assert "LK0217" in str(refused)
        assert (tmp_path / "applied").read_text().count("\n") == 1


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_reload_without_the_included_services_takes_nothing_away(tmp_path: Path) -> None:
    folder = tmp_path / "conf.d"
    folder.mkdir()
    (folder / "web.conf").write_text(GOOD)
    alone = (
        "vrrp_instance A {\ninterface lo\nvirtual_router_id 1\nvirtual_ipaddress { 192.0.2.1 }\n}"
    )
    async with running(tmp_path, f"include conf.d/*.conf\n{alone}") as daemon:
        await daemon.until("daemon_ready")
        (folder / "web.conf").unlink()
        os.kill(os.getpid(), signal.SIGHUP)
        refused = str(await daemon.until("reload_refused"))
        assert "would remove the running virtual server, because the file has none" in refused
        assert f"no file matches '{folder}/*.conf'" in refused
        assert (tmp_path / "applied").read_text().count("\n") == 2
        insist = ["reload", "--allow-empty", "--run-dir", str(tmp_path)]
        assert await asyncio.to_thread(main, insist) == ExitStatus.OK


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_an_empty_file_is_taken_where_it_is_allowed(tmp_path: Path) -> None:
    async with running(tmp_path, GOOD, allow_empty=True) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text("")
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("reload_applied")
        assert (tmp_path / "applied").read_text().count("\n") == 2


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_killed_director_is_started_again_with_the_same_configuration(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        pid = int((tmp_path / "applied").read_text().split()[0])
        os.kill(pid, signal.SIGKILL)
        died = await daemon.until("role_died")
        await until(lambda: (tmp_path / "applied").read_text().count("\n") == 2)
        again = int((tmp_path / "applied").read_text().split()[2])
    assert "SIGKILL" in str(died)
    assert again != pid


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_director_that_cannot_apply_ends_the_start_with_its_status(tmp_path: Path) -> None:
    def main(sock: socket.socket) -> int:
        while found := messages(sock):
            match found[0]:
                case Apply(generation=generation):
                    failed = Failed(
                        generation,
                        "no ip_vs",
                        "modprobe ip_vs",
                        ExitStatus.UNSUPPORTED,
                        intact=True,
                    )
                    sock.sendall(encode(failed))
                case Stop(remove=remove):
                    assert not remove
                    sock.sendall(encode(Stopped(kept=True)))
                    return 0
        return 0

    async with running(tmp_path, GOOD, main) as daemon:
        assert daemon.task is not None
        assert await asyncio.wait_for(daemon.task, LIMIT) is ExitStatus.UNSUPPORTED
    assert "modprobe ip_vs" in str(daemon.named("apply_failed")[0])


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_the_start_waits_for_a_module_that_still_loads(tmp_path: Path) -> None:
    loaded = tmp_path / "module"

    def main(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        while found := messages(sock):
            match found[0]:
                case Apply(generation=number) if not loaded.exists():
                    missing = ("no ip_vs", "modprobe ip_vs", ExitStatus.UNSUPPORTED)
                    sock.sendall(encode(Failed(number, *missing, intact=True)))
                case Apply(generation=number):
                    sock.sendall(encode(Applied(number, 0, 0, 1, 1)))
                case Stop():
                    sock.sendall(encode(Stopped(kept=False)))
                    return 0
        return 0

    async with running(tmp_path, GOOD, main, start_timeout=60) as daemon:
        assert "no ip_vs" in str(await daemon.until("start_delayed"))
        loaded.touch()
        await daemon.until("daemon_ready")
    assert len(daemon.named("start_delayed")) == 1
    assert not daemon.named("apply_failed")


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_second_daemon_is_refused_and_names_the_first(tmp_path: Path) -> None:
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        second = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "lvskeeper", "run", "-f", str(daemon.file)),
            *("--run-dir", str(tmp_path)),
            stderr=asyncio.subprocess.PIPE,
        )
        _, errors = await second.communicate()
    assert second.returncode == ExitStatus.BUSY
    assert f"another lvskeeper (pid {os.getpid()}) uses {tmp_path}" in errors.decode()


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_stop_during_the_start_is_heeded_at_once(tmp_path: Path) -> None:
    def never_answers(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        while found := messages(sock):
            (tmp_path / type(found[0]).__name__).touch()
            if isinstance(found[0], Stop):
                sock.sendall(encode(Stopped(kept=False)))
                return 0
        return 0

    async with running(tmp_path, GOOD, never_answers) as daemon:
        await until((tmp_path / "Apply").exists)
    assert daemon.task is not None
    assert daemon.task.result() is ExitStatus.OK
    assert (tmp_path / "Stop").exists()


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_reload_that_fails_half_way_brings_the_old_configuration_back(
    tmp_path: Path,
) -> None:
    def fails_second(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        applied = 0
        while found := messages(sock):
            match found[0]:
                case Apply(generation=generation, spec=spec):
                    applied += 1
                    with (tmp_path / "specs").open("ab") as file:
                        file.write(bytes(spec) + b"\n")
                    failed = Failed(generation, "broken", "", ExitStatus.KERNEL, intact=False)
                    good = Applied(generation, 0, 0, 1, 1)
                    sock.sendall(encode(good if applied == 1 else failed))
                case Stop():
                    sock.sendall(encode(Stopped(kept=False)))
                    return 0
        return 0

    async with running(tmp_path, GOOD, fails_second) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text(GOOD.replace("weight 1", "weight 2"))
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("apply_failed")
        await daemon.until("role_revived")
    first, second, third = (tmp_path / "specs").read_bytes().splitlines()
    assert first == third
    assert first != second


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_role_that_dies_as_it_gets_its_old_configuration_back_has_it_in_its_next_life(
    tmp_path: Path,
) -> None:
    def main(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        applied = 0
        while found := messages(sock):
            match found[0]:
                case Apply(generation=generation, spec=spec):
                    answer: Applied | Failed = Applied(generation)
                    if b'"instances"' in bytes(spec):
                        answer = Failed(generation, "no", "", ExitStatus.KERNEL, intact=False)
                    else:
                        applied += 1
                        with (tmp_path / "specs").open("ab") as file:
                            file.write(bytes(spec) + b"\n")
                    if applied == 3:
                        return 1
                    sock.sendall(encode(answer))
                case Stop():
                    sock.sendall(encode(Stopped()))
                    return 0
        return 0

    vrrp = "vrrp_instance one {\n interface lo\n virtual_router_id 1\n}\n"
    async with running(tmp_path, GOOD, main) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text(GOOD.replace("weight 1", "weight 2") + vrrp)
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("apply_failed")
        await daemon.until("role_revived")
    old, new, back, revived = (tmp_path / "specs").read_bytes().splitlines()
    assert old != new
    assert [back, revived] == [old, old]


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_router_that_never_had_a_configuration_is_not_started_again(
    tmp_path: Path,
) -> None:
    def main(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        while found := messages(sock):
            match found[0]:
                case Apply(generation=generation, spec=spec):
                    answer: Applied | Failed = Applied(generation)
                    if b'"instances"' in bytes(spec):
                        answer = Failed(generation, "no", "", ExitStatus.KERNEL, intact=False)
                    sock.sendall(encode(answer))
                case Stop():
                    sock.sendall(encode(Stopped()))
                    return 0
        return 0

    vrrp = "vrrp_instance one {\n interface lo\n virtual_router_id 1\n}\n"
    async with running(tmp_path, GOOD, main) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text(GOOD + vrrp)
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("apply_failed")
        await daemon.until("role_died")
        daemon.file.write_text(GOOD)
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("reload_applied")
        assert daemon.named("role_revived") == []
        assert len(daemon.named("role_died")) == 1
    assert daemon.task is not None
    assert daemon.task.result() is ExitStatus.OK


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_role_that_does_not_beat_is_killed_and_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.supervisor.role_process.HEARTBEAT_TIMEOUT", 0.5)
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        stuck = await daemon.until("role_stuck")
        died = await daemon.until("role_died")
        await daemon.until("role_revived")
    assert "director" in str(stuck)
    assert "SIGKILL" in str(died)


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_no_role_is_killed_because_the_supervisor_stood_still(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.supervisor.role_process.HEARTBEAT_TIMEOUT", 1.5)

    def main(sock: socket.socket) -> int:
        sock.settimeout(0.2)
        while True:
            sock.sendall(encode(Heartbeat()))
            try:
                found = messages(sock)
            except TimeoutError:
                continue
            match found:
                case [Apply(generation=generation)]:
                    sock.sendall(encode(Applied(generation)))
                case [Stop()]:
                    sock.sendall(encode(Stopped()))
                    return 0
                case [Request(number=number)]:
                    sock.sendall(encode(Response(number)))
                case _:
                    return 0

    async with running(tmp_path, GOOD, main) as daemon:
        await daemon.until("daemon_ready")
        for _ in range(3):
            time.sleep(2)  # noqa: ASYNC251 - this is what it is about
            await asyncio.sleep(0.05)
            role = daemon.supervisor._role_manager.director.role
            assert role is not None
            assert role.last_sign <= time.monotonic()
        assert daemon.named("role_stuck") == []
        assert daemon.named("role_died") == []


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_what_a_stop_leaves_behind_is_reported_by_event_and_status(tmp_path: Path) -> None:
    async with running(tmp_path, GOOD, leaves_something) as daemon:
        await daemon.until("daemon_ready")
    assert daemon.task is not None
    assert daemon.task.result() is ExitStatus.KERNEL
    assert "services: tcp x" in str(daemon.named("stop_incomplete")[0])


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_the_leftovers_of_a_role_that_a_reload_ends_are_reported(tmp_path: Path) -> None:
    vrrp = "vrrp_instance one {\n interface lo\n virtual_router_id 1\n}\n"
    async with running(tmp_path, GOOD + vrrp, leaves_something) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text(GOOD)
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("reload_applied")
        assert "services: tcp x" in str(daemon.named("stop_incomplete")[0])


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_machine_that_starts_no_process_ends_neither_the_daemon_nor_its_signals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fork() -> int:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        with monkeypatch.context() as full:
            full.setattr("lvskeeper.daemon.runtime.fork.os.fork", fork)
            os.kill(os.getpid(), signal.SIGHUP)
            assert "Resource temporarily unavailable" in str(await daemon.until("reload_refused"))
            os.kill(int((tmp_path / "applied").read_text().split()[0]), signal.SIGKILL)
            assert "could not be started" in str(await daemon.until("apply_failed"))
        await daemon.until("role_revived")
        assert signal.pthread_sigmask(signal.SIG_BLOCK, ()) == set()
    assert daemon.task is not None
    assert daemon.task.result() is ExitStatus.OK


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_director_without_work_ends_until_a_reload_brings_some(tmp_path: Path) -> None:
    def main(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        while found := messages(sock):
            message: object = found[0]
            match message:
                case Request(number=number):
                    view = msgspec.json.encode(RouterView(time.monotonic()))
                    sock.sendall(encode(Response(number, msgspec.Raw(view))))
                case Apply(generation=generation, spec=spec):
                    idle = b"virtual_servers" not in bytes(spec)
                    sock.sendall(encode(Applied(generation, idle=idle)))
                case Stop():
                    sock.sendall(encode(Stopped()))
                    return 0
        return 0

    vrrp = "vrrp_instance one {\n interface lo\n virtual_router_id 1\n}\n"
    async with running(tmp_path, vrrp, main, allow_empty=True) as daemon:
        slots = daemon.supervisor._role_manager.slots

        def alive() -> list[str]:
            return [name for name, slot in slots.items() if slot.role is not None]

        await daemon.until("daemon_ready")
        assert alive() == ["router"]
        asked = daemon.supervisor._request_handler.query_role(
            slots[RoleName.DIRECTOR], GetSnapshot()
        )
        assert msgspec.json.decode((await asked).body, type=IpvsProcessView).virtual_servers == ()
        status = render_head(
            Snapshot(daemon.supervisor._request_handler._daemon(), None, None), 0.0, wide=True
        )
        assert "\nIPVS process: not needed\n" in status
        for number, (text, roles) in enumerate(
            ((vrrp + GOOD, ["director", "router"]), (vrrp, ["router"])), 1
        ):
            daemon.file.write_text(text)
            os.kill(os.getpid(), signal.SIGHUP)
            await daemon.until("reload_applied", number)
            assert alive() == roles
        assert not daemon.named("role_died")


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
@pytest.mark.parametrize("refused", [b'"virtual_servers"', b'"two"'], ids=["director", "router"])
async def test_a_failed_reload_takes_new_work_from_a_director_that_had_none(
    tmp_path: Path, refused: bytes
) -> None:
    def main(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        while found := messages(sock):
            match found[0]:
                case Apply(generation=generation, spec=spec):
                    content = bytes(spec)
                    if b'"instances"' not in content:
                        with (tmp_path / "specs").open("ab") as file:
                            file.write(content + b"\n")
                    idle = b'"virtual_servers"' not in content
                    answer: Applied | Failed = Applied(generation, idle=idle)
                    if refused in content:
                        answer = Failed(generation, "no", "", ExitStatus.KERNEL, intact=False)
                    sock.sendall(encode(answer))
                case Stop():
                    sock.sendall(encode(Stopped()))
                    return 0
        return 0

    def specs() -> list[bytes]:
        return (tmp_path / "specs").read_bytes().splitlines()

    vrrp = "vrrp_instance one {\n interface lo\n virtual_router_id 1\n}\n"
    async with running(tmp_path, vrrp, main) as daemon:
        await daemon.until("daemon_ready")
        daemon.file.write_text(vrrp.replace("one", "two") + GOOD)
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("apply_failed")
        await until(lambda: len(specs()) == 3)
    before, new, after = specs()
    assert before == after != new


@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
@pytest.mark.parametrize("had_bfd", [False, True])
async def test_a_failed_reload_leaves_bfd_as_it_was(tmp_path: Path, had_bfd: bool) -> None:
    def main(sock: socket.socket) -> int:
        sock.sendall(encode(Heartbeat()))
        while found := messages(sock):
            match found[0]:
                case Apply(generation=generation, spec=spec):
                    answer: Applied | Failed = Applied(generation)
                    if b"instances" in bytes(spec) and (tmp_path / "broken").exists():
                        answer = Failed(generation, "no", "", ExitStatus.KERNEL, intact=True)
                    sock.sendall(encode(answer))
                case Stop():
                    sock.sendall(encode(Stopped()))
                    return 0
        return 0

    vrrp = "vrrp_instance one {\n interface lo\n virtual_router_id 1\n}\n"
    bfd = vrrp + "bfd_instance one {\n neighbor_ip 127.0.0.2\n}\n"
    async with running(tmp_path, bfd if had_bfd else vrrp, main) as daemon:
        await daemon.until("daemon_ready")
        slot = daemon.supervisor._role_manager.bfd
        before = slot.role
        assert (before is not None) is had_bfd
        daemon.file.write_text(vrrp if had_bfd else bfd)
        (tmp_path / "broken").touch()
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("apply_failed")
        assert slot.role is before
