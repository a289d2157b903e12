"""Idle and busy clients of a failed server are reset; a server that returns keeps its clients."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.daemon.director_site import Site, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import (
    CLIENT,
    DIRECTOR,
    SERVER,
    SERVER4,
    SERVER6,
    STAND_IN,
    VIP4,
    VIP6,
    Network,
    run,
)
from support.waiting import LIMIT

from lvskeeper.core.ipvs.dialect import MAINLINE

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.steady_clock(skip=False)]


def text(vip: str, server: str, seconds: float) -> str:
    return (
        f"virtual_server {vip} 80 {{\nprotocol TCP\nlb_algo rr\nlb_kind NAT\ndelay_loop 0.1\n"
        f"retry 0\non_server_down reset {seconds:g}\nreal_server {server} 8080 {{\n"
        "TCP_CHECK {\nconnect_port 90\nconnect_timeout 1\n}\n}\n}\n"
    )


@asynccontextmanager
async def served(
    tmp_path: Path, vip: str, server: str, seconds: float
) -> AsyncIterator[tuple[Network, Site, socket.socket, list[socket.socket]]]:
    """Yield a site with a service whose health is another port, and two open connections."""
    with Network() as network:
        run(f"ip -n {network.name(SERVER)} route add default via 10.0.0.1")
        run(f"ip -n {network.name(SERVER)} route add default via fd00::1")
        family = socket.AF_INET6 if ":" in vip else socket.AF_INET
        with network.inside(SERVER):
            health = socket.create_server((server, 90), family=family, backlog=1000)
        with network.inside(DIRECTOR):
            run("nft -f -", data=STAND_IN)
            run(f"ip addr replace {vip} dev lo")
            async with site(FakeIpvs(MAINLINE), tmp_path) as here:
                await here.applied(text(vip, server, seconds))
                clients = []
                for _ in range(2):
                    with network.inside(CLIENT):
                        client = socket.socket(family)
                    client.settimeout(LIMIT)
                    client.connect((vip, 80))
                    client.sendall(b"who\n")
                    assert client.recv(100)
                    clients.append(client)
                try:
                    yield network, here, health, clients
                finally:
                    health.close()
                    for client in clients:
                        client.close()


@pytest.mark.parametrize(("vip", "server"), [(VIP4, SERVER4), (VIP6, SERVER6)])
@pytest.mark.asyncio
async def test_idle_and_busy_clients_connect_again(tmp_path: Path, vip: str, server: str) -> None:
    async with served(tmp_path, vip, server, 0) as (_, here, health, clients):
        health.close()
        await here.until(lambda: here.named("clients_reset"))
        (event,) = here.named("clients_reset")
        assert event.clients == 2
        for client in clients:
            with pytest.raises(ConnectionResetError):
                await asyncio.to_thread(client.recv, 100)


@pytest.mark.asyncio
async def test_a_server_that_returns_in_time_keeps_its_clients(tmp_path: Path) -> None:
    async with served(tmp_path, VIP4, SERVER4, 3) as (network, here, health, clients):
        health.close()
        await here.until(lambda: here.named("real_server_down"))
        with network.inside(SERVER):
            again = socket.create_server((SERVER4, 90), backlog=1000)
        await here.until(lambda: here.named("real_server_up"))
        await asyncio.sleep(3)
        for client in clients:
            client.sendall(b"who\n")
            assert await asyncio.to_thread(client.recv, 100)
        again.close()
        assert not here.named("clients_reset")
