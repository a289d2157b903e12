"""Doctor names the real servers with DR that clients cannot use or reach past the director."""

import asyncio
from pathlib import Path

import pytest
from support.config.memory_files import MemoryFiles
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import namespace, run
from support.traffic.dr_servers import (
    BARE,
    FIREWALLED,
    GOOD,
    NARROW,
    NET,
    VIP,
    dr_servers,
    place,
    text,
)

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.doctor.clients_way import clients_way
from lvskeeper.doctor.findings import Grade, Needs
from lvskeeper.doctor.needs import needs_of
from lvskeeper.doctor.virtual_addresses import holders
from lvskeeper.kernel.network.addresses import read_network

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]

INSTANCE = (
    "vrrp_instance web {{\n  interface br0\n  virtual_router_id 51\n  virtual_ipaddress {{\n"
    "    {}\n  }}\n}}\n"
)


def needs(configuration: str) -> Needs:
    loaded = load("site.conf", MemoryFiles({"site.conf": configuration}))
    assert loaded.config is not None, loaded.errors
    return needs_of(compile_director(loaded.config), compile_router(loaded.config))


@pytest.mark.parametrize("family", [4, 6])
def test_each_server_is_named_with_what_it_lacks(family: int) -> None:
    with dr_servers():
        found = list(clients_way(needs(text(family, "")), asyncio.run(read_network())))
        assert [one.verdict for one in found] == [Grade.PROBLEM] * 3
        for number, cause in (
            (BARE, "does not have the virtual address"),
            (FIREWALLED, "firewall drops"),
            (NARROW, "does not listen"),
        ):
            (one,) = [one for one in found if f" {NET[family]}{number}: " in one.text]
            assert cause in one.text
        assert "tc filter" not in run("tc filter show dev br0 ingress")
        assert "lvskeeper" not in run("tc filter show dev br0 egress")


@pytest.mark.parametrize("family", [4, 6])
def test_prohibited_is_no_proof_that_a_server_lacks_the_address(family: int) -> None:
    rule = f"ip{'6' * (family == 6)} daddr {VIP[family]} reject with icmpx admin-prohibited"
    with dr_servers():
        Path("/proc/sys/net/ipv4/ping_group_range").write_text("0 0")
        with namespace(place(GOOD)):
            chain = f"chain in {{ type filter hook input priority 0; {rule}; }}"
            run(f"nft 'table inet fw {{ {chain}; }}'")
        found = clients_way(needs(text(family, "")), asyncio.run(read_network()))
        (one,) = [one for one in found if f" {NET[family]}{GOOD}" in one.text]
        assert one.verdict is Grade.WARNING
        assert "its firewall rejects" in one.text


def test_a_ping_is_no_client_and_a_forbidden_ping_no_answer() -> None:
    with dr_servers():
        given = needs(text(4, "").replace("protocol TCP", "protocol UDP"))
        network = asyncio.run(read_network())
        (one,) = clients_way(given, network)
        assert one.verdict is Grade.NOTE
        assert one.text.startswith("4 with DR or TUN cannot be checked from here: net.ipv4.ping_")
        Path("/proc/sys/net/ipv4/ping_group_range").write_text("0 0")
        bare, others = clients_way(given, network)
        assert (bare.verdict, others.verdict) == (Grade.WARNING, Grade.NOTE)
        assert f"ping to {VIP[4]} fails at {NET[4]}{BARE}" in bare.text
        assert others.text.startswith("3 with DR or TUN answer a ping at the virtual address")


def test_a_server_that_answers_for_the_virtual_address_is_named() -> None:
    with dr_servers():
        run(f"ip addr add {VIP[4]}/32 dev br0")
        for number in (FIREWALLED, NARROW):
            with namespace(place(number)):
                for name in ("arp_ignore", "arp_announce"):
                    Path("/proc/sys/net/ipv4/conf/all", name).write_text("2")
        configuration = INSTANCE.format(VIP[4]) + text(4)
        found = list(holders(needs(configuration), asyncio.run(read_network()), 0.5))
        (one,) = [one for one in found if one.verdict is Grade.PROBLEM]
        assert f"real server {NET[4]}{GOOD} answers ARP requests for {VIP[4]}" in one.text
        assert "arp_ignore=1" in one.command
