"""Clients that a real server refuses make the director probe it at once."""

import asyncio
import socket
import time
from ipaddress import ip_address
from itertools import islice
from pathlib import Path

import pytest
from support.daemon.director_site import site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import (
    CLIENT,
    CLIENT4,
    DIRECTOR,
    SERVER,
    SERVER4,
    STAND_IN,
    VIP4,
    Network,
    run,
)
from support.traffic.flood import Kind, packets

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.redispatch.budget import STRICT_LIMIT

pytestmark = [pytest.mark.integration, pytest.mark.root]

TEXT = (
    f"virtual_server {VIP4} 80 {{\nprotocol TCP\nlb_algo wlc\nlb_kind NAT\ndelay_loop 60\nretry 2\n"
    f"delay_before_retry 30\nreal_server {SERVER4} 81 {{\nTCP_CHECK {{\n}}\n}}\n"
    f"real_server {SERVER4} 83 {{\n}}\n}}\n"
)


@pytest.mark.asyncio
async def test_a_stopped_server_is_out_long_before_its_next_check(tmp_path: Path) -> None:
    with Network() as network:
        run(f"ip -n {network.name(SERVER)} route add default via 10.0.0.1")
        with network.inside(SERVER):
            listener = socket.create_server((SERVER4, 81), backlog=100)
        with network.inside(CLIENT):
            client = socket.socket()
        client.setblocking(False)
        with network.inside(DIRECTOR):
            run("nft -f -", data=STAND_IN.replace(":8080", ":81"))
            async with site(FakeIpvs(MAINLINE), tmp_path) as here:
                await here.applied(TEXT)
                loop = here.director._reconciler.health
                await here.until(lambda: loop.tally.kinds)
                listener.close()
                with client, pytest.raises(ConnectionRefusedError):
                    await asyncio.get_running_loop().sock_connect(client, (VIP4, 80))
                await here.until(lambda: here.named("real_server_suspect"))
                assert not here.named("probe_failed")
                with network.inside(SERVER), socket.create_server((SERVER4, 81)):
                    await here.until(lambda: here.named("real_server_cleared"))


def knock(sender: socket.socket, count: int, rate: float) -> None:
    """Send *count* SYNs to the virtual server."""
    syns = list(islice(packets(Kind.SYN, VIP4, 80, (ip_address(CLIENT4),)), count))
    started = time.monotonic()
    for number, packet in enumerate(syns):
        time.sleep(max(0.0, started + number / rate - time.monotonic()))
        sender.sendto(packet, (VIP4, 0))


@pytest.mark.asyncio
async def test_a_flood_of_refusals_causes_few_probes(tmp_path: Path) -> None:
    """The server is healthy at the port of its check, and refuses all clients."""
    with Network() as network:
        run(f"ip -n {network.name(SERVER)} route add default via 10.0.0.1")
        with network.inside(SERVER):
            listener = socket.create_server((SERVER4, 81), backlog=100)
        with network.inside(CLIENT):
            sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
        with listener, sender, network.inside(DIRECTOR):
            run("nft -f -", data=STAND_IN.replace(":8080", ":82"))
            async with site(FakeIpvs(MAINLINE), tmp_path) as here:
                check = "TCP_CHECK {\nconnect_port 81"
                # With `redispatch`, the probes go to the port of the clients
                text = TEXT.replace("retry 2\n", "retry 2\nredispatch no\n")
                await here.applied(text.replace(" 81 ", " 82 ").replace("TCP_CHECK {", check))
                tally = here.director._reconciler.health.tally
                await here.until(lambda: tally.kinds)
                await asyncio.to_thread(knock, sender, 50_000, 10_000)
                assert 1 <= len(here.named("client_refused")) == tally.after_refusals
                assert tally.after_refusals < STRICT_LIMIT
                assert not here.named("real_server_suspect")
