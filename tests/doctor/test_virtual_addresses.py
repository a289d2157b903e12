"""Doctor's look at virtual addresses, on two hosts of one link."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.config.memory_files import MemoryFiles
from support.networks.fullnat_net import run
from support.vrrp.two_hosts import DEVICE, HERE4, inside, two_hosts

from lvskeeper.config.load import load
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.doctor import virtual_addresses
from lvskeeper.doctor.findings import Finding, Grade, Needs
from lvskeeper.doctor.needs import needs_of
from lvskeeper.kernel.network.address_probe import find_holders
from lvskeeper.kernel.network.addresses import Network, read_network
from lvskeeper.kernel.nft.vip_firewall import table_text
from lvskeeper.lab.netns import Namespace
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP4, VIP6 = "192.0.2.100", "2001:db8::100"
SERVER = "  real_server 192.0.2.9 80 {\n    TCP_CHECK {\n    }\n  }\n}\n"


def instance(*more: str, version: int = 3) -> str:
    return (
        f"vrrp_instance web {{\n  interface {DEVICE}\n  virtual_router_id 51\n  priority 100\n"
        f"  version {version}\n  virtual_ipaddress {{\n    {VIP4}\n  }}\n"
        + "\n".join(more)
        + "\n}\n"
    )


def service(address: str, *more: str) -> str:
    return (
        f"virtual_server {address} 80 {{\n  protocol TCP\n  lb_kind DR\n"
        + "\n".join(more)
        + f"\n{SERVER}"
    )


def needs(text: str) -> Needs:
    loaded = load("site.conf", MemoryFiles({"site.conf": text}))
    assert loaded.config is not None, loaded.errors
    return needs_of(compile_director(loaded.config), compile_router(loaded.config))


def test_excluded_addresses_are_not_expected_in_adverts() -> None:
    excluded = "  virtual_ipaddress_excluded {\n    192.0.2.200\n  }"
    (router,) = needs(instance(excluded)).routers
    assert len(router.addresses) == 2
    assert router.advertised == {parse_address(VIP4)}


@pytest.fixture
def hosts() -> Iterator[tuple[Namespace, Namespace]]:
    """Two hosts; this thread is in the first."""
    with two_hosts() as (here, there), inside(here):
        yield here, there


Check = Callable[[Needs, Network], Iterator[Finding]]


def found(check: Check, text: str) -> list[tuple[Grade, str, str]]:
    return [
        (one.verdict, one.text, one.command)
        for one in check(needs(text), asyncio.run(read_network()))
    ]


def test_an_address_of_a_virtual_server_that_is_on_no_interface(
    hosts: tuple[Namespace, Namespace],
) -> None:
    here, _ = hosts
    text = service("198.51.100.1") + service("198.51.100.2") + service("198.51.100.3")
    here.ip("addr add 198.51.100.1/32 dev lo", "route add local 198.51.100.2/32 dev lo")
    ((verdict, message, command),) = found(virtual_addresses.services, text)
    assert verdict is Grade.PROBLEM
    assert "clients cannot reach virtual server tcp 198.51.100.3:80" in message
    run(command)
    ((verdict, _, _),) = found(virtual_addresses.services, text)
    assert verdict is Grade.OK


@pytest.mark.usefixtures("hosts")
def test_an_address_that_the_daemon_adds_need_not_be_there() -> None:
    text = service("198.51.100.1", f"vip_bind_dev {DEVICE}") + service("198.51.100.2", "ha_suspend")
    assert found(virtual_addresses.services, text + service(VIP4) + instance()) == []


def test_announced_addresses_need_a_routing_daemon() -> None:
    ((verdict, message, _),) = found(
        lambda needs, _: virtual_addresses.announced(needs, {"zebra"}), service(VIP4, "announce")
    )
    assert verdict is Grade.WARNING
    assert "no routing daemon runs here" in message
    assert not list(virtual_addresses.announced(Needs(announces=True), {"zebra", "bgpd"}))
    assert not list(virtual_addresses.announced(Needs(), {}))


@pytest.mark.usefixtures("hosts")
def test_an_own_address_among_the_unicast_peers() -> None:
    text = instance("unicast_peer {", "192.0.2.1", "192.0.2.2", "}")
    ((verdict, message, command),) = found(virtual_addresses.peers, text)
    assert verdict is Grade.WARNING
    assert f"has this machine's own address 192.0.2.1 ({DEVICE})" in message
    assert "unicast_peer of web" in command


@pytest.mark.parametrize(("version", "cure"), [(2, "remove vrrp_strict"), (3, "add accept")])
def test_a_virtual_address_that_answers_no_ping(
    hosts: tuple[Namespace, Namespace], version: int, cure: str
) -> None:
    here, _ = hosts
    text = f"global_defs {{\n  vrrp_strict\n  vrrp_version {version}\n}}\n"
    text += instance(version=version)
    ((verdict, message, command),) = found(virtual_addresses.silent, text)
    assert verdict is Grade.NOTE
    assert f"{VIP4} of web: there will be no response to ping" in message
    assert cure in command

    here.ip(f"addr add {VIP4}/32 dev {DEVICE}")
    address = HeldAddress(parse_address(VIP4), 32, DEVICE)
    run("nft -f -", data=table_text([address], []))
    ((_, message, _),) = found(virtual_addresses.silent, text)
    assert f"{VIP4} of web: no response to ping" in message


@pytest.mark.usefixtures("hosts")
def test_a_virtual_address_that_accepts_is_no_finding() -> None:
    assert found(virtual_addresses.silent, instance()) == []


def test_a_virtual_address_on_both_directors(hosts: tuple[Namespace, Namespace]) -> None:
    here, there = hosts
    text = instance("virtual_ipaddress_excluded {", VIP6, "}")

    def holders(given: Needs, network: Network) -> Iterator[Finding]:
        return virtual_addresses.holders(given, network, 3.0)

    for host in (here, there):
        assert [verdict for verdict, _, _ in found(holders, text)] == [Grade.OK]
        host.ip(f"addr add {VIP4}/32 dev {DEVICE}", f"addr add {VIP6}/128 dev {DEVICE} nodad")
    mac = there.run(["cat", f"/sys/class/net/{DEVICE}/address"]).stdout.strip()
    assert [(verdict, message) for verdict, message, _ in found(holders, text)] == [
        (
            Grade.PROBLEM,
            f"{vip} is on several hosts of {DEVICE}: this machine ({DEVICE}) and {mac}",
        )
        for vip in (VIP4, VIP6)
    ]


def test_a_local_address_that_another_director_has(hosts: tuple[Namespace, Namespace]) -> None:
    _, there = hosts
    pool = f"local_address_group lips {{\n  {VIP4} {DEVICE}\n}}\n"
    service = (
        "virtual_server 192.0.2.77 80 {\n protocol TCP\n lb_kind FNAT\n laddr_group_name lips\n"
        " real_server 192.0.2.78 80 {\n  TCP_CHECK {\n  }\n }\n}\n"
    )

    def holders(given: Needs, network: Network) -> Iterator[Finding]:
        return virtual_addresses.holders(given, network, 3.0)

    assert [verdict for verdict, _, _ in found(holders, pool + service)] == [Grade.OK]
    there.ip(f"addr add {VIP4}/32 dev {DEVICE}")
    mac = there.run(["cat", f"/sys/class/net/{DEVICE}/address"]).stdout.strip()
    ((verdict, message, command),) = found(holders, pool + service)
    assert verdict is Grade.PROBLEM
    assert message == f"{VIP4} is on another host of {DEVICE}, too: {mac}"
    assert "virtual_ipaddress_excluded" in command


@pytest.mark.skipif(not Path("/dev/net/tun").exists(), reason="needs /dev/net/tun")
def test_an_interface_without_mac_addresses_has_no_neighbour_to_ask(
    hosts: tuple[Namespace, Namespace],
) -> None:
    here, _ = hosts
    here.ip("tuntap add tun9 mode tun", "link set tun9 up")
    vip = parse_address(VIP4)
    assert find_holders("tun9", [vip], 0.1) == {vip: frozenset()}


def test_a_link_is_asked_for_other_holders_only(hosts: tuple[Namespace, Namespace]) -> None:
    _, there = hosts
    there.ip(f"addr add {VIP4}/32 dev {DEVICE}")
    vip = parse_address(VIP4)
    answers = find_holders(DEVICE, [vip, HERE4], 0.5)
    assert len(answers[vip]) == 1
    assert answers[HERE4] == frozenset()


def test_another_interface_of_this_machine_on_the_link_is_no_other_host(
    hosts: tuple[Namespace, Namespace],
) -> None:
    here, _ = hosts
    here.ip(
        "link add port1 type veth peer name port2", "link set port1 up", "link set port2 up",
        f"addr add {VIP4}/32 dev port1",
    )  # fmt: skip
    vip = parse_address(VIP4)
    assert find_holders("port1", [vip], 0.5) == {vip: frozenset()}
