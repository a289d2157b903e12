"""Doctor: real machines that are ill, and what it says of them."""

import asyncio
import json
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Self

import msgspec
import pytest
from support.config.memory_files import MemoryFiles
from support.ipvs.doctor_needs import translating
from support.ipvs.fake_ipvs import FakeIpvs
from support.paths import ROOT
from support.vrrp.two_hosts import DEVICE, THERE4, inside, two_hosts
from support.waiting import wait_until

from lvskeeper.config.load import load
from lvskeeper.core.ipvs.dialect import FORK_V3, MAINLINE, Traits
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.core.vrrp.wire.packet import GROUP4, encode
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.specs.director import (
    DirectorSpec,
    LocalAddressSpec,
    PoolSpec,
    RealServerSpec,
    VirtualServerSpec,
)
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.doctor import kernel as doctor_kernel
from lvskeeper.doctor import linux_versions
from lvskeeper.doctor import network as doctor_net
from lvskeeper.doctor.adverts import virtual_routers
from lvskeeper.doctor.findings import Finding, Grade, Needs, Place, Router, render
from lvskeeper.doctor.needs import examine, leftovers, needs_of
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.network.addresses import Network, read_network
from lvskeeper.kernel.network.vrrp_socket import Sender
from lvskeeper.kernel.system import programs
from lvskeeper.lab import netns
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace
from lvskeeper.units import Address, parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP = parse_address("192.0.2.100")
OTHER = parse_address("192.0.2.101")
ROUTER = Router("web", DEVICE, 51, 4, frozenset({VIP}))
NEEDS = Needs(given=True, ipvs=False, routers=(ROUTER,), vips=(Place(VIP, DEVICE),))
TRANSLATING = Needs(given=True, fullnat=frozenset({Family.INET}))
CONFIG = f"""
vrrp_instance web {{
    version 3
    interface {DEVICE}
    virtual_router_id 51
    priority 100
    advert_int 0.1
    virtual_ipaddress {{
        192.0.2.100
    }}
}}
"""


@pytest.fixture(scope="module")
def hosts() -> Iterator[tuple[Namespace, Namespace]]:
    with two_hosts() as made:
        yield made


@pytest.fixture(scope="module")
def here(hosts: tuple[Namespace, Namespace]) -> Namespace:
    return hosts[0]


def look() -> Network:
    return asyncio.run(read_network())


def ask(host: Namespace, work: Callable[[], Iterator[Finding]]) -> list[Finding]:
    return netns.inside(host.name, lambda: list(work()))


def only(findings: list[Finding]) -> Finding:
    (one,) = findings
    return one


def doctor(host: Namespace, *arguments: str) -> tuple[int, list[dict[str, str]]]:
    done = host.run(
        [sys.executable, "-m", "lvskeeper", "doctor", "-o", "json", *arguments], check=False
    )
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


class Speaker:
    """Another master on the wire, which says so ten times a second."""

    def __init__(self, host: Namespace, vrid: int, *vips: Address) -> None:
        self._message = encode(Advert(3, vrid, 200, 0.1, vips), THERE4, GROUP4)
        self._end = threading.Event()
        with inside(host) as device:
            self._sender = Sender(device, 4)
        self._thread = threading.Thread(target=self._speak)

    def _speak(self) -> None:
        while not self._end.wait(0.1):
            self._sender.send(self._message, THERE4, GROUP4)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._end.set()
        self._thread.join()
        self._sender.close()


@pytest.mark.parametrize(
    ("vrid", "vips", "verdict", "words"),
    [
        (51, (VIP,), Grade.OK, "priority 200: a peer of web"),
        (51, (VIP, OTHER), Grade.WARNING, "a peer of web with other addresses: 192.0.2.101"),
        (
            51,
            (OTHER,),
            Grade.PROBLEM,
            "another cluster with the VRID 51 of instance web: it has 192.0.2.101",
        ),
        (77, (VIP,), Grade.PROBLEM, "virtual_router_id 77, and instance web has 51"),
        (77, (OTHER,), Grade.OK, "VRID 77 on eth0 from 192.0.2.2, priority 200: used by"),
    ],
    ids=["peer", "odd peer", "foreign", "other VRID", "unknown"],
)
def test_virtual_routers_are_seen_on_the_wire(
    hosts: tuple[Namespace, Namespace],
    vrid: int,
    vips: tuple[Address, ...],
    verdict: Grade,
    words: str,
) -> None:
    here, there = hosts

    router = compile_router(load("a.conf", MemoryFiles({"a.conf": CONFIG})).config)

    def listen() -> Iterator[Finding]:
        return virtual_routers(needs_of(DirectorSpec(), router), look(), 0.6)

    with Speaker(there, vrid, *vips):
        found = only(ask(here, listen))
    assert found.verdict is verdict
    assert words in found.text


def test_silence_is_reported_as_such(here: Namespace) -> None:
    found = only(ask(here, lambda: virtual_routers(NEEDS, look(), 0.2)))
    assert found == Finding(
        "VRRP", Grade.OK, "no adverts of another router arrive on eth0 within 0.2 s"
    )


def test_it_says_when_it_listens_on_only_some_interfaces(here: Namespace) -> None:
    here.ip(*(f"link add a{number} type veth peer name b{number}" for number in range(10)))
    names = [f"{end}{number}" for end in "ab" for number in range(10)]
    needs = Needs(routers=tuple(Router(name, name, 1, 4, frozenset()) for name in names))
    limit, _ = ask(here, lambda: virtual_routers(needs, look(), 0.01))
    assert limit == Finding(
        "VRRP", Grade.NOTE, "checked only the first 16 of 20 interfaces for adverts"
    )


def test_interfaces_have_to_be_there_and_up(here: Namespace) -> None:
    needs = Needs(routers=(ROUTER, Router("b", "eth9", 1, 4, frozenset())))

    def interfaces() -> Iterator[Finding]:
        return doctor_net.interfaces(needs, look())

    assert only(ask(here, interfaces)).text == "eth9 does not exist"
    here.ip(f"link set {DEVICE} down")
    try:
        down, missing = ask(here, interfaces)
    finally:
        here.ip(f"link set {DEVICE} up")
    assert (down.verdict, down.command) == (Grade.PROBLEM, "ip link set eth0 up")
    assert missing.verdict is Grade.PROBLEM


def cured(host: Namespace, finding: Finding) -> None:
    """Do what the finding says, as an operator would."""
    host.run(["sh", "-ec", finding.command])


def test_a_strict_rp_filter_on_another_way_is_a_problem_until_its_command_was_given(
    here: Namespace,
) -> None:
    here.ip("link add lip0 type veth peer lip1", "link set lip0 up")
    netns.set_sysctls(here.name, {"ipv4/conf/lip0/rp_filter": "1"})
    needs = Needs(
        lips=(Place(parse_address("198.51.100.200"), "lip0"),),
        behind={"lip0": (parse_address("192.0.2.2"),)},
    )

    def paths() -> Iterator[Finding]:
        return doctor_net.reverse_paths(needs, look())

    try:
        found = only(ask(here, paths))
        assert found.verdict is Grade.PROBLEM
        assert "lip0 is strict, but real servers are reached through eth0" in found.text
        cured(here, found)
        assert only(ask(here, paths)).verdict is Grade.OK
    finally:
        here.ip("link del lip0")


def test_a_strict_rp_filter_concerns_the_servers_that_answer_to_its_lips_alone() -> None:
    def virtual(server: str, forward: Forward, pool: str) -> VirtualServerSpec:
        key = ServiceKey(Family.INET, Protocol.TCP, VIP, 80 + len(pool))
        real = RealServerSpec(parse_address(server), 80, forward)
        return VirtualServerSpec(str(key), (key,), "rr", (real,), pool=pool)

    director = DirectorSpec(
        virtual_servers=(
            virtual("10.0.1.7", Forward.FULLNAT, "one"),
            virtual("10.0.2.7", Forward.FULLNAT, "second"),
            virtual("10.0.3.7", Forward.DR, ""),
        ),
        pools=(
            PoolSpec("one", (LocalAddressSpec(parse_address("10.0.1.1"), "back1"),)),
            PoolSpec("second", (LocalAddressSpec(parse_address("10.0.2.1"), "back2"),)),
        ),
    )
    assert needs_of(director, None).behind == {
        "back1": (parse_address("10.0.1.7"),),
        "back2": (parse_address("10.0.2.7"),),
    }


def test_only_what_the_daemon_sets_is_reported_as_set_by_it(tmp_path: Path) -> None:
    for name in (
        "net/ipv4/vs/conntrack", "net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding",
        "net/netfilter/nf_conntrack_tcp_loose",
    ):  # fmt: skip
        file = tmp_path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("0\n")
    # IPv6 is forwarded here by plain NAT.
    needs = translating(fullnat=[4], nat=[4, 6])
    found = list(doctor_kernel.sysctls(needs, tmp_path))
    by_daemon = {one.text.split()[0] for one in found if one.verdict is Grade.OK}
    assert by_daemon == {
        "net.ipv4.vs.conntrack", "net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding",
    }  # fmt: skip
    (loose,) = (one for one in found if one.verdict is not Grade.OK)
    assert loose.text.startswith("net.netfilter.nf_conntrack_tcp_loose is 0")

    with_cookies = list(doctor_kernel.sysctls(translating(fullnat=[4], cookies=True), tmp_path))
    assert all(one.verdict is Grade.OK for one in with_cookies)


def test_arp_that_hides_or_spreads_an_address_is_found_and_cured(here: Namespace) -> None:
    here.ip("link add twin0 type veth peer twin1", "link set twin0 up",
            "addr add 192.0.2.77/24 dev twin0")  # fmt: skip

    def arp() -> Iterator[Finding]:
        return doctor_net.arp(NEEDS, look())

    try:
        flux = only(ask(here, arp))
        assert (flux.verdict, "eth0 and twin0" in flux.text) == (Grade.WARNING, True)
        cured(here, flux)
        assert only(ask(here, arp)).verdict is Grade.OK
        netns.set_sysctls(here.name, {f"ipv4/conf/{DEVICE}/arp_ignore": "8"})
        mute = only(ask(here, arp))
        assert mute.verdict is Grade.PROBLEM
        cured(here, mute)
        assert only(ask(here, arp)).verdict is Grade.OK
    finally:
        here.ip("link del twin0")


def test_addresses_with_the_prefix_of_their_network_may_vanish_together(here: Namespace) -> None:
    netns.set_sysctls(
        here.name, {f"ipv4/conf/{one}/promote_secondaries": "0" for one in ("all", DEVICE)}
    )
    needs = replace(NEEDS, secondaries=frozenset({DEVICE}))
    assert only(ask(here, lambda: doctor_net.arp(NEEDS, look()))).verdict is Grade.OK
    found = only(ask(here, lambda: doctor_net.arp(needs, look())))
    assert "promote_secondaries=1" in found.command
    cured(here, found)
    assert only(ask(here, lambda: doctor_net.arp(needs, look()))).verdict is Grade.OK


def test_servers_without_a_way_and_lips_on_no_device_are_reported(here: Namespace) -> None:
    needs = Needs(
        lips=(Place(parse_address("198.51.100.200")), Place(parse_address("198.51.100.201"))),
        servers=(parse_address("192.0.2.2"), parse_address("203.0.113.9")),
    )
    lips, servers = ask(here, lambda: doctor_net.ways(needs, look()))
    assert lips.verdict is Grade.WARNING
    assert lips.text.startswith("198.51.100.200 and 1 more are on no interface")
    assert (servers.verdict, servers.text) == (
        Grade.PROBLEM, "no route to real server 203.0.113.9",
    )  # fmt: skip


def test_the_route_to_the_last_of_many_servers_is_checked(here: Namespace) -> None:
    local = (parse_address(f"127.0.{number // 250}.{number % 250 + 1}") for number in range(1000))
    needs = Needs(servers=(*local, parse_address("203.0.113.9")))
    found = only(ask(here, lambda: doctor_net.ways(needs, look())))
    assert found.text == "no route to real server 203.0.113.9"


def test_lips_that_vrrp_adds_need_no_interface_yet(here: Namespace) -> None:
    lip = Place(parse_address("198.51.100.200"))
    needs = Needs(lips=(lip,), vips=(Place(lip.address, DEVICE),))
    (lips,) = ask(here, lambda: doctor_net.ways(needs, look()))
    assert lips.verdict is Grade.OK


def test_forwarding_is_missing_until_the_command_was_given(here: Namespace) -> None:
    needs = translating(nat=[4, 6], manage_sysctls=False)

    def sysctls() -> Iterator[Finding]:
        return doctor_kernel.sysctls(needs)

    netns.set_sysctls(here.name, {"ipv4/ip_forward": "0", "ipv6/conf/all/forwarding": "0"})
    four, six = ask(here, sysctls)
    assert four.command == "sysctl -w net.ipv4.ip_forward=1"
    assert (four.verdict, six.verdict) == (Grade.PROBLEM, Grade.PROBLEM)
    cured(here, four)
    cured(here, six)
    assert only(ask(here, sysctls)).verdict is Grade.OK


@pytest.mark.usefixtures("without_nft")
def test_a_kernel_too_old_for_the_configuration_is_reported() -> None:
    (old,) = doctor_kernel.version(TRANSLATING, "4.18.0-553.el8_10.x86_64")
    assert old.verdict is Grade.WARNING
    assert "too old for FULLNAT on a stock kernel (Linux 5.2)" in old.text
    (plain,) = doctor_kernel.version(Needs(given=True), "3.10.0-1160.el7.x86_64")
    (new,) = doctor_kernel.version(TRANSLATING, "5.15.0-8-amd64")
    assert plain.verdict is new.verdict is Grade.OK


def test_an_old_kernel_may_have_newer_features(
    here: Namespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    needs = Needs(given=True, fullnat=frozenset({Family.INET}), cookies=True)

    def version() -> Iterator[Finding]:
        return doctor_kernel.version(needs, "4.18.0-553.el8_10.x86_64")

    assert only(ask(here, version)).verdict is Grade.OK
    monkeypatch.setitem(doctor_kernel.FEATURES, "SYN cookies", ("filter", "input", "please", ""))
    found = only(ask(here, version))
    assert found.verdict is Grade.WARNING
    assert found.text.endswith("is too old for SYN cookies on a stock kernel (Linux 5.3)")


def test_each_feature_of_a_file_is_tried_or_compared_with_the_kernel(here, monkeypatch):
    text = f"$FOLDER=/etc\n{(ROOT / 'tests/chaos/pair.conf').read_text()}"
    text = re.sub(r"(?m)^@lb2.*|^@lb1|^ +deny.*", "", text).replace("lb_algo rr", "lb_algo mh")
    for port, kind in enumerate(("gue port 6080", "gre"), 1):
        server = "real_server 10.0.0.21 0 {\n}"
        lines = f"protocol TCP\nlb_kind TUN type {kind}\n{server}"
        text += f"virtual_server 192.0.2.9 {port} {{\n{lines}\n}}\n"
    loaded = load("site.conf", MemoryFiles({"site.conf": text}))
    assert loaded.config is not None, loaded.errors
    needs = needs_of(compile_director(loaded.config), None)
    unused = [one.name for one in linux_versions.FEATURES if not one.is_used(needs)]
    assert unused == ["FULLNAT and SYN cookies on kernels patched for FULLNAT"]
    # This kernel has all features, as if its distribution had added them.
    assert only(ask(here, lambda: doctor_kernel.version(needs, "5.4.0"))).verdict is Grade.OK
    found = only(ask(here, lambda: doctor_kernel.version(needs, "4.19.0")))
    assert found.text == (
        "4.19.0 may be too old for TUN by GUE (Linux 5.2), TUN by GRE (Linux 5.3), "
        "access lists and limits per client (Linux 5.4)"
    )
    monkeypatch.setitem(doctor_kernel.FEATURES, "early reject", ("filter", "input", "x", ""))
    found = only(ask(here, lambda: doctor_kernel.version(needs, "5.4.0")))
    assert found.text.startswith("5.4.0 is too old for SYN cookies without delays")


def test_nft_is_asked_for_what_the_rulesets_need(here: Namespace) -> None:
    found = only(ask(here, lambda: doctor_kernel.nft_features(Needs())))
    assert found.verdict is Grade.OK
    assert "source NAT, SYN cookies, notrack, reset tcp option, early reject" in found.text
    assert "lvskeeper_doctor" not in here.run(["nft", "list", "ruleset"]).stdout


def test_a_statement_that_nft_does_not_know_is_named(
    here: Namespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(
        doctor_kernel.FEATURES, "SYN cookies", ("filter", "input", "cookies please", "none")
    )
    needs = Needs(given=True, fullnat=frozenset({Family.INET}), cookies=True)
    found = only(ask(here, lambda: doctor_kernel.nft_features(needs)))
    assert found.verdict is Grade.PROBLEM
    assert found.text.startswith("no support for SYN cookies (none): ")


@pytest.mark.parametrize(
    ("feature", "needs", "verdict"),
    [
        ("reset tcp option", Needs(), Grade.OK),
        ("reset tcp option", TRANSLATING, Grade.OK),
        ("reset tcp option", replace(TRANSLATING, cookies=True), Grade.OK),
        ("early reject", TRANSLATING, Grade.OK),
        ("early reject", replace(TRANSLATING, cookies=True), Grade.WARNING),
        ("reset tcp option", replace(TRANSLATING, toa=True), Grade.WARNING),
        ("SYN cookies", Needs(), Grade.WARNING),
        ("SYN cookies", TRANSLATING, Grade.OK),
        ("notrack", TRANSLATING, Grade.WARNING),
        ("source NAT", TRANSLATING, Grade.PROBLEM),
    ],
)
def test_a_missing_statement_counts_only_where_it_is_used(
    here: Namespace, monkeypatch: pytest.MonkeyPatch, feature: str, needs: Needs, verdict: Grade
) -> None:
    monkeypatch.setitem(doctor_kernel.FEATURES, feature, ("filter", "input", "please", "none"))
    found = only(ask(here, lambda: doctor_kernel.nft_features(needs)))
    assert found.verdict is verdict
    assert found.text.endswith(f"missing, but not needed: {feature}") == (verdict is Grade.OK)


@pytest.mark.parametrize(
    ("managers", "command"),
    [
        (("apt-get", "dnf"), "apt-get install conntrackd"),
        (("dnf", "yum"), "dnf install conntrack-tools"),
        (("yum",), "yum install conntrack-tools"),
    ],
)
@pytest.mark.usefixtures("without_nft")
def test_the_advice_uses_the_package_manager_of_the_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, managers: tuple[str, ...], command: str
) -> None:
    for name in managers:
        (tmp_path / name).touch(mode=0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert next(doctor_kernel.helpers(Needs(conntrackd=True))).command.startswith(f"{command} && ")


@pytest.mark.parametrize(
    ("inner", "outer", "routes"),
    [
        ("", "", False),
        ("virtual_routes {\n 10.9.0.0/16 dev eth0\n}", "", True),
        ("virtual_rules {\n from 192.0.2.100 table 7\n}", "", True),
        ("", "static_routes {\n 10.9.0.0/16 dev eth0\n}\n", True),
        ("", "static_rules {\n from 192.0.2.100 table 7\n}\n", True),
    ],
)
def test_routes_and_rules_of_the_file_are_needs(
    tmp_path: Path, inner: str, outer: str, routes: bool
) -> None:
    file = tmp_path / "conf"
    file.write_text(CONFIG.replace("version 3", f"version 3\n{inner}") + outer)
    loaded = load_file(str(file))
    assert not loaded.errors
    router = msgspec.json.decode(loaded.router, type=RouterSpec)
    assert needs_of(DirectorSpec(), router).routes is routes


@pytest.fixture
def without_nft(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setattr(programs, "SEARCH_PATH", "/nowhere")


def on(traits: Traits, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let IPVS be one in memory that speaks like *traits*."""
    kernel = FakeIpvs(traits)
    monkeypatch.setattr(doctor_kernel, "is_loaded", lambda _: True)
    monkeypatch.setattr(
        doctor_kernel, "IpvsClient",
        lambda: IpvsClient(kernel.socket, load=lambda: None, sysctls=kernel.sysctls),
    )  # fmt: skip


def of_kernel(host: Namespace, needs: Needs) -> dict[str, Finding]:
    """Return what is found of the kernel's nft, sysctls and connection tracking."""
    found = netns.inside(host.name, lambda: examine(needs, Path("/nowhere"), listen=0.0))
    topics = ("dialect", "nft", "sysctls", "conntrack")
    return {one.topic: one for one in found if one.topic in topics}


@pytest.mark.usefixtures("without_nft")
def test_a_kernel_with_fullnat_of_its_own_needs_no_nft(
    here: Namespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    netns.set_sysctls(here.name, {"ipv4/ip_forward": "0"})
    needs = replace(translating(fullnat=[4], cookies=True), connections=10**9)
    on(MAINLINE, monkeypatch)
    found = of_kernel(here, needs)
    assert (found["nft"].verdict, found["nft"].command) == (
        Grade.PROBLEM, "apt-get install nftables",
    )  # fmt: skip
    assert "the daemon will set it" in found["sysctls"].text
    on(FORK_V3, monkeypatch)
    assert list(of_kernel(here, needs)) == ["dialect"]
    assert list(of_kernel(here, Needs())) == ["dialect"], "nor does one without a configuration"


def test_fullnat_kernels_forward_by_themselves_and_damage_ipv6(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    on(FORK_V3, monkeypatch)
    (tmp_path / "net/ipv4/vs").mkdir(parents=True)
    (tmp_path / "net/ipv4/ip_forward").write_text("0\n")
    (tmp_path / "net/ipv4/vs/csum_offload").write_text("1\n")
    nat = translating(nat=[4], manage_sysctls=False)
    assert not [*doctor_kernel.sysctls(doctor_kernel.of_dialect(nat), tmp_path)]
    six = translating(fullnat=[6], manage_sysctls=False)
    (found,) = doctor_kernel.sysctls(doctor_kernel.of_dialect(six), tmp_path)
    assert (found.verdict, found.command) == (
        Grade.PROBLEM, "sysctl -w net.ipv4.vs.csum_offload=0",
    )  # fmt: skip


@pytest.mark.usefixtures("without_nft")
def test_nft_is_missed_where_the_router_needs_it(
    here: Namespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    on(MAINLINE, monkeypatch)
    found = of_kernel(here, Needs(given=True, firewall=True))
    assert (found["nft"].verdict, found["nft"].command) == (
        Grade.PROBLEM, "apt-get install nftables",
    )  # fmt: skip
    assert "no_accept" in found["nft"].text
    on(FORK_V3, monkeypatch)
    found = of_kernel(here, Needs(given=True, firewall=True))
    assert (found["nft"].verdict, found["nft"].command) == (Grade.WARNING, "")


@pytest.mark.parametrize(
    ("more", "firewall"), [("", False), ("no_accept", True), ("use_vmac", True)]
)
def test_a_router_needs_nft_where_it_blocks_packets(
    tmp_path: Path, more: str, firewall: bool
) -> None:
    file = tmp_path / "conf"
    file.write_text(CONFIG.replace("version 3", f"version 3\n{more}"))
    loaded = load_file(str(file))
    assert not loaded.errors
    router = msgspec.json.decode(loaded.router, type=RouterSpec)
    assert needs_of(DirectorSpec(), router).firewall is firewall


def test_conntrack_has_room_or_not(tmp_path: Path) -> None:
    folder = tmp_path / "net/netfilter"
    folder.mkdir(parents=True)

    def room(count: int, limit: int, wanted: int = 0) -> Grade:
        (folder / "nf_conntrack_count").write_text(f"{count}\n")
        (folder / "nf_conntrack_max").write_text(f"{limit}\n")
        return only(list(doctor_kernel.conntrack(Needs(connections=wanted), tmp_path))).verdict

    assert room(10, 1000) is Grade.OK
    assert room(800, 1000) is Grade.WARNING
    assert room(1000, 1000) is Grade.PROBLEM
    assert room(10, 1000, 5000) is Grade.WARNING
    assert room(10, 0, 5000) is Grade.OK, "0 is no limit"
    assert room(32768, 65536, 258048) is Grade.WARNING
    assert room(10, 65536, 258048) is Grade.OK, "a fresh machine of 2 GiB with the README's file"
    (fresh,) = doctor_kernel.conntrack(Needs(connections=258048), tmp_path)
    assert fresh.text.startswith("10 of 65536 connections, enough for 546 short ones a second")


def test_what_is_built_into_the_kernel_is_there() -> None:
    # Every kernel has the functions of its virtual file system, and no module of that name
    assert not Path("/sys/module/vfs").exists()
    assert doctor_kernel.is_loaded("vfs")
    assert not doctor_kernel.is_loaded("ip_vs_no_such_scheduler")


def test_slow_clocks_are_reported(tmp_path: Path) -> None:
    (tmp_path / "current_clocksource").write_text("hpet\n")
    assert only(list(doctor_kernel.clock(tmp_path))).verdict is Grade.WARNING


UNMANAGED = "no network manager removes addresses from eth0"


def test_networkd_is_reported_unless_it_keeps_the_addresses(
    here: Namespace, tmp_path: Path
) -> None:
    network = netns.inside(here.name, look)
    index = network.links[DEVICE].index
    state = tmp_path / f"run/systemd/netif/links/{index}"
    state.parent.mkdir(parents=True)
    # As systemd 252 writes it
    state.write_text(
        "# This is private data. Do not parse.\nADMIN_STATE=configured\nOPER_STATE=routable\n"
        "NETWORK_FILE=/etc/systemd/network/10-lan.network\n"
    )
    networks = tmp_path / "etc/systemd/network"
    networks.mkdir(parents=True)
    (networks / "10-lan.network").write_text("[Match]\nName=eth0\n[Network]\nDHCP=yes\n")

    def found(*running: str) -> list[Finding]:
        return list(doctor_net.managers(replace(NEEDS, routes=True), network, running, tmp_path))

    address, routes = found("systemd-network")
    assert [*doctor_net.managers(NEEDS, network, ["systemd-network"], tmp_path)] == [address]
    assert "systemd-networkd manages eth0 (10-lan.network)" in address.text
    assert "ManageForeignRoutes=no" in routes.command
    for one in (address, routes):
        # The commands write the very files that are read, here below another root
        text = one.command.replace("/etc/", f"{tmp_path}/etc/")
        writing = text.partition(" && networkctl")[0].partition(" && systemctl")[0]
        subprocess.run(["sh", "-ec", writing], check=True)
    assert only(found("systemd-network")).text == UNMANAGED
    assert only(found()).text == UNMANAGED
    # A distribution has its settings in its own folder, and a file of the same name in /etc wins
    (tmp_path / "usr/lib").mkdir(parents=True)
    (tmp_path / "etc/systemd").rename(tmp_path / "usr/lib/systemd")
    assert only(found("systemd-network")).text == UNMANAGED
    masked = tmp_path / "etc/systemd/network/10-lan.network.d/lvskeeper.conf"
    masked.parent.mkdir(parents=True)
    masked.touch()
    assert "systemd-networkd manages eth0" in only(found("systemd-network")).text


def test_network_manager_is_reported_where_it_manages(here: Namespace, tmp_path: Path) -> None:
    network = netns.inside(here.name, look)
    state = tmp_path / f"run/NetworkManager/devices/{network.links[DEVICE].index}"
    state.parent.mkdir(parents=True)
    state.write_text("[device]\nmanaged=true\n")
    found = only(list(doctor_net.managers(NEEDS, network, ["NetworkManager"], tmp_path)))
    assert (found.verdict, found.command) == (Grade.NOTE, "")
    assert found.text.startswith("NetworkManager manages eth0")
    state.write_text("[device]\nmanaged=false\n")
    found = only(list(doctor_net.managers(NEEDS, network, ["NetworkManager"], tmp_path)))
    assert found.text == UNMANAGED


def test_what_a_dead_daemon_left_is_found_and_cleaned_up(here: Namespace, tmp_path: Path) -> None:
    file = tmp_path / "one.conf"
    file.write_text(CONFIG)
    run_dir = tmp_path / "run"

    def left() -> Iterator[Finding]:
        return leftovers(run_dir)

    def addresses() -> str:
        return here.run(["ip", "-br", "address", "show", "dev", DEVICE]).stdout

    with Daemon(here, file, run_dir) as daemon:
        daemon.start()
        daemon.wait_for("vrrp_state_changed", new="MASTER")
        found = only(ask(here, left))
        assert (found.topic, found.verdict) == ("daemon", Grade.OK)
        busy = here.run(
            [sys.executable, "-m", "lvskeeper", "cleanup", "--run-dir", str(run_dir)], check=False
        )
        assert (busy.returncode, "another lvskeeper" in busy.stderr) == (6, True)
    assert "192.0.2.100" in addresses()
    found = only(ask(here, left))
    assert (found.topic, found.verdict) == ("leftovers", Grade.WARNING)
    assert found.command == f"lvskeeper cleanup --run-dir {run_dir}"
    here.run([sys.executable, "-m", *found.command.split()])
    assert "192.0.2.100" not in addresses()
    assert "192.0.2.1/24" in addresses()
    assert only(ask(here, left)).text == "none"


def test_our_tables_without_a_daemon_are_reported(here: Namespace, tmp_path: Path) -> None:
    here.run(["nft", "add", "table", "inet", "lvskeeper_vrrp"])
    found = only(ask(here, lambda: leftovers(tmp_path)))
    assert found.text.endswith("still has table inet lvskeeper_vrrp")
    here.run([sys.executable, "-m", *found.command.split()])
    assert only(ask(here, lambda: leftovers(tmp_path))).verdict is Grade.OK


def test_cleanup_leaves_the_tables_of_a_daemon_with_another_folder(
    here: Namespace, tmp_path: Path
) -> None:
    file = tmp_path / "one.conf"
    file.write_text(CONFIG)
    with Daemon(here, file, tmp_path / "run") as daemon:
        daemon.start()
        here.run(["nft", "add", "table", "inet", "lvskeeper_access"])
        here.run([sys.executable, "-m", "lvskeeper", "cleanup", "--run-dir", str(tmp_path)])
        assert "lvskeeper_access" in here.run(["nft", "list", "tables"]).stdout


def test_the_command_reports_all_and_ends_with_a_status(here: Namespace, tmp_path: Path) -> None:
    file = tmp_path / "one.conf"
    file.write_text(CONFIG)
    status, lines = doctor(here, "-f", str(file), "--listen", "0.2", "--run-dir", str(tmp_path))
    topics = {line["topic"] for line in lines}
    assert topics == {
        "firewall", "programs",
        "kernel", "capabilities", "interfaces", "arp", "managers", "VIPs", "VRRP", "clock",
        "leftovers", "versions",
    }  # fmt: skip
    assert status == ("warning" in {line["verdict"] for line in lines})
    file.write_text(CONFIG.replace(DEVICE, "eth9"))
    status, lines = doctor(here, "-f", str(file), "--listen", "0", "--run-dir", str(tmp_path))
    assert status == 4
    assert [line["text"] for line in lines if line["verdict"] == "problem"] == [
        "eth9 does not exist"
    ]


def test_the_empty_file_of_the_package_is_named(here: Namespace, tmp_path: Path) -> None:
    file = ROOT / "packaging/lvskeeper.conf"
    _, lines = doctor(here, "-f", str(file), "--listen", "0", "--run-dir", str(tmp_path))
    assert [line["text"] for line in lines if line["topic"] == "files"] == [
        f"{file} has no virtual server or VRRP instance: only the machine is examined"
    ]


def test_a_refused_file_is_shown(tmp_path: Path) -> None:
    file = tmp_path / "bad.conf"
    file.write_text("vrrp_instance x {\n}\n")
    done = subprocess.run(
        [sys.executable, "-m", "lvskeeper", "doctor", "-f", file],
        check=False, capture_output=True, text=True,
    )  # fmt: skip
    assert done.returncode == 2
    assert "bad.conf:1:" in done.stderr
    assert not done.stdout


def test_without_privileges_it_says_which_are_missing(here: Namespace, tmp_path: Path) -> None:
    done = here.run(
        ["setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups", "--",
         sys.executable, "-m", "lvskeeper", "doctor", "--listen", "0.2", "--run-dir", "/nowhere"],
        check=False,
    )  # fmt: skip
    assert done.returncode == 4, done.stderr
    assert "this user lacks CAP_NET_ADMIN (change IPVS" in done.stdout
    assert "-> sudo lvskeeper doctor" in done.stdout
    assert tmp_path.exists()


def test_the_screen_has_a_line_and_a_command_a_finding() -> None:
    text = render([
        Finding("clock", Grade.OK, "fine"),
        Finding("rp_filter", Grade.PROBLEM, "strict", "sysctl -w x=2"),
    ])  # fmt: skip
    assert text.splitlines() == [
        "ok       clock      fine",
        "PROBLEM  rp_filter  strict",
        "                    -> sysctl -w x=2",
        "To keep these settings after a reboot, write them to /etc/sysctl.d/90-lvskeeper.conf: x=2",
        "1 ok, 0 warnings, 1 problem",
    ]


def test_a_whole_visit_looks_at_everything(here: Namespace, tmp_path: Path) -> None:
    found = netns.inside(here.name, lambda: examine(NEEDS, tmp_path, listen=0.1))
    assert {one.topic for one in found} >= {"interfaces", "VRRP", "clock", "leftovers"}


def test_conntrackd_with_its_sample_configuration(tmp_path: Path) -> None:
    config = tmp_path / "conntrackd.conf"
    config.write_text("General {\n}\n# Sync {\nStats {\n\t# a comment\n\tLogFile on\n}\n")
    shell = subprocess.Popen(["sh", "-c", "read line", str(config)], stdin=subprocess.PIPE)
    try:
        # Popen returns before the kernel has set the command line
        wait_until(lambda: doctor_kernel._logs_connections(config))
        config.write_text("Sync {\n}\nStats {\n\t# LogFile on\n}\n")
        assert not doctor_kernel._logs_connections(config)
    finally:
        shell.kill()
        shell.communicate()
