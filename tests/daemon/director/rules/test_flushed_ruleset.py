"""A client that connects while the ruleset is missing is served after the repair."""

import asyncio
import socket

import pytest
from support.daemon.director_site import site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import (
    CLIENT,
    DIRECTOR,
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

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock,
]


@pytest.mark.parametrize(
    ("vip", "server", "lip"), [(VIP4, SERVER4, "10.0.0.10"), (VIP6, SERVER6, "fd00::10")]
)
async def test_its_repeated_syn_gets_a_local_address(tmp_path, vip, server, lip):
    text = (
        f"local_address_group lips {{\n{lip}\n}}\nvirtual_server {vip} 80 {{\nprotocol TCP\n"
        f"lb_kind FNAT\nladdr_group_name lips\nreal_server {server} 8080 {{\n}}\n}}\n"
    )
    with Network() as network, network.inside(DIRECTOR):
        run("nft -f -", data=STAND_IN)
        async with site(FakeIpvs(MAINLINE), tmp_path) as here:
            await here.applied(text)
            earlier = network.connect(vip)
            assert earlier.query() == lip
            run("nft delete table inet lvskeeper")
            with network.inside(CLIENT):
                client = socket.socket(socket.AF_INET6 if ":" in vip else socket.AF_INET)
            with client:
                client.setblocking(False)
                client.connect_ex((vip, 80))  # the director's loop has not run since the deletion
                client.settimeout(LIMIT)
                await asyncio.to_thread(client.sendall, b"who\n")
                assert client.recv(100).split()[0] == lip.encode()
            assert earlier.query() == lip
