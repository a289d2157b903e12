"""On which device the router puts the LIPs that follow an instance."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.planning.router_reload import compare_router
from lvskeeper.daemon.router.addresses.following_lips import with_lips
from lvskeeper.units import parse_address

LIP = "198.51.100.200"
OWN = "192.0.2.2/24 eth0", "198.51.100.2/24 eth1"


def spec_of(lines="", lip=LIP):
    vip, server = ("2001:db8::10", "fd00::1") if ":" in lip else ("192.0.2.10", "10.0.0.1")
    text = (
        f"vrrp_instance a {{\ninterface eth0\nvirtual_router_id 1\n"
        f"virtual_ipaddress {{\n{vip}\n}}\n"
        f"{lines}\n}}\nlocal_address_group lips {{\n{lip}\n}}\nvirtual_server {vip} 80 {{\n"
        f"protocol TCP\nlb_kind FNAT\nladdr_group_name lips\nreal_server {server} 80 {{\n}}\n}}\n"
    )
    return compile_router(load("a.conf", MemoryFiles({"a.conf": text})).config)


def assigned(*texts):
    parts = (text.replace("/", " ").split() for text in texts)
    return [(parse_address(address), int(prefix), device) for address, prefix, device in parts]


@pytest.mark.parametrize(
    ("lines", "lip", "present", "device"),
    [
        ("", LIP, OWN, "eth1"),
        ("", LIP, (*OWN, "198.51.0.2/16 eth2"), "eth1"),
        ("", "fd00::200", ("fd00::2/64 eth1", *OWN), "eth1"),
        ("use_vmac", "192.0.2.200", OWN, "eth0"),
        ("use_vmac", LIP, OWN, "eth1"),
    ],
    ids=["connected", "smallest network", "IPv6", "VMAC", "beside a VMAC"],
)
def test_a_lip_is_placed_as_if_it_were_an_excluded_address(lines, lip, present, device):
    written = spec_of(f"{lines}\nvirtual_ipaddress_excluded {{\n{lip} dev {device}\n}}", lip)
    assert with_lips(spec_of(lines, lip), assigned(*present)).instances == written.instances


def test_the_network_of_a_vip_counts_only_while_it_is_there():
    spec = spec_of("virtual_ipaddress_excluded {\n198.51.100.1/24 dev eth1\n}")
    assert with_lips(spec, assigned(OWN[0])) == spec, "the LIP may be eth1's own address"
    (config,) = with_lips(spec, assigned(OWN[0], "198.51.100.1/24 eth1")).instances
    assert str(config.addresses[-1]) == f"{LIP}/32 dev eth1"


@pytest.mark.parametrize(
    "present",
    [OWN[:1], (*OWN, f"{LIP}/32 eth1"), (*OWN, f"{LIP}/32 lo"), (OWN[0], "198.51.100.1/24 lo")],
    ids=["routed", "on its device", "on lo", "a network on lo"],
)
def test_a_lip_that_is_routed_or_already_there_stays_as_it_is(present):
    spec = spec_of()
    assert with_lips(spec, assigned(*present)) == spec


@pytest.mark.parametrize("present", [(*OWN, f"{LIP}/32 eth1"), OWN[:1]], ids=["master", "no lease"])
def test_a_reload_keeps_a_lip_that_the_router_has_placed(present):
    spec, known = spec_of(), {parse_address(LIP): "eth1"}
    assert with_lips(spec, assigned(*present), known) == with_lips(spec, assigned(*OWN))


def test_a_plan_finds_no_change_between_the_two_forms():
    twice = spec_of(f"virtual_ipaddress_excluded {{\n{LIP} dev eth1\n}}")
    assert compare_router(twice, spec_of()) == compare_router(spec_of(), twice) == []
