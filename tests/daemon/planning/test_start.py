"""What a starting daemon would change in the ruleset and of addresses, in words."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.config.memory_files import MemoryFiles
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.config.load import load
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.planning.director_start import _ruleset, plan
from lvskeeper.daemon.planning.router_start import kept_addresses, plan_router
from lvskeeper.daemon.router.addresses.vip_installer import Holdings, VipInstaller
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.runtime.runtime_dir import take_run_dir
from lvskeeper.daemon.specs.director import (
    DefenceSpec,
    DirectorSpec,
    RealServerSpec,
    SynProxySpec,
    VirtualServerSpec,
)
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import AddRoute, AddRule
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

WEB = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 80)


def director(*, cookies: bool = True, fragments: bool = False) -> DirectorSpec:
    server = RealServerSpec(parse_address("10.1.1.2"), 80, Forward.NAT)
    virtual = VirtualServerSpec(
        str(WEB), (WEB,), "rr", (server,), syn_proxy=SynProxySpec() if cookies else None,
        defence=DefenceSpec(fragments=fragments),
    )  # fmt: skip
    return DirectorSpec(virtual_servers=(virtual,))


@pytest.fixture(autouse=True)
def own_namespace() -> Iterator[None]:
    with empty_namespace():
        yield


def program(spec: DirectorSpec) -> None:
    async def serve() -> None:
        keeper = NftRuleset(lambda _event: None)
        await keeper.prepare(spec)
        await keeper.prune(spec, {WEB})
        keeper.close()

    asyncio.run(serve())


def planned(spec: DirectorSpec, served: set[ServiceKey]) -> list[str]:
    return [change.what for change in _ruleset(spec, served)]


def test_a_new_ruleset_is_described_by_its_purpose() -> None:
    assert planned(director(fragments=True), {WEB}) == [
        "add nftables ruleset: services with SYNPROXY: 1, addresses defended against fragments: 1"
    ]
    assert planned(director(cookies=False), {WEB}) == []


def test_what_is_there_as_wanted_is_no_change() -> None:
    program(director())
    assert planned(director(), {WEB}) == []


def test_changes_name_the_service_and_its_cookies_and_keep_the_hooks() -> None:
    program(director())
    gone = [
        f"change nftables ruleset: {WEB} is unexpected in the {place}"
        for place in ("set behind SYN cookies", "map of SYN cookies")
    ]
    assert planned(director(), set()) == gone
    steps = planned(director(cookies=False), {WEB})
    assert steps[-2:] == gone
    # Only the chain of its own segment size goes with the service.
    assert [line for line in steps if "hook" in line or "cookie_" in line] == [
        "change nftables ruleset: chain cookie_mss4.1220 is not lvskeeper's"
    ]
    assert "set fragment4 is missing" in " ".join(planned(director(fragments=True), {WEB}))


HELD = HeldAddress(parse_address("192.0.2.10"), 24, "v0")
STATIC = HeldAddress(parse_address("192.0.2.1"), 24, "v0")
OTHER = HeldAddress(parse_address("192.0.2.11"), 24, "v0")


def router(*addresses: HeldAddress) -> RouterSpec:
    text = "".join(f"{address}\n" for address in addresses)
    loaded = load("a.conf", MemoryFiles({"a.conf": f"""\
static_ipaddress {{
  {STATIC}
}}
vrrp_instance a {{
  interface v0
  virtual_router_id 7
  virtual_ipaddress {{
    {text}
  }}
}}
"""}))  # fmt: skip
    assert loaded.config is not None
    made = compile_router(loaded.config)
    assert made is not None
    return made


def steps(spec: RouterSpec | None, run_dir: Path) -> list[tuple[str, str, bool]]:
    return [(one.what, one.impact.value, one.waiting) for one in plan_router(spec, run_dir)]


def test_a_router_that_starts_adds_what_is_static_and_takes_part(tmp_path: Path) -> None:
    run("ip link add v0 type veth peer name v1")
    joins = (
        "vrrp_instance a starts in lvskeeper: 192.0.2.10, if it becomes master",
        "in place",
        True,
    )
    assert steps(router(HELD), tmp_path) == [
        ("add static address 192.0.2.1/24 dev v0", "in place", False),
        joins,
    ]
    run("ip address add 192.0.2.1/24 dev v0")
    assert steps(router(HELD), tmp_path) == [joins]
    assert steps(None, tmp_path) == []


def test_an_address_of_another_program_goes_with_the_routes_that_need_it(tmp_path: Path) -> None:
    run("ip link add v0 up type veth peer name v1; ip link set v1 up")
    run("ip address add 192.0.2.10/24 dev v0; ip route add default via 192.0.2.9 src 192.0.2.10")
    assert kept_addresses(router(HELD), tmp_path) == [HELD]
    assert not [what for what, _, _ in steps(router(HELD), tmp_path) if "delete" in what]
    run("ip address add 10.0.0.1/24 dev v0; ip route add 10.1.0.0/16 via 10.0.0.9")
    assert kept_addresses(router(HELD), tmp_path) == []
    assert [what for what, _, waiting in steps(router(HELD), tmp_path) if not waiting][1:] == [
        "delete address 192.0.2.10/24 dev v0, until its instance is master",
        "delete route default via 192.0.2.9 dev v0",
        "delete route 192.0.2.0/24 dev v0",
    ]
    run("ip address delete 192.0.2.10/24 dev v0")
    with RouteClient() as client:
        assert [it.prefix for it in client.routes() if len(it.destination) == 4] == [24, 16]


def test_what_an_earlier_router_left_goes(tmp_path: Path) -> None:
    run("ip link add v0 type veth peer name v1")
    run("ip address add 192.0.2.1/24 dev v0; ip address add 192.0.2.10/24 dev v0")
    client = RouteClient()
    VipInstaller(client, LinkTable(), tmp_path).note(Holdings((HELD, STATIC)), set())
    client.close()
    assert steps(router(HELD), tmp_path)[0] == (
        "delete address 192.0.2.10/24 dev v0, until its instance is master", "interrupts", False,
    )  # fmt: skip
    assert [what for what, _, _ in steps(None, tmp_path)] == [
        "delete address 192.0.2.10/24 dev v0",
        "delete address 192.0.2.1/24 dev v0",
    ]
    # With a daemon that runs it is a reload: a master keeps what it is to have.
    lock = asyncio.run(take_run_dir(tmp_path))
    try:
        assert steps(router(HELD, OTHER), tmp_path) == [
            ("add address of a 192.0.2.11/24 dev v0", "in place", False)
        ]
        assert steps(router(OTHER), tmp_path)[0][:2] == (
            "delete address 192.0.2.10/24 dev v0", "interrupts",
        )  # fmt: skip
    finally:
        lock.close()


def test_a_running_instance_that_becomes_another_one_is_away(tmp_path: Path) -> None:
    run("ip link add v0 type veth peer name v1")
    run("ip address add 192.0.2.1/24 dev v0; ip address add 192.0.2.10/24 dev v0")

    def planned_beside(state: str, key: str, version: int) -> list[str]:
        seen = SimpleNamespace(name="a", state=state, key=key, version=version)
        changes = plan_router(router(HELD), tmp_path, [seen])
        return [f"{one.what} [{one.impact}]" for one in changes]

    assert planned_beside("MASTER", "v0 vrid 7", 2) == []
    assert planned_beside("MASTER", "v0 vrid 8", 2) == [
        (
            "vrrp_instance a restarts: v0 vrid 8 -> v0 vrid 7; "
            "clients cannot reach 192.0.2.10 until it is master again [interrupts]"
        )
    ]
    assert planned_beside("BACKUP", "v0 vrid 7", 3) == [
        "vrrp_instance a restarts: version 3 -> 2 [in place]"
    ]


def test_routes_and_rules_that_are_static_are_compared_too(tmp_path: Path) -> None:
    run("ip link add v0 type veth peer name v1")
    run("ip address add 192.0.2.1/24 dev v0; ip link set v0 up; ip link set v1 up")
    loaded = load("a.conf", MemoryFiles({"a.conf": """\
static_routes {
  203.0.113.0/24 via 192.0.2.254 dev v0
}
static_rules {
  from 192.0.2.0/24 table 100 priority 500
}
"""}))  # fmt: skip
    assert loaded.config is not None
    spec = compile_router(loaded.config)
    assert spec is not None
    assert [what for what, _, _ in steps(spec, tmp_path)] == [
        "add static route 203.0.113.0/24 via 192.0.2.254 dev v0",
        "add static rule 500: from 192.0.2.0/24 lookup 100",
    ]
    client = RouteClient()
    client.apply([*map(AddRoute, spec.static_routes), *map(AddRule, spec.static_policies)])
    assert steps(spec, tmp_path) == []
    holdings = Holdings((), spec.static_routes, spec.static_policies)
    VipInstaller(client, LinkTable(), tmp_path).note(holdings, set())
    client.close()
    assert steps(spec, tmp_path) == []
    assert steps(None, tmp_path) == [
        ("delete route 203.0.113.0/24 via 192.0.2.254 dev v0", "affects connections", False),
        ("delete rule 500: from 192.0.2.0/24 lookup 100", "affects connections", False),
    ]


def test_an_address_is_announced_after_the_first_checks(tmp_path: Path) -> None:
    text = (
        "virtual_server 198.51.100.1 80 {\nprotocol TCP\nlb_algo rr\nlb_kind NAT\nannounce\n"
        "real_server 10.1.1.2 80 {\nTCP_CHECK {\n}\n}\n}\n"
    )
    config = load("a.conf", MemoryFiles({"a.conf": text})).config
    assert config is not None
    kernel = FakeIpvs(MAINLINE)
    client = IpvsClient(kernel.socket, load=lambda: None, sysctls=kernel.sysctls)
    client.open()
    changes = plan(compile_director(config), client, tmp_path)
    waiting = [one.what for one in changes if one.waiting]
    assert "198.51.100.1 is announced when tcp 198.51.100.1:80 has its quorum" in waiting
    assert not any("add virtual address" in one.what for one in changes)
