"""Nodes that ask one another by HTTPS, on loopback addresses."""

import asyncio
import errno
import http.client
import json
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest
from support.pair.cluster_nodes import (
    EXPIRED,
    FUTURE,
    TOKEN,
    Supervisor,
    certificate,
    make_files,
    spec_of,
    together,
)
from support.traffic.http_servers import free_port
from support.waiting import LIMIT, until

from lvskeeper.daemon.control import node_client
from lvskeeper.daemon.control.cluster import Cluster
from lvskeeper.daemon.control.node_listener import open_listener
from lvskeeper.daemon.specs.cluster import ClusterSpec

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

NAMES = ("one", "two", "three")


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("made")
    make_files(folder, *NAMES)
    certificate(folder, "old", EXPIRED)
    for name in ("early", "stranger"):
        certificate(folder, name, FUTURE)
    return folder


@pytest.fixture
def files(made: Path, tmp_path: Path) -> Path:
    """Return a copy that a test may change."""
    for file in made.iterdir():
        (tmp_path / file.name).write_bytes(file.read_bytes())
        (tmp_path / file.name).chmod(0o600)
    return tmp_path


@asynccontextmanager
async def node(spec: ClusterSpec, supervisor: Supervisor) -> AsyncIterator[Cluster]:
    """Run a node; it is ready when it listens, or has a problem."""
    cluster = Cluster(spec, supervisor.query, supervisor.report, supervisor.send)
    running = asyncio.create_task(cluster.run())
    address = next(one.address for one in spec.nodes if one.name == spec.own)
    try:
        await until(lambda: supervisor.problems or listens(address, spec.port))
        yield cluster
    finally:
        running.cancel()
        await asyncio.wait({running})


def listens(address: str, port: int) -> bool:
    """Return whether a socket listens there, without a packet to it."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False


async def until_all_answer(cluster: Cluster) -> None:
    async with asyncio.timeout(LIMIT):
        while True:
            if all(node.view for node in (await cluster.view()).nodes):
                return
            await asyncio.sleep(0.05)


async def problem_of(files: Path, theirs: ClusterSpec, own: ClusterSpec | None = None) -> str:
    """Return what node one sees of node two with the cluster *theirs*."""
    asking = own or spec_of(files, "one", theirs.port, "one", "two")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(node(theirs, Supervisor()))
        cluster = await stack.enter_async_context(node(asking, Supervisor()))
        answers = (await cluster.view()).nodes
        assert answers[0].view is not None
        return answers[1].problem


async def test_each_node_has_the_state_of_all(files: Path) -> None:
    port = free_port()
    async with AsyncExitStack() as stack:
        clusters = [
            await stack.enter_async_context(
                node(spec_of(files, name, port, *NAMES), Supervisor())
            )
            for name in NAMES
        ]  # fmt: skip
        for name, cluster in zip(NAMES, clusters, strict=True):
            view = await cluster.view()
            assert view.own == name
            assert [(one.name, one.problem) for one in view.nodes] == [(one, "") for one in NAMES]
            assert all(one.view == Supervisor().view for one in view.nodes)


async def test_many_questions_at_once_are_one_for_the_supervisor(files: Path) -> None:
    port = free_port()
    supervisor = Supervisor()
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(node(spec_of(files, "two", port, *NAMES), supervisor))
        for name in ("one", "three"):
            cluster = await stack.enter_async_context(
                node(spec_of(files, name, port, *NAMES), Supervisor())
            )
            await asyncio.gather(*(cluster.view() for _ in range(3)))
    assert 1 <= supervisor.asked <= 2


async def test_a_node_that_does_not_run_or_hangs_is_shown_quickly(
    files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_client, "ANSWER_TIMEOUT", 0.5)
    port = free_port()
    with socket.create_server(("127.0.0.3", port)):  # accepts, and says nothing
        async with node(spec_of(files, "one", port, *NAMES), Supervisor()) as cluster:
            own, two, three = (await cluster.view()).nodes
    assert own.view is not None
    assert (two.view, two.problem) == (None, "Connection refused")
    assert (three.view, three.problem) == (None, "no answer within 0.5 s")


async def test_a_node_that_returns_is_noticed_before_the_next_comparison(
    files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("COMPARE_INTERVAL", "EARLY_COMPARE_INTERVAL"):
        monkeypatch.setattr(f"lvskeeper.daemon.control.cluster.{name}", 10 * LIMIT)
    port = free_port()
    async with node(spec_of(files, "one", port, *NAMES), Supervisor()) as cluster:
        await until(cluster.summary)
        assert cluster.summary().answers == {"two": False, "three": False}
        async with node(spec_of(files, "two", port, *NAMES), Supervisor()):
            await until(lambda: cluster.summary().answers == {"two": True, "three": False})


async def test_another_token_is_refused(files: Path) -> None:
    (files / "other").write_text(TOKEN[::-1])
    (files / "other").chmod(0o600)
    spec = spec_of(files, "two", free_port(), "one", "two")
    theirs = msgspec.structs.replace(spec, token_file=str(files / "other"))
    assert await problem_of(files, theirs) == "it refuses the token: its token_file differs"


async def test_certificates_are_verified(files: Path) -> None:
    spec = spec_of(files, "two", free_port(), "one", "two")
    three = msgspec.structs.replace(
        spec, certificate=str(files / "three.pem"), key=str(files / "three.key")
    )
    found = await problem_of(files, three)
    assert found.startswith("the certificate is not accepted: Hostname mismatch")
    together(files, "one", "three")
    found = await problem_of(files, spec)
    assert found == "the certificate is not accepted: self-signed certificate"


async def test_an_expired_certificate_is_reported_on_both_sides(files: Path) -> None:
    names = ("one", "old")
    together(files, *names)
    port = free_port()
    supervisor = Supervisor()
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(node(spec_of(files, "old", port, *names), supervisor))
        cluster = await stack.enter_async_context(
            node(spec_of(files, "one", port, *names), Supervisor())
        )
        problem = (await cluster.view()).nodes[1].problem
    assert problem == "the certificate is not accepted: certificate has expired"
    assert [one.partition(" expired")[2] for one in supervisor.problems] == [
        " on 2021-01-01, so other nodes refuse it"
    ]


@pytest.mark.parametrize(
    ("shown", "trusted", "problem"),
    [
        ("early", "early", ""),
        ("early", "stranger", "self-signed certificate"),
        ("stranger", "stranger", "Hostname mismatch, certificate is not valid for 'early'."),
    ],
)
async def test_a_clock_before_the_start_of_a_certificate_waives_only_its_dates(
    files: Path, shown: str, trusted: str, problem: str
) -> None:
    own, theirs = (spec_of(files, name, 0, "one", "early") for name in ("one", "early"))
    together(files, "one", trusted)
    own = msgspec.structs.replace(own, port=free_port())
    theirs = msgspec.structs.replace(
        theirs, port=own.port, certificate=f"{files / shown}.pem", key=f"{files / shown}.key"
    )
    found = await problem_of(files, theirs, own)
    assert found.removeprefix("the certificate is not accepted: ") == problem


@pytest.mark.parametrize("name", ["token", "two.key"])
async def test_a_secret_that_others_can_read_is_not_used(files: Path, name: str) -> None:
    (files / name).chmod(0o644)
    supervisor = Supervisor()
    spec = spec_of(files, "two", free_port(), "one", "two")
    async with node(spec, supervisor):
        assert supervisor.problems == [f"other users can read or write {files / name}"]
        assert not listens("127.0.0.2", spec.port)


async def test_a_missing_file_and_a_short_token_are_named(files: Path) -> None:
    spec = spec_of(files, "two", free_port(), "one", "two")
    for path, text, said in (
        ("token", "short", "it must have 16 to 1024 ASCII characters without spaces"),
        ("two.pem", "nothing", "cannot use"),
        ("ca.pem", None, "No such file or directory"),
    ):
        if text is None:
            (files / path).unlink()
        else:
            (files / path).write_text(text)
        supervisor = Supervisor()
        async with node(spec, supervisor):
            (problem,) = supervisor.problems
        assert str(files / path) in problem
        assert said in problem
        make_files(files, "one", "two")


async def test_an_address_of_another_machine_is_a_problem_and_not_the_end(files: Path) -> None:
    spec = spec_of(files, "two", free_port(), "one", "two")
    nodes = (spec.nodes[0], spec.nodes[1]._replace(address="192.0.2.77"))
    supervisor = Supervisor()
    async with node(msgspec.structs.replace(spec, nodes=nodes), supervisor) as cluster:
        (problem,) = supervisor.problems
        assert (await cluster.view()).nodes[1].view is not None
    assert problem.startswith(f"cannot listen for other nodes at 192.0.2.77 port {spec.port}: ")


async def test_a_port_that_cannot_be_opened_is_tried_each_second_and_reported_once(
    files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("COMPARE_INTERVAL", "EARLY_COMPARE_INTERVAL"):
        monkeypatch.setattr(f"lvskeeper.daemon.control.cluster.{name}", 10 * LIMIT)
    attempts: list[float] = []

    def open_and_count(spec: ClusterSpec) -> socket.socket:
        attempts.append(asyncio.get_running_loop().time())
        return open_listener(spec)

    monkeypatch.setattr("lvskeeper.daemon.control.cluster.open_listener", open_and_count)
    spec, supervisor = spec_of(files, "one", free_port(), "one"), Supervisor()
    with socket.create_server(("127.0.0.1", spec.port)) as other_program:
        async with node(spec, supervisor) as cluster:
            await until(lambda: len(attempts) >= 3)
            other_program.close()
            await until(cluster.summary)
            assert listens("127.0.0.1", spec.port)
    assert {round(later - earlier) for earlier, later in pairwise(attempts)} == {1}
    (problem,) = supervisor.problems
    assert problem.endswith("Address already in use")


async def test_who_has_not_the_token_learns_nothing(files: Path) -> None:
    spec = spec_of(files, "one", free_port(), "one")

    def ask(
        method: str = "GET", path: str = "/v1/node", token: str = TOKEN, body: bytes | None = None
    ) -> tuple[int, bytes, str]:
        context = ssl.create_default_context(cafile=str(files / "one.pem"))
        context.check_hostname = False
        connection = http.client.HTTPSConnection(
            "127.0.0.1", spec.port, context=context, timeout=LIMIT
        )
        try:
            connection.request(method, path, body, {"Authorization": f"Bearer {token}"})
            answer = connection.getresponse()
            return answer.status, answer.read(), answer.headers["Server"]
        finally:
            connection.close()

    async with node(spec, Supervisor()):
        status, body, server = await asyncio.to_thread(ask)
        assert (status, server) == (200, "lvskeeper")
        assert json.loads(body)["configuration"] == "aaaa"
        for path in ("/v1/node", "/nothing", "/metrics", "/v1/snapshot"):
            for token in ("", TOKEN[:-1], TOKEN + "x", "é"):
                refused = await asyncio.to_thread(ask, path=path, token=token)
                assert refused == (401, b"", "lvskeeper")
        assert (await asyncio.to_thread(ask, path="/v1/snapshot"))[:2] == (404, b"")
        # A request that is too long is refused before its token is read.
        assert await asyncio.to_thread(ask, path="/" + "a" * 9000) == (400, b"", "lvskeeper")
        for method in ("POST", "PUT", "DELETE"):
            assert (await asyncio.to_thread(ask, method, body=b"x" * 99))[:2] == (405, b"")


async def test_connections_without_a_handshake_are_counted_and_closed(
    files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.control.node_listener.MAX_CONNECTIONS", 3)
    monkeypatch.setattr("lvskeeper.daemon.control.http_server.HANDSHAKE_TIMEOUT", 3600.0)
    spec = spec_of(files, "one", free_port(), "one")

    async def silent() -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", spec.port)
        try:
            return await reader.read()
        except ConnectionResetError:
            return b""
        finally:
            writer.close()

    async with node(spec, Supervisor()):
        open_now = {asyncio.create_task(silent()) for _ in range(20)}
        await until(lambda: sum(one.done() for one in open_now) == 17)
        for task in open_now:
            task.cancel()
        await asyncio.wait(open_now)
        monkeypatch.setattr("lvskeeper.daemon.control.http_server.HANDSHAKE_TIMEOUT", 0.1)
        async with asyncio.timeout(LIMIT):
            assert await silent() == b"", "it has a time limit, too"


async def test_renewed_files_are_used_without_a_restart(
    files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.control.cluster.COMPARE_INTERVAL", 0.05)
    port = free_port()
    async with AsyncExitStack() as stack:
        one, two = [
            await stack.enter_async_context(
                node(spec_of(files, name, port, "one", "two"), Supervisor())
            )
            for name in ("one", "two")
        ]
        make_files(files, "one", "two")  # new keys
        (files / "token").write_text("another-token-of-both")

        await until_all_answer(one)
        await until_all_answer(two)


async def test_half_a_renewal_is_reported_once_and_stops_nothing(
    files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.control.cluster.COMPARE_INTERVAL", 0.05)
    port, supervisor = free_port(), Supervisor()
    spec = spec_of(files, "one", port, "one", "two")
    async with (
        node(spec, supervisor) as one,
        node(spec_of(files, "two", port, "one", "two"), Supervisor()) as two,
    ):
        (files / "new").write_text("-----BEGIN CERTIFICATE-----\nMIIB")
        (files / "new").chmod(0o600)
        (files / "new").replace(spec.certificate)
        await until(lambda: supervisor.problems)
        for _ in range(2):  # the comparisons go on
            one._last = None
            await until(one.summary)
        await until_all_answer(one)
        await until_all_answer(two)
    assert len(supervisor.problems) == 1
