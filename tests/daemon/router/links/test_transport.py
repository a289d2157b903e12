"""The networks in which `watch_links` looks for neighbours."""

import contextlib

import pytest
from sim.election.setups import Setup
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.router.links.transport import Transport
from lvskeeper.kernel.netlink.rtnetlink_codec import Link, PresentAddress
from lvskeeper.units import parse_address

pytestmark = pytest.mark.integration

OWN = parse_address("10.0.0.1"), 30


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("prefix", "more"), [("/24", [(parse_address("192.0.2.100"), 24)]), ("", [])]
)
async def test_the_network_of_a_virtual_address_counts_too(prefix, more):
    text = Setup(watch=True).text(1).replace("192.0.2.100", f"192.0.2.100{prefix}")
    files = MemoryFiles({"/pair.conf": text, "/token": "x" * 32})
    spec = compile_router(load("/pair.conf", files).config, node="a")
    table = LinkTable()
    table.fill([Link(2, "front", up=True, running=True)], [PresentAddress(2, *OWN)], 0.0)
    with contextlib.closing(Transport(table, print)) as transport:
        transport.configure(spec, spec.watch)
        assert transport.networks("front") == (OWN, *more)
