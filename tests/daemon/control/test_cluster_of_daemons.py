"""A daemon with a cluster in its file, next to another node, as operators see them."""

import asyncio
import json
import os
import socket
import time
from functools import partial
from pathlib import Path

import msgspec
import pytest
from support.daemon.running_supervisor import GOOD, messages, running
from support.pair.cluster_nodes import TOKEN, Supervisor, health, make_files, spec_of, state
from support.traffic.http_servers import free_port
from support.waiting import LIMIT, until

from lvskeeper.cli.main import main
from lvskeeper.core.health.settings import SharedSettings
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.control.cluster import Cluster
from lvskeeper.daemon.ipc.channel import Applied, Apply, Heartbeat, Stop, Stopped, encode
from lvskeeper.daemon.ipc.requests import Examine, Examined, GetNode, Request, Response
from lvskeeper.daemon.supervisor.supervisor import Settings
from lvskeeper.observe.events.cluster import NodeConfigurationDiffers, NodeHealthDiffers
from lvskeeper.observe.views.director import IpvsProcessView

pytestmark = [pytest.mark.integration, pytest.mark.asyncio, pytest.mark.steady_clock(skip=False)]

OWN = os.uname().nodename.partition(".")[0]


def director(sock: socket.socket) -> int:
    """Apply everything, and have one real server that is down."""
    sock.sendall(encode(Heartbeat()))
    while found := messages(sock):
        message: object = found[0]
        match message:
            case Apply(generation=generation):
                sock.sendall(encode(Applied(generation, 3, 0, 1, 1)))
            case Request(number=number, question=Examine()):
                view = msgspec.Raw(msgspec.json.encode(IpvsProcessView(time.monotonic())))
                body = msgspec.Raw(msgspec.json.encode(Examined((), view)))
                sock.sendall(encode(Response(number, body)))
            case Request(number=number, question=question):
                own = health(rs1=True, rs2=False)
                whole = msgspec.Raw(msgspec.json.encode(IpvsProcessView(time.monotonic())))
                view = own if isinstance(question, GetNode) else Examined((), whole)
                sock.sendall(encode(Response(number, msgspec.Raw(msgspec.json.encode(view)))))
            case Stop():
                sock.sendall(encode(Stopped(kept=False)))
                return 0
    return 0


def text_of(folder: Path, port: int) -> str:
    return GOOD + (
        f"cluster {{\nnode {OWN} 1 127.0.0.1\nnode two 2 127.0.0.2\nport {port}\n"
        f"token_file {folder}/token\ncertificate {folder}/{OWN}.pem\nkey {folder}/{OWN}.key\n"
        f"ca {folder}/ca.pem\n}}\n"
    )


async def test_status_shows_all_nodes_side_by_side(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    make_files(tmp_path, OWN, "two")
    port = free_port()

    async def status(*words: str) -> tuple[int, str]:
        arguments = ["status", "--cluster", "--run-dir", str(tmp_path), *words]
        found = await asyncio.to_thread(main, arguments)
        return found, capsys.readouterr().out

    supervisor = Supervisor()
    spec = spec_of(tmp_path, "two", port, OWN, "two")
    other = Cluster(spec, supervisor.query, supervisor.report, supervisor.send)
    async with running(tmp_path, text_of(tmp_path, port), director) as daemon:
        await daemon.until("daemon_ready")
        await until((tmp_path / "control.sock").exists)
        code, shown = await status()
        assert code == 10
        assert "two: Connection refused" in shown
        beside = asyncio.create_task(other.run())
        try:
            code, shown = await status("-o", "json")
            while code:
                code, shown = await status("-o", "json")
            own, two = json.loads(shown)["nodes"]
            assert (own["view"]["generation"], two["view"]["configuration"]) == (1, "aaaa")
            code, shown = await status("-o", "wide")
            lines = [" ".join(line.split()) for line in shown.splitlines()]
            assert f"VIRTUAL SERVER {OWN} two" in lines
            assert "tcp 192.0.2.10:80 up 1/2 up 2/2" in lines
            assert "192.0.2.10 yes yes" in lines
            assert f"tcp 192.0.2.10:80 rs2 {OWN}" in lines
            # The other node sees the same, and a changed file gets another fingerprint.
            seen = (await other.view()).nodes[0].view
            assert seen is not None
            assert seen.configuration == own["view"]["configuration"]
            daemon.file.write_text(daemon.file.read_text() + "# changed\n")
            assert await asyncio.to_thread(main, ["reload", "--run-dir", str(tmp_path)]) == 0
            capsys.readouterr()
            (_, changed) = await status("-o", "json")
            assert json.loads(changed)["nodes"][0]["view"]["configuration"] != seen.configuration
        finally:
            beside.cancel()
            await asyncio.wait({beside})


async def test_a_lasting_difference_is_an_event_a_metric_and_a_line_of_status(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    # The control process is a child of this one.
    monkeypatch.setattr("lvskeeper.core.health.agreement.DIFFERENCE_DELAY", 0.0)
    monkeypatch.setattr("lvskeeper.daemon.control.cluster.COMPARE_INTERVAL", 0.05)
    make_files(tmp_path, OWN, "two")
    port = free_port()
    supervisor = Supervisor(state("bbbb", health(rs1=True, rs2=True)))
    spec = spec_of(tmp_path, "two", port, OWN, "two")
    other = Cluster(spec, supervisor.query, supervisor.report, supervisor.send)
    beside = asyncio.create_task(other.run())

    async def shown(*words: str) -> str:
        await asyncio.to_thread(main, [*words, "--run-dir", str(tmp_path)])
        return capsys.readouterr().out

    try:
        async with running(tmp_path, text_of(tmp_path, port), director) as daemon:
            event = await daemon.until("node_health_differs")
            assert isinstance(event, NodeHealthDiffers)
            assert (event.servers, event.count) == ("rs2 of tcp 192.0.2.10:80", 1)
            assert (event.up_on, event.down_on) == ("two", OWN)
            differs = await daemon.until("node_configuration_differs")
            assert isinstance(differs, NodeConfigurationDiffers)
            assert "bbbb: two" in differs.nodes
            for words in (("status",), ("status", "--cluster")):
                text = await shown(*words)
                assert f"PROBLEM: rs2 of tcp 192.0.2.10:80: up on two, down on {OWN}, for" in text
                assert "PROBLEM: the configurations differ: " in text
                assert TOKEN not in text
            metrics = await shown("metrics")
            assert 'lvskeeper_cluster_differences{kind="health"} 1.0' in metrics
            assert 'lvskeeper_cluster_differences{kind="configuration"} 1.0' in metrics
            assert 'lvskeeper_cluster_node_answers{node="two"} 1.0' in metrics
            own = (await other.view()).nodes[0].view
            assert own is not None
            supervisor.view = state(own.configuration, health(rs1=True, rs2=False))
            await daemon.until("node_health_agrees")
            await daemon.until("node_configuration_agrees")
            assert len(daemon.named("node_health_differs")) == 1
    finally:
        beside.cancel()
        await asyncio.wait({beside})


async def test_only_other_settings_are_a_difference_and_status_names_their_lines(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.core.health.agreement.DIFFERENCE_DELAY", 0.0)
    monkeypatch.setattr("lvskeeper.daemon.control.cluster.COMPARE_INTERVAL", 0.05)
    make_files(tmp_path, OWN, "two")
    port, theirs, supervisor = free_port(), tmp_path / "two.conf", Supervisor()
    text = text_of(tmp_path, port)

    def give_two(defs: str) -> None:
        theirs.write_text(f"global_defs {{\n{defs}\n}}\n{text}")
        loaded = load_file(str(theirs))
        view = state(loaded.fingerprint, health(rs1=True, rs2=False))
        supervisor.view = msgspec.structs.replace(view, settings=loaded.settings_digest)
        supervisor.settings = msgspec.json.decode(loaded.settings, type=SharedSettings)

    async def status() -> str:
        await asyncio.to_thread(main, ["status", "--run-dir", str(tmp_path)])
        return capsys.readouterr().out

    give_two("router_id two\nnotify_timeout 7")
    spec = spec_of(tmp_path, "two", port, OWN, "two")
    other = Cluster(spec, supervisor.query, supervisor.report, supervisor.send)
    beside = asyncio.create_task(other.run())
    try:
        async with running(tmp_path, text, director) as daemon:
            lines = f"only on two: {theirs}:3 (notify_timeout)"
            assert (await daemon.until("node_configuration_differs")).lines == lines
            assert f"PROBLEM: the configurations differ: {lines}, for" in await status()
            await until(
                lambda: (seen := other.summary()) and [d.lines for d in seen.differences] == [lines]
            )
            fetched, asked = supervisor.asked_for_settings, supervisor.asked
            await until(lambda: supervisor.asked > asked + 5)
            assert supervisor.asked_for_settings == fetched, "not again for the same files"
            give_two("router_id two")
            await daemon.until("node_configuration_agrees")
            assert "files differ" not in await status()
    finally:
        beside.cancel()
        await asyncio.wait({beside})


async def test_a_reload_changes_the_cluster(tmp_path: Path) -> None:
    make_files(tmp_path, OWN, "two")
    ports = free_port(), free_port()

    async def seen(port: int, *, answers: bool) -> None:
        """Wait until the daemon answers another node at *port*, or does so no longer."""
        supervisor = Supervisor()
        spec = spec_of(tmp_path, "two", port, OWN, "two")
        other = Cluster(spec, supervisor.query, supervisor.report, supervisor.send)
        asking = asyncio.create_task(other.run())
        try:
            async with asyncio.timeout(LIMIT):
                while True:
                    if ((await other.view()).nodes[0].view is not None) is answers:
                        return
                    await asyncio.sleep(0.05)
        finally:
            asking.cancel()
            await asyncio.wait({asking})

    async with running(tmp_path, text_of(tmp_path, ports[0]), director) as daemon:
        await daemon.until("daemon_ready")
        await seen(ports[0], answers=True)
        for text, old, new in (
            (text_of(tmp_path, ports[1]), ports[0], ports[1]), (GOOD, ports[1], None)
        ):  # fmt: skip
            daemon.file.write_text(text)
            assert await asyncio.to_thread(main, ["reload", "--run-dir", str(tmp_path)]) == 0
            await seen(old, answers=False)
            if new is not None:
                await seen(new, answers=True)


@pytest.mark.parametrize("dry_run", [False, True])
async def test_without_a_cluster_it_says_what_is_missing(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    dry_run: bool,
) -> None:
    text = GOOD
    if dry_run:  # the daemon beside it is the node
        make_files(tmp_path, OWN, "two")
        text = text_of(tmp_path, free_port())
        settings = partial(Settings, dry_run=True)
        monkeypatch.setattr("support.daemon.running_supervisor.Settings", settings)
    async with running(tmp_path, text) as daemon:
        await daemon.until("daemon_ready")
        await until((tmp_path / "control.sock").exists)
        arguments = ["status", "--cluster", "--run-dir", str(tmp_path)]
        assert await asyncio.to_thread(main, arguments) == 9
        assert "has no cluster whose nodes answer one another" in capsys.readouterr().err
