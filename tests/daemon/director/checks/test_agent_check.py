"""The agent of a real server sets its weight, and takes it down."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.director_site import PORTS, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.ipc.requests import GetSnapshot

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.steady_clock]


@pytest.fixture
def namespace() -> Iterator[None]:
    with empty_namespace():
        yield


@pytest.mark.usefixtures("namespace")
@pytest.mark.asyncio
async def test_a_server_drains_itself_and_comes_back(tmp_path: Path) -> None:
    says = "50%"

    async def agent(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(f"{says}\n".encode())
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(agent, "127.0.0.1")
    port = server.sockets[0].getsockname()[1]
    text = (
        "virtual_server 198.51.100.1 80 {\nprotocol TCP\nlb_algo wrr\nlb_kind NAT\n"
        "delay_loop 0.1\nretry 0\n"
        f"real_server 127.0.0.1 {PORTS[0]} {{\nweight 10\nTCP_CHECK {{\n}}\n"
        f"AGENT_CHECK {{\nconnect_port {port}\n}}\n}}\n}}\n"
    )
    kernel = FakeIpvs(MAINLINE)

    def weights() -> list[int]:
        (entry,) = kernel.table.values()
        return [one.weight for one in entry.destinations.values()]

    async with server, listening(PORTS[0]), site(kernel, tmp_path) as here:
        await here.applied(text)
        await here.until(lambda: weights() == [5])
        says = "drain"
        await here.until(lambda: weights() == [0])
        says = "ready 100%"
        await here.until(lambda: weights() == [10])
        says = "down #deployment"
        await here.until(lambda: weights() == [])
        assert "the agent says: deployment" in str(here.named("real_server_down"))
        says = "up"
        await here.until(lambda: weights() == [10])
        server.close()
        await asyncio.sleep(0.5)
        assert weights() == [10], "an agent that is away changes nothing"


@pytest.mark.usefixtures("namespace")
@pytest.mark.asyncio
@pytest.mark.parametrize(("says", "first", "heavier"), [("50%", [5], [10]), ("down", [], [])])
async def test_silence_is_no_opinion_and_words_outlive_reloads_and_restarts(
    tmp_path, says, first, heavier
):
    async def agent(reader, writer):
        writer.write(f"{says}\r".encode())
        await reader.read()
        writer.close()

    def weights():
        return [
            one.weight for entry in kernel.table.values() for one in entry.destinations.values()
        ]

    async def after_silence():
        await here.until(lambda: "refused" in str(here.director._reconciler.health.history._latest))
        return weights()

    text = (
        "virtual_server 198.51.100.1 80 {\nprotocol TCP\nlb_algo wrr\nlb_kind NAT\nalpha\n"
        f"delay_loop 0.1\nreal_server 127.0.0.1 {PORTS[0]} {{\nweight 10\n"
        f"AGENT_CHECK {{\nconnect_port {PORTS[1]}\n}}\n}}\n}}\n"
    )
    kernel = FakeIpvs(MAINLINE)
    async with site(kernel, tmp_path) as here:
        await here.applied(text)
        assert await after_silence() == [10]
        async with await asyncio.start_server(agent, "127.0.0.1", PORTS[1]):
            await here.until(lambda: weights() == first)
        await here.applied(text := text.replace("weight 10", "weight 20"))
        assert weights() == heavier
    kernel = FakeIpvs(MAINLINE)
    async with site(kernel, tmp_path) as here:
        await here.applied(text)
        assert weights() == heavier == await after_silence()
        assert f'"said":{{"{says}":' in bytes((await here.question(GetSnapshot())).body).decode()
