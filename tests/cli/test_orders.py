"""The commands that change a daemon, against a whole one: only the IPVS table is in memory."""

import argparse
import asyncio
import contextlib
import json
import os
import signal
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest
import pytest_asyncio
from support.daemon.director_site import PORTS, configuration, listening
from support.daemon.running_supervisor import Running, running
from support.ipvs.fake_ipvs import SCHEDULERS_OF_THE_FORK, FakeIpvs
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import wait_until

from lvskeeper.cli import orders
from lvskeeper.cli.client import Client
from lvskeeper.cli.commands import handover
from lvskeeper.cli.main import main
from lvskeeper.cli.orders import duration
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director import upkeep
from lvskeeper.daemon.director.role import DirectorRole
from lvskeeper.daemon.ipc.channel import Channel
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.views.director import OverridesView
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.asyncio]

CLOSED_PORT = 8099
"""A closed port."""


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link set lo up")
        yield


def busy(folder: Path) -> Path:
    """Return the file that gives the servers connections in the next life of a director."""
    return folder / "busy"


def director(folder: Path) -> Callable[[socket.socket], int]:
    """Return a director in whose kernel the first server has no connections, unless it is busy.

    This kernel does not have all schedulers.
    """

    def start(sock: socket.socket) -> int:
        kernel = FakeIpvs(MAINLINE, schedulers=SCHEDULERS_OF_THE_FORK)
        kernel.idle = 0
        for port in PORTS:
            kernel.active[DestKey(parse_address("127.0.0.1"), port)] = int(busy(folder).exists())

        async def life() -> None:
            await DirectorRole(
                await Channel.connect(sock),
                folder,
                lambda _: None,
                lambda: IpvsClient(kernel.socket, load=lambda: None, sysctls=kernel.sysctls),
            ).run()

        asyncio.run(life())
        return 0

    return start


@pytest_asyncio.fixture
async def daemon(tmp_path: Path) -> AsyncIterator[Running]:
    async with (
        listening(*PORTS),
        running(tmp_path, configuration(*PORTS), director(tmp_path)) as made,
    ):
        await made.until("daemon_ready")
        await asyncio.to_thread(wait_until, (tmp_path / "control.sock").exists)
        # A reload compares its result only with what the checks had decided before it
        await asyncio.to_thread(wait_until, lambda: is_decided(Client(tmp_path).snapshot()))
        yield made


def is_decided(snapshot: Snapshot) -> bool:
    """Return whether all checks have a result."""
    assert snapshot.director is not None
    servers = [one for virtual in snapshot.director.virtual_servers for one in virtual.servers]
    return all(check.state == "up" for server in servers for check in server.checks)


@pytest.fixture
def command(
    daemon: Running, capsys: pytest.CaptureFixture[str]
) -> Callable[..., asyncio.Future[tuple[int, str, str]]]:
    """Return what runs a command and returns status, output and errors."""

    async def call(*words: str) -> tuple[int, str, str]:
        words = (*words, "--run-dir", str(daemon.file.parent))
        status = await asyncio.to_thread(main, words)
        out, err = capsys.readouterr()
        return status, out, err

    return lambda *words: asyncio.ensure_future(call(*words))


Command = Callable[..., "asyncio.Future[tuple[int, str, str]]"]


async def test_a_drain_is_waited_for_and_undone(command: Command) -> None:
    status, out, _ = await command("drain", "127.0.0.1:8091", "--wait", "--reason", "disks")
    assert status == ExitStatus.OK
    assert out.splitlines()[0].startswith("127.0.0.1:8091 of tcp 198.51.100.1:80: draining")
    assert out.splitlines()[-1].startswith("127.0.0.1:8091 of tcp 198.51.100.1:80: drained; by ")
    assert out.endswith(": disks\n")
    status, out, err = await command("undrain", "127.0.0.1")
    line = "127.0.0.1:8091 of tcp 198.51.100.1:80: undrained; serves with weight 1\n"
    assert (status, out, err) == (ExitStatus.OK, line, "")
    status, _, err = await command("undrain", "127.0.0.1")
    assert status == ExitStatus.NOT_FOUND
    assert "there is nothing to undo for 127.0.0.1" in err


async def test_a_weight_and_a_disabled_virtual_server_are_described_in_words(
    command: Command,
) -> None:
    status, out, _ = await command("weight", "127.0.0.1:8092", "5", "--for", "30m")
    assert status == ExitStatus.OK
    assert "8092 of tcp 198.51.100.1:80: weight 5, ends in 30 min 0 s; by " in out
    status, _, err = await command("drain", "127.0.0.1")
    assert status == ExitStatus.REFUSED
    assert "hint: Use --force to do it anyway." in err
    status, out, _ = await command("disable", "198.51.100.1:80", "--deadline", "1h")
    assert "tcp 198.51.100.1:80: disabled" in out
    status, out, _ = await command("enable", "198.51.100.1")
    assert status == ExitStatus.OK
    assert out == "tcp 198.51.100.1:80: enabled; up, 3 of 3 servers serve\n"
    assert (await command("status", "--is-serving", "198.51.100.1:80"))[0] == ExitStatus.OK


async def test_several_servers_are_drained_and_reported_as_json(command: Command) -> None:
    status, out, _ = await command(
        "drain", *(f"127.0.0.1:{port}" for port in PORTS), "--vs", "198.51.100.1", "--force",
        "--wait", "-o", "json",
    )  # fmt: skip
    orders = json.loads(out)["orders"]
    assert status == ExitStatus.OK
    assert {one["real_server"] for one in orders} == {f"127.0.0.1:{port}" for port in PORTS}
    assert {one["override"]["state"] for one in orders} == {"drained"}
    status, out, err = await command("undrain", f"127.0.0.1:{PORTS[0]}", "192.0.2.99", "-o", "json")
    assert (status, err) == (
        ExitStatus.NOT_FOUND, "lvskeeper undrain: there is nothing to undo for 192.0.2.99\n",
    )  # fmt: skip
    assert json.loads(out) == {"changed": False, "orders": [], "lifted": []}
    _, out, _ = await command("undrain", f"127.0.0.1:{PORTS[0]}", "-o", "json")
    assert [one["now"] for one in json.loads(out)["lifted"]] == ["serves with weight 1"]


async def test_a_refused_drain_of_several_servers_drains_none(command):
    everyone = [f"127.0.0.1:{port}" for port in PORTS]
    assert (await command("drain", *everyone))[0] == ExitStatus.REFUSED
    assert (await command("drain", everyone[0], "192.0.2.99"))[0] == ExitStatus.NOT_FOUND
    assert "127.0.0.1" not in (await command("status", "overrides"))[1]


@pytest.mark.parametrize(
    ("order", "end"),
    [
        ("drain 127.0.0.1:8091", "undrain 127.0.0.1 --vs 198.51.100.1"),
        ("weight 127.0.0.1:8091 5", "weight 127.0.0.1:8091 reset"),
        ("disable 198.51.100.1", "enable 198.51.100.1"),
        ("deny 203.0.113.7", "undeny 203.0.113.7"),
        ("handover", "handover --cancel"),
    ],
)
async def test_each_order_can_be_repeated_and_says_whether_it_changed_anything(
    command, daemon, monkeypatch, order, end
):
    monkeypatch.setattr(handover, "IDLE_TIMEOUT", 0.0)
    daemon.file.write_text(configuration(*PORTS, extra="  announce"))
    await command("reload")
    for line in (order, f"{end} --if-needed"):
        for changed in (True, False):
            status, out, err = await command(*line.split(), "-o", "json")
            assert (status, json.loads(out)["changed"]) == (ExitStatus.OK, changed), (line, err)
    assert (await command(*end.split()))[0] == ExitStatus.NOT_FOUND


async def test_a_repeated_drain_keeps_its_reason_and_a_typo_is_always_an_error(command):
    await command("drain", "127.0.0.1:8091", "--reason", "disks")
    assert (await command("drain", "127.0.0.1:8091"))[1].endswith(": disks\n")
    for words in (["127.0.0.9"], ["127.0.0.1", "--vs", "198.51.100.9"]):
        assert (await command("undrain", *words, "--if-needed"))[0] == ExitStatus.NOT_FOUND


async def test_a_server_returns_only_when_it_passes_its_check(command, daemon):
    server = f"127.0.0.1:{CLOSED_PORT}"
    daemon.file.write_text(configuration(*PORTS, CLOSED_PORT))
    await command("reload")
    assert (await command("drain", server, "--wait", "--limit", "0"))[0] == ExitStatus.TIMED_OUT
    status, _, err = await command("undrain", server, "--wait", "--limit", "0")
    assert (status, "connection refused" in err) == (ExitStatus.TIMED_OUT, True)
    assert 'order="drain"' in (await command("metrics"))[1]
    async with listening(CLOSED_PORT):
        status, out, _ = await command("undrain", server, "--wait")
    assert (status, out.endswith("undrained; serves with weight 1\n")) == (ExitStatus.OK, True)


async def test_a_director_is_ready_when_nothing_keeps_it_from_serving(command):
    status, _, err = await command("status", "--is-ready")
    assert (status, err.endswith("[address_missing]\n")) == (ExitStatus.ATTENTION, True)
    assert await command("status", "--is-ready", "--ignore", "address_missing") == (0, "", "")
    run("ip address add 198.51.100.1/32 dev lo")
    assert await command("status", "--is-ready", "--limit", "1m") == (0, "", "")


async def test_a_reload_reports_what_it_did_and_can_be_confirmed(
    command: Command, daemon: Running
) -> None:
    daemon.file.write_text(configuration(*PORTS[1:]))
    status, out, _ = await command("reload", "--wait")
    assert status == ExitStatus.OK
    assert out.startswith("applied and verified in ")
    assert "; real servers removed: 1\nserves 1 virtual server, 2 real servers" in out
    daemon.file.write_text(configuration(*PORTS))
    status, out, _ = await command("reload", "--confirm", "60s")
    assert "rolled back in 60.0 s unless confirmed: lvskeeper confirm" in out
    assert (await command("confirm"))[0] == ExitStatus.OK
    assert (await command("confirm"))[0] == ExitStatus.NOT_FOUND
    daemon.file.write_text("nonsense {\n}\n")
    status, out, err = await command("reload", "--wait")
    assert (status, out) == (ExitStatus.CONFIG, "")
    assert "nothing was changed" in err
    assert (await command("reload"))[0] == ExitStatus.CONFIG
    status, out, _ = await command("reload", "--no-wait")
    assert (status, out) == (ExitStatus.OK, "the reload was requested\n")


async def test_a_reload_that_the_kernel_refused_in_part_ends_with_an_error(
    command: Command, daemon: Running
) -> None:
    before = configuration(*PORTS)
    daemon.file.write_text(before.replace("lb_algo rr", "lb_algo mh"))
    for _ in range(2):  # a refused change stays pending, and is reported again
        status, out, err = await command("reload", "--wait")
        assert status == ExitStatus.KERNEL
        assert out.startswith("applied in part in ")
        assert "; services changed: 1\nserves 1 virtual server, 3 real servers" in out
        assert err.startswith("lvskeeper reload: 1 change failed; lvskeeper ")
    daemon.file.write_text(before)
    status, out, err = await command("reload", "--wait")
    assert status == ExitStatus.OK
    assert out.startswith("applied and verified in ")
    assert err.startswith("PROBLEM: clients cannot reach tcp 198.51.100.1:80: this machine does")


async def test_a_reload_that_takes_a_service_away_has_a_status_of_its_own(
    command: Command, daemon: Running
) -> None:
    name = "tcp 198.51.100.1:80"
    daemon.file.write_text(configuration(CLOSED_PORT))
    status, out, err = await command("reload")
    assert status == ExitStatus.LOST
    assert (
        f"{name}: up -> down: 127.0.0.1:{CLOSED_PORT} TCP_CHECK 127.0.0.1:{CLOSED_PORT}: connect: "
        in out
    )
    assert err == f"lvskeeper reload: applied, but no longer served: {name}\n"
    status, out, _ = await command("status")
    assert f"has failed: applied, but no longer served: {name}" in out
    daemon.file.write_text(configuration(*PORTS))
    status, out, _ = await command("reload")
    assert status == ExitStatus.OK
    assert f"{name}: down -> up\n" in out


async def test_answers_of_the_daemon_are_printed_as_json(command: Command) -> None:
    _, out, _ = await command("reload", "-o", "json")
    assert json.loads(out)["result"] == "applied"
    _, out, _ = await command("explain", "vs", "198.51.100.1", "-o", "json")
    (found,) = json.loads(out)["explanations"]
    assert found["how"]["text"].startswith("tcp 198.51.100.1:80 is up")
    _, out, _ = await command("metrics", "-o", "json")
    up = [one for one in json.loads(out) if one["name"] == "lvskeeper_real_server_up"]
    assert {one["value"] for one in up} == {1.0}
    _, out, _ = await command("status", "--names", "vs")
    assert out == "198.51.100.1:80\n"
    _, out, _ = await command("dump", "-o", "json")
    status = await asyncio.to_thread(main, ("replay", json.loads(out)["file"], "-o", "json"))
    assert status == ExitStatus.OK


def pid_of_director(folder: Path) -> int:
    with contextlib.suppress(OperatorError):
        for role in Client(folder).snapshot().daemon.roles:
            if role.name == "director" and role.pid is not None:
                return role.pid
    return 0


def drains(folder: Path) -> int:
    """Return how many drains wait for connections that somebody has seen."""
    try:
        held = Client(folder).get("/overrides", OverridesView).orders
    except OperatorError:
        return 0
    return sum(one.override.state == "draining" and bool(one.override.connections) for one in held)


async def test_a_wait_goes_on_in_the_next_life_of_director_and_daemon(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(orders, "POLL_INTERVAL", 0.05)
    monkeypatch.setattr(upkeep, "OVERRIDE_INTERVAL", 0.2)
    busy(tmp_path).touch()
    text, place = configuration(*PORTS), ["--run-dir", str(tmp_path)]
    async with listening(*PORTS):
        async with running(tmp_path, text, director(tmp_path)) as daemon:
            await daemon.until("daemon_ready")
            await asyncio.to_thread(wait_until, (tmp_path / "control.sock").exists)
            waiting = [
                asyncio.ensure_future(asyncio.to_thread(main, [*words, "--wait", *place]))
                for words in (("drain", "127.0.0.1:8091"), ("disable", "198.51.100.1:80"))
            ]
            await asyncio.to_thread(wait_until, lambda: drains(tmp_path) == 2)
        async with running(tmp_path, text, director(tmp_path)) as daemon:
            await daemon.until("daemon_ready")
            await asyncio.to_thread(wait_until, lambda: drains(tmp_path) == 2)
            assert not any(task.done() for task in waiting)
            busy(tmp_path).unlink()
            os.kill(await asyncio.to_thread(pid_of_director, tmp_path), signal.SIGKILL)
            assert await asyncio.gather(*waiting) == [ExitStatus.OK, ExitStatus.OK]
            assert await asyncio.to_thread(drains, tmp_path) == 0
    assert "no daemon answers" in capsys.readouterr().err


async def test_a_wait_for_a_daemon_that_does_not_come_back_has_an_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(orders, "RESTART_TIMEOUT", 0.2)
    busy(tmp_path).touch()
    async with listening(*PORTS):
        async with running(tmp_path, configuration(*PORTS), director(tmp_path)) as daemon:
            await daemon.until("daemon_ready")
            await asyncio.to_thread(wait_until, (tmp_path / "control.sock").exists)
            words = ["drain", "127.0.0.1:8091", "--wait", "--run-dir", str(tmp_path)]
            waiting = asyncio.ensure_future(asyncio.to_thread(main, words))
            await asyncio.to_thread(wait_until, lambda: drains(tmp_path) == 1)
        assert await waiting == ExitStatus.NO_DAEMON
    err = capsys.readouterr().err
    assert "no daemon answers" in err
    assert "hint: The drain is kept" in err


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90), ("90s", 90), ("1.5m", 90), ("1h30m", 5400), ("2d", 172_800)]
)
async def test_times_have_units(text: str, seconds: float) -> None:
    assert duration(text) == seconds


@pytest.mark.parametrize("text", ["", "x", "-1", "1y", "30 m", "m"])
async def test_what_is_no_time_is_refused(text: str) -> None:
    with pytest.raises(Exception, match="is not a time such as"):
        duration(text)


async def test_a_handover_keeps_the_addresses_away_until_it_is_cancelled(
    command: Command, daemon: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    status, _, err = await command("handover")
    assert status == ExitStatus.REFUSED
    assert "no virtual server has announce\nhint: Add announce" in err
    daemon.file.write_text(configuration(*PORTS, extra="  announce"))
    assert (await command("reload", "--wait"))[0] == ExitStatus.OK
    vip = "198.51.100.1"
    await asyncio.to_thread(wait_until, lambda: vip in run("ip address show dev lo"))
    assert (await command("handover", "--cancel"))[0] == ExitStatus.NOT_FOUND

    monkeypatch.setattr(handover, "IDLE_TIMEOUT", 3600.0)
    status, out, err = await command("handover", "--limit", "0", "--reason", "new kernel")
    assert (status, out) == (ExitStatus.TIMED_OUT, f"withdrew {vip}\n")
    assert "clients still use this director after 0" in err
    assert vip not in run("ip address show dev lo")
    _, out, _ = await command("status")
    assert "(new kernel): announces no address" in out
    assert "this machine does not have" not in out
    _, out, _ = await command("explain", "vs", vip)
    assert "has handed over this director (`lvskeeper handover --cancel`)" in out

    # The next director does not announce them either.
    os.kill(await asyncio.to_thread(pid_of_director, daemon.file.parent), signal.SIGKILL)
    await daemon.until("role_revived")
    monkeypatch.setattr(handover, "IDLE_TIMEOUT", 0.0)
    status, out, _ = await command("handover", "-o", "json")
    assert (status, json.loads(out)["ready"]) == (ExitStatus.OK, True)
    assert vip not in run("ip address show dev lo")
    assert (await command("handover", "--cancel"))[0] == ExitStatus.OK
    await asyncio.to_thread(wait_until, lambda: vip in run("ip address show dev lo"))


@pytest.mark.parametrize(
    ("status", "changed"), [(ExitStatus.REFUSED, False), (ExitStatus.TIMED_OUT, None)]
)
async def test_an_order_without_an_answer_may_have_changed_something(capsys, status, changed):
    with pytest.raises(OperatorError), orders.reporting_failure(argparse.Namespace(output="json")):
        raise OperatorError("it has failed", status=status)
    assert json.loads(capsys.readouterr().out) == {"changed": changed}
