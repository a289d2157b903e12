"""What systemd receives: from the notifier alone, and from a whole supervisor, on a real socket."""

import asyncio
import os
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.running_supervisor import GOOD, running
from support.waiting import LIMIT

from lvskeeper.daemon.ipc.channel import Applied, Heartbeat
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.systemd import ProgressWatch, SystemdNotifier, SystemdStatus

WORDS = "MASTER 1/2, real servers 3/4"


class Systemd:
    """The other end: a datagram socket as systemd's."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(str(path))
        self._socket.setblocking(False)
        self._received: list[str] = []

    def environment(self, **more: str) -> dict[str, str]:
        return {"NOTIFY_SOCKET": str(self.path), **more}

    def notifications(self) -> list[str]:
        while True:
            try:
                self._received.append(self._socket.recv(4096).decode())
            except BlockingIOError:
                return self._received

    def fill(self) -> int:
        """Send to it until it has no room; return how many messages that took."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other:
            other.setblocking(False)
            other.connect(str(self.path))
            for number in range(1_000_000):
                try:
                    other.send(b"STATUS=of another service")
                except BlockingIOError:
                    return number
        raise AssertionError("it has room for everything")

    async def until(self, text: str, count: int = 1) -> str:
        async with asyncio.timeout(LIMIT):
            while True:
                found = [message for message in self.notifications() if text in message.split("\n")]
                if len(found) >= count:
                    return found[count - 1]
                await asyncio.sleep(0.01)

    def close(self) -> None:
        self._socket.close()


@pytest.fixture
def systemd(tmp_path: Path) -> Iterator[Systemd]:
    made = Systemd(tmp_path / "notify")
    yield made
    made.close()


def test_nothing_is_sent_without_a_socket_of_systemd() -> None:
    notifier = SystemdNotifier({})
    notifier.ready("well")
    notifier.stopping("TERM")
    assert notifier.watchdog_limit == 0.0


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_each_message_is_one_datagram(systemd: Systemd) -> None:
    notifier = SystemdNotifier(systemd.environment())
    before = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
    notifier.ready("a\nb")
    await systemd.until("READY=1")
    notifier.status("a\nb")
    notifier.status("c")
    notifier.reloading()
    notifier.alive()
    notifier.stopping("SIGTERM")
    await systemd.until("STOPPING=1")
    ready, status, reloading, alive, stopping = systemd.notifications()
    notifier.close()

    assert ready == "READY=1\nSTATUS=a b"
    assert status == "STATUS=c"
    first, moment, _words = reloading.split("\n")
    assert first == "RELOADING=1"
    reported = int(moment.removeprefix("MONOTONIC_USEC="))
    assert before <= reported <= time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
    assert alive == "WATCHDOG=1"
    assert stopping == "STOPPING=1\nSTATUS=stopping: SIGTERM"


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_an_abstract_socket_will_do() -> None:
    name = f"lvskeeper-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other:
        other.bind(f"\0{name}")
        other.setblocking(False)
        notifier = SystemdNotifier({"NOTIFY_SOCKET": f"@{name}"})
        notifier.alive()
        async with asyncio.timeout(LIMIT):
            assert await asyncio.get_running_loop().sock_recv(other, 100) == b"WATCHDOG=1"
        notifier.close()


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_busy_systemd_gets_every_message_later(systemd: Systemd) -> None:
    others = systemd.fill()
    notifier = SystemdNotifier(systemd.environment())
    notifier.ready("well")
    for number in range(200):
        notifier.status(str(number))
        await asyncio.sleep(0)  # the daemon goes on meanwhile
    notifier.reloading()
    notifier.ready("again")
    await asyncio.sleep(0.1)
    await systemd.until("READY=1", 2)
    first = [message.split("\n")[0] for message in systemd.notifications()[others:]]
    notifier.close()
    kinds = [line for line in first if not line.startswith("STATUS")]
    assert kinds == ["READY=1", "RELOADING=1", "READY=1"]


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_restarted_systemd_is_found_again(systemd: Systemd) -> None:
    notifier = SystemdNotifier(systemd.environment())
    notifier.ready("well")
    await systemd.until("READY=1")
    systemd.close()
    notifier.alive()  # without a receiver
    await asyncio.sleep(0.05)
    systemd.path.unlink()
    again = Systemd(systemd.path)
    notifier.ready("again")
    await again.until("READY=1")
    notifier.close()
    again.close()


def test_children_do_not_find_the_way() -> None:
    environment = {
        "NOTIFY_SOCKET": "/nowhere", "WATCHDOG_USEC": "2000000", "WATCHDOG_PID": str(os.getpid()),
        "HOME": "/",
    }  # fmt: skip
    notifier = SystemdNotifier(environment)
    assert environment == {"HOME": "/"}
    assert notifier.watchdog_limit == 2.0
    notifier.close()


def test_the_watchdog_of_another_process_is_ignored() -> None:
    assert SystemdNotifier({"WATCHDOG_USEC": "2000000", "WATCHDOG_PID": "1"}).watchdog_limit == 0.0


def test_rounds_and_not_beats_are_motion() -> None:
    motion = ProgressWatch()
    motion.on_beat("director", 1, 0.0)
    motion.on_beat("director", 1, 9.0)
    assert motion.all_move(["director"], 9.0, 10.0)
    assert not motion.all_move(["director"], 10.5, 10.0)
    motion.on_beat("director", 2, 10.5)
    assert motion.all_move(["director"], 20.0, 10.0)


def test_a_role_without_any_heartbeat_counts_from_the_first_question() -> None:
    motion = ProgressWatch()
    motion.on_beat("director", 1, 100.0)
    assert motion.all_move(["director", "router"], 100.0, 10.0)
    motion.on_beat("director", 2, 111.0)
    assert not motion.all_move(["director", "router"], 111.0, 10.0)


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_the_watchdog_is_fed_only_while_all_roles_make_progress(systemd: Systemd) -> None:
    now = 0.0
    notifier = SystemdNotifier(systemd.environment(WATCHDOG_USEC="20000000"))
    standing = SystemdStatus(notifier, lambda: now)
    both = (RoleName.DIRECTOR, RoleName.ROUTER)
    for second in range(1, 41):
        now = float(second)
        standing.on_beat(RoleName.DIRECTOR, Heartbeat(second), both)
        # The router's loop turns, and nothing is done any more
        standing.on_beat(RoleName.ROUTER, Heartbeat(min(second, 12)), both)
    standing.on_stop("SIGTERM")
    await systemd.until("STOPPING=1")
    standing.close()
    # Every five seconds, and not later than ten after the last round
    assert systemd.notifications().count("WATCHDOG=1") == 4


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_the_status_line_has_the_numbers(systemd: Systemd) -> None:
    standing = SystemdStatus(SystemdNotifier(systemd.environment()))
    standing.on_ready(Applied(1, virtual_servers=1, real_servers=4, instances=2))
    await systemd.until("READY=1")
    both = (RoleName.DIRECTOR, RoleName.ROUTER)
    standing.on_beat(RoleName.DIRECTOR, Heartbeat(1, 3, 4), both)
    await systemd.until("STATUS=MASTER 0/2, real servers 3/4")
    standing.on_beat(RoleName.ROUTER, Heartbeat(1, 1, 2), both)
    standing.on_beat(RoleName.ROUTER, Heartbeat(2, 1, 2), both)
    await systemd.until(f"STATUS={WORDS}")
    standing.close()
    assert systemd.notifications() == [
        "READY=1\nSTATUS=MASTER 0/2, real servers 0/4",
        "STATUS=MASTER 0/2, real servers 3/4",
        f"STATUS={WORDS}",
    ]


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_the_supervisor_reports_its_whole_life(
    tmp_path: Path, systemd: Systemd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(systemd.path))
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        await systemd.until("READY=1")
        assert (tmp_path / "applied").exists(), "ready before the first configuration"
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("reload_applied")
        await systemd.until("READY=1", 2)
        daemon.file.write_text(GOOD.replace("lb_algo rr", "lb_algo fastest"))
        os.kill(os.getpid(), signal.SIGHUP)
        await daemon.until("reload_refused")
        await systemd.until("READY=1", 3)
    first = [message.split("\n")[0] for message in systemd.notifications()]
    kinds = [line for line in first if not line.startswith("STATUS")]
    assert kinds == [
        "READY=1", "RELOADING=1", "READY=1", "RELOADING=1", "READY=1", "STOPPING=1",
    ]  # fmt: skip


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_refused_configuration_is_never_ready(
    tmp_path: Path, systemd: Systemd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(systemd.path))
    async with running(tmp_path, GOOD.replace("lb_algo rr", "lb_algo fastest")) as daemon:
        await daemon.until("configuration_refused")
    assert not [message for message in systemd.notifications() if "READY=1" in message.split("\n")]
