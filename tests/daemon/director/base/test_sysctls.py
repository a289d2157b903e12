"""The director's sysctls: on a made-up tree, and with the ways of a real network namespace."""

import os
import time
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.health.spec import CheckKind, CheckSpec
from lvskeeper.core.ipvs.dialect import FORK_V2, FORK_V3, MAINLINE, Traits
from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.director.base import conntrack_size
from lvskeeper.daemon.director.base.sysctls import ManagedSysctls
from lvskeeper.daemon.specs.director import (
    DirectorSpec,
    LocalAddressSpec,
    PoolSpec,
    RealServerSpec,
    SynProxySpec,
    VirtualServerSpec,
)
from lvskeeper.kernel.system.sysctl_files import written_number
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events import fullnat as fullnat_events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import parse_address

KEY = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 80)
NAT = VirtualServerSpec(
    "web", (KEY,), "rr", (RealServerSpec(parse_address("10.1.1.2"), 8080, Forward.NAT),)
)
FULLNAT = replace(
    NAT,
    real_servers=(RealServerSpec(parse_address("10.1.1.2"), 8080, Forward.FULLNAT),),
    pool="lips",
)
POOL = PoolSpec("lips", (LocalAddressSpec(parse_address("10.0.0.10"), "back0"),))
SPEC = DirectorSpec(virtual_servers=(FULLNAT,), pools=(POOL,))
HEALTHY = {
    "ipv4/vs/conntrack": 1,
    "ipv4/vs/expire_nodest_conn": 1,
    "ipv4/vs/conn_reuse_mode": 1,
    "ipv4/ip_forward": 1,
    "netfilter/nf_conntrack_tcp_loose": 1,
    "netfilter/nf_conntrack_max": 262144,
}


class Tree:
    """A tree of sysctls, its keeper, and the keeper's events."""

    def __init__(self, root: Path, **values: int) -> None:
        self.root = root
        for name, value in (
            HEALTHY | {"ipv4/vs/" + key: each for key, each in values.items()}
        ).items():
            self.write(name, value)
        self.events: list[Event] = []
        self.restart()

    def restart(self) -> None:
        self.keeper = ManagedSysctls(self.events.append, self.root, self.root)

    def write(self, name: str, value: int) -> None:
        path = self.root / "net" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{value}\n")

    def read(self, name: str) -> int:
        return int((self.root / "net" / name).read_text())

    def reported(self) -> list[Event]:
        """Return the events since the last call."""
        found = list(self.events)
        self.events.clear()
        return found

    def apply(self, spec: DirectorSpec, traits: Traits = MAINLINE) -> list[Event]:
        self.keeper.apply(spec, traits)
        return self.reported()

    def check(self, spec: DirectorSpec) -> list[Event]:
        self.keeper.check(spec, MAINLINE)
        return self.reported()


def test_nothing_is_reported_where_all_is_well(tmp_path: Path) -> None:
    assert Tree(tmp_path).apply(SPEC) == []


@pytest.mark.parametrize("virtual", [FULLNAT, replace(NAT, syn_proxy=SynProxySpec())])
def test_what_translation_needs_is_set_and_set_again(
    virtual: VirtualServerSpec, tmp_path: Path
) -> None:
    tree = Tree(tmp_path, conntrack=0)
    spec = replace(SPEC, virtual_servers=(virtual,))

    first = tree.apply(spec)
    tree.write("ipv4/vs/conntrack", 0)
    second = tree.check(spec)

    assert first == second == [events.SysctlSet("net.ipv4.vs.conntrack", "0", "1")]
    assert tree.read("ipv4/vs/conntrack") == 1


def test_nodes_that_share_connections_accept_one_direction_alone(tmp_path: Path) -> None:
    tree = Tree(tmp_path)
    tree.write("netfilter/nf_conntrack_tcp_be_liberal", 0)
    tree.apply(replace(SPEC, state_sync=StateSyncSpec()))
    assert tree.read("netfilter/nf_conntrack_tcp_be_liberal") == 0
    cluster = replace(SPEC, virtual_servers=(replace(FULLNAT, announce=True),))
    tree.apply(replace(cluster, state_sync=StateSyncSpec()))
    assert tree.read("netfilter/nf_conntrack_tcp_be_liberal") == 1


LIBERAL = "netfilter/nf_conntrack_tcp_be_liberal"
PAIR = replace(SPEC, state_sync=StateSyncSpec(by_vrrp=True))
COOKIES = replace(FULLNAT, syn_proxy=SynProxySpec())
FILES = {
    "pair": PAIR,
    "nat": replace(PAIR, virtual_servers=(NAT,)),
    "direct": replace(PAIR, state_sync=StateSyncSpec(by_vrrp=True, tracks=False)),
    "unmanaged": replace(PAIR, manage_sysctls=False),
    "fast": replace(PAIR, virtual_servers=(replace(FULLNAT, fast_path=True),)),
    "cookies": replace(PAIR, virtual_servers=(COOKIES,)),
    "cookies-alone": replace(SPEC, virtual_servers=(COOKIES,)),
    "cookies-unmanaged": replace(PAIR, virtual_servers=(COOKIES,), manage_sysctls=False),
}


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("before", "files", "wanted"),
    [
        (0, "pair", [1]),
        (0, "nat", [1]),
        (0, "direct", [0]),
        (0, "unmanaged", [0]),
        (0, "cookies pair pair cookies pair", [0, 1, 1, 0, 1]),
        (0, "pair direct cookies-alone", [1, 1, 0]),
        (0, "pair cookies-unmanaged", [1, 1]),
        (0, "pair fast cookies", [1, 1, 1]),
        (1, "pair cookies", [1, 1]),
    ],
)
def test_a_pair_is_liberal_until_syn_proxy_comes(tmp_path, before, files, wanted, restarts):
    tree, found = Tree(tmp_path), []
    tree.write(LIBERAL, before)
    for name in files.split():
        if restarts:
            tree.restart()
        tree.apply(FILES[name])
        found.append(tree.read(LIBERAL))
    assert found == wanted


def test_an_administrator_can_be_liberal_beside_syn_proxy(tmp_path):
    tree = Tree(tmp_path)
    tree.write(LIBERAL, 0)
    tree.apply(PAIR)
    taken_back = events.SysctlSet("net.netfilter.nf_conntrack_tcp_be_liberal", "1", "0")
    assert taken_back in tree.apply(FILES["cookies"])

    tree.write(LIBERAL, 1)
    tree.check(FILES["cookies"])
    assert tree.read(LIBERAL) == 1


def test_native_kernels_need_none_of_it(tmp_path: Path) -> None:
    tree = Tree(tmp_path, conntrack=0)

    assert tree.apply(SPEC, FORK_V3) == []
    assert tree.read("ipv4/vs/conntrack") == 0


def test_plain_nat_needs_forwarding_and_behind_a_firewall_conntrack(tmp_path: Path) -> None:
    tree = Tree(tmp_path, conntrack=0)
    tree.write("ipv4/ip_forward", 0)
    plain = replace(SPEC, virtual_servers=(NAT,))

    assert tree.apply(plain) == [events.SysctlSet("net.ipv4.ip_forward", "0", "1")]
    assert tree.read("ipv4/vs/conntrack") == 0

    tree.keeper.firewalled = True
    assert tree.check(replace(plain, sysctls=(("conntrack", 0),))) == []
    assert tree.read("ipv4/vs/conntrack") == 0
    assert tree.check(plain) == [events.SysctlSet("net.ipv4.vs.conntrack", "0", "1")]


def test_cookies_need_loose_tracking(tmp_path: Path) -> None:
    tree = Tree(tmp_path)
    tree.write("netfilter/nf_conntrack_tcp_loose", 0)
    loose = "net.netfilter.nf_conntrack_tcp_loose"

    (missing,) = tree.apply(SPEC)
    assert isinstance(missing, events.SysctlWrong)
    proxied = replace(SPEC, virtual_servers=(replace(FULLNAT, syn_proxy=SynProxySpec()),))
    assert tree.apply(proxied) == [events.SysctlSet(loose, "0", "1")]


def test_fullnat_kernels_compute_ipv6_checksums_themselves(tmp_path: Path) -> None:
    """Patch v3 damages the packets if it leaves the checksums to the network card."""
    tree = Tree(tmp_path, csum_offload=1)
    assert tree.apply(SPEC, FORK_V3) == []
    six = ServiceKey(Family.INET6, Protocol.TCP, parse_address("2001:db8::1"), 80)
    spec = replace(SPEC, virtual_servers=(replace(FULLNAT, keys=(six,)),))
    assert tree.apply(spec, FORK_V3) == [events.SysctlSet("net.ipv4.vs.csum_offload", "1", "0")]
    assert tree.read("ipv4/vs/csum_offload") == 0
    (tmp_path / "net/ipv4/vs/csum_offload").unlink()
    assert tree.apply(replace(spec), FORK_V2) == []


def test_a_sysctl_that_may_not_be_set_is_reported_once(tmp_path: Path) -> None:
    tree = Tree(tmp_path, conntrack=0)
    spec = replace(SPEC, manage_sysctls=False)

    (wrong,) = tree.apply(spec)

    assert isinstance(wrong, events.SysctlWrong)
    assert (wrong.sysctl, wrong.value, wrong.wanted) == ("net.ipv4.vs.conntrack", "0", "1")
    assert tree.check(spec) == []
    assert tree.read("ipv4/vs/conntrack") == 0
    assert tree.apply(spec) == [wrong]


LIMIT, BUCKETS = "netfilter/nf_conntrack_max", "netfilter/nf_conntrack_buckets"


def small_table(tmp_path: Path, limit: int = 8192) -> Tree:
    tree = Tree(tmp_path)
    tree.write(LIMIT, limit)
    tree.write(BUCKETS, 8192)
    return tree


@pytest.mark.parametrize(
    ("spec", "limit", "sizes"),
    [
        (SPEC, 8192, (400_000, 100_000)),
        (replace(SPEC, virtual_servers=(NAT,), state_sync=StateSyncSpec()), 1, (400_000, 100_000)),
        (replace(SPEC, virtual_servers=(NAT,)), 8192, (8192, 8192)),
        (SPEC, 500_000, (500_000, 8192)),
        (SPEC, 0, (0, 8192)),
    ],
    ids=["FULLNAT", "copies of NAT", "no conntrack", "larger", "no limit"],
)
def test_the_conntrack_table_is_raised_and_never_lowered(tmp_path, spec, limit, sizes) -> None:
    tree = small_table(tmp_path, limit)
    tree.keeper.apply(spec, MAINLINE, 400_000)
    assert (tree.read(LIMIT), tree.read(BUCKETS)) == sizes
    assert ProblemKind.CONNTRACK_SMALL not in [it.kind for it in tree.keeper.problems()]


def test_a_size_that_is_set_later_stays_and_is_a_problem_if_it_is_small(tmp_path) -> None:
    tree = small_table(tmp_path)
    tree.keeper.apply(SPEC, MAINLINE, 400_000)
    tree.reported()
    for limit, logged in ((65536, []), (8192, [(8192, 400_000)]), (8192, [])):
        tree.write(LIMIT, limit)
        tree.keeper.check(SPEC, MAINLINE, 400_000)
        assert tree.read(LIMIT) == limit
        assert tree.reported() == [fullnat_events.ConntrackSmall(*it) for it in logged]
    (problem,) = tree.keeper.problems()
    assert problem.kind == "conntrack_small", "a reload counts kernel_refuses as a failed change"
    assert "sysctl -w net.netfilter.nf_conntrack_max=400000" in problem.remedy


def test_a_written_size_takes_the_place_of_the_computed_one(tmp_path, monkeypatch) -> None:
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/sysctl.conf").write_text(
        "net.netfilter.nf_conntrack_max = 100000\nnet.netfilter.nf_conntrack_buckets = 16384\n"
    )
    monkeypatch.setattr(conntrack_size, "written_number", partial(written_number, root=tmp_path))
    tree = small_table(tmp_path)
    tree.keeper.apply(SPEC, MAINLINE, 400_000)
    assert (tree.read(LIMIT), tree.read(BUCKETS)) == (100_000, 16384)


def test_a_small_table_that_may_not_be_raised_is_a_problem_from_the_start(tmp_path) -> None:
    tree = small_table(tmp_path)
    tree.keeper.apply(replace(SPEC, manage_sysctls=False), MAINLINE, 400_000)
    assert tree.read(LIMIT) == 8192
    assert [it.kind for it in tree.keeper.problems()] == [ProblemKind.CONNTRACK_SMALL]


def test_what_is_asked_for_is_written_and_read_back(tmp_path: Path) -> None:
    tree = Tree(tmp_path, sync_version=1, drop_entry=0)
    spec = replace(SPEC, sysctls=(("drop_entry", 3), ("sync_version", 1), ("synproxy_defer", 1)))

    changed = tree.keeper.apply(spec, MAINLINE)

    assert changed
    assert tree.reported() == [
        events.SysctlSet("net.ipv4.vs.drop_entry", "0", "3"),
        fullnat_events.SysctlUnknown("net.ipv4.vs.synproxy_defer"),
    ]
    assert tree.read("ipv4/vs/drop_entry") == 3
    assert tree.check(spec) == []
    assert not tree.keeper.apply(spec, MAINLINE)


def test_drift_of_what_is_asked_for_is_repaired_where_that_is_allowed(tmp_path: Path) -> None:
    tree = Tree(tmp_path, drop_entry=0)
    spec = replace(SPEC, sysctls=(("drop_entry", 3),))
    tree.apply(spec)

    tree.write("ipv4/vs/drop_entry", 1)
    assert tree.check(spec) == [events.SysctlSet("net.ipv4.vs.drop_entry", "1", "3")]

    tree.write("ipv4/vs/drop_entry", 1)
    forbidden = replace(spec, manage_sysctls=False)
    (wrong,) = tree.check(forbidden)
    assert isinstance(wrong, events.SysctlWrong)
    assert (wrong.value, wrong.wanted) == ("1", "3")
    assert tree.check(forbidden) == []
    assert tree.apply(forbidden) == [events.SysctlSet("net.ipv4.vs.drop_entry", "1", "3")]


def test_what_a_service_needs_is_not_set_back(tmp_path: Path) -> None:
    tree = Tree(tmp_path)

    assert tree.apply(replace(SPEC, sysctls=(("conntrack", 0),))) == []
    assert tree.read("ipv4/vs/conntrack") == 1


@pytest.mark.parametrize(("sync", "value"), [(None, 0), (StateSyncSpec(), 1)])
def test_plain_nat_is_tracked_only_if_it_is_copied(tmp_path: Path, sync, value) -> None:
    tree = Tree(tmp_path, conntrack=0)
    tree.apply(DirectorSpec(virtual_servers=(NAT,), state_sync=sync))
    assert tree.read("ipv4/vs/conntrack") == value


@pytest.mark.parametrize(
    ("sync", "port", "seconds"),
    [(None, 5060, 30), (StateSyncSpec(), 5060, 300), (StateSyncSpec(), 53, 30)],
)
def test_copied_udp_through_nat_is_tracked_as_long_as_in_ipvs(tmp_path, sync, port, seconds):
    tree, name = Tree(tmp_path), "netfilter/nf_conntrack_udp_timeout"
    tree.write(name, 30)
    service = replace(NAT, keys=(ServiceKey(Family.INET, Protocol.UDP, KEY.address, port),))
    tree.apply(DirectorSpec(virtual_servers=(service,), state_sync=sync))
    assert tree.read(name) == seconds


def test_a_policy_is_reported_once_with_its_price_and_never_set(tmp_path: Path) -> None:
    tree = Tree(tmp_path, expire_nodest_conn=0, conn_reuse_mode=0)

    found = tree.apply(SPEC)

    assert [type(each) for each in found] == [fullnat_events.SysctlPolicy] * 2
    assert tree.check(SPEC) == []
    tree.write("ipv4/vs/conn_reuse_mode", 1)
    assert tree.check(SPEC) == []
    assert tree.read("ipv4/vs/expire_nodest_conn") == 0
    chosen = replace(SPEC, sysctls=(("expire_nodest_conn", 0),))
    assert tree.apply(chosen) == []


@pytest.mark.integration
def test_a_look_costs_the_same_with_thousands_of_services(tmp_path: Path) -> None:
    tree = Tree(tmp_path)
    lips = (LocalAddressSpec(parse_address(f"10.0.0.{number}"), "back0") for number in range(64))
    spec = replace(
        SPEC, virtual_servers=(FULLNAT,) * 5000, pools=(replace(POOL, addresses=tuple(lips)),)
    )
    assert tree.apply(spec) == []
    started = time.thread_time()
    tree.keeper.check(spec, MAINLINE)
    assert time.thread_time() - started < 0.01


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.parametrize(
    ("value", "route", "strict"),
    [(1, "front0", True), (1, "back0", False), (2, "front0", False), (0, "front0", False)],
)
def test_a_strict_device_that_replies_would_not_leave_by_is_reported(
    tmp_path: Path, value: int, route: str, strict: bool
) -> None:
    found: list[Event] = []
    with empty_namespace():
        run("ip link add back0 type veth peer name front0")
        for device, address in (("back0", "10.0.0.1/24"), ("front0", "192.0.2.1/24")):
            run(f"ip link set {device} up; ip addr add {address} dev {device}")
            Path(f"/proc/sys/net/ipv4/conf/{device}/rp_filter").write_text(str(value))
        Path("/proc/sys/net/ipv4/conf/all/rp_filter").write_text("0")
        run(f"ip route add 10.1.1.0/24 dev {route}")
        keeper = ManagedSysctls(found.append, tmp_path)
        keeper.apply(replace(SPEC, manage_sysctls=False), MAINLINE)
        keeper.check(SPEC, MAINLINE)

    about = [each for each in found if getattr(each, "sysctl", "").endswith("rp_filter")]
    assert [type(each) for each in about] == [events.SysctlWrong] * strict


@pytest.mark.parametrize("manage", [True, False])
def test_the_right_to_ping_is_seen_to_where_a_check_needs_it(tmp_path: Path, manage: bool) -> None:
    tree = Tree(tmp_path)
    groups = tmp_path / "net/ipv4/ping_group_range"
    groups.write_text("1\t0\n")
    tree.keeper.apply(DirectorSpec(virtual_servers=(NAT,)), MAINLINE)
    assert tree.events == []
    check = CheckSpec(CheckKind.PING, parse_address("10.1.1.2"), 0)
    server = replace(NAT.real_servers[0], checks=(check,))
    spec = DirectorSpec(
        virtual_servers=(replace(NAT, real_servers=(server,)),), manage_sysctls=manage
    )
    for _ in range(2):
        tree.keeper.check(spec, MAINLINE)
    kind = events.SysctlSet if manage else events.SysctlWrong
    assert [type(event) for event in tree.events] == [kind]
    own_group = str(os.getegid())
    assert groups.read_text().split() == ([own_group, own_group] if manage else ["1", "0"])


@pytest.mark.parametrize(
    ("changes", "wanted"),
    [
        ({}, [2700, 2700, 180]),
        ({"timeouts": Timeouts(tcp=7200)}, [21_600, 21_600, 180]),
        ({"manage_sysctls": False}, [300, 300, 60]),
        ({"state_sync": None}, [300, 300, 60]),
    ],
)
def test_copies_get_timeouts_that_outlast_those_in_ipvs(tmp_path, changes, wanted):
    tree, prefix = Tree(tmp_path), "netfilter/nf_conntrack_tcp_timeout_"
    defaults = {"unacknowledged": 300, "max_retrans": 300, "close_wait": 60}
    for name, seconds in defaults.items():
        tree.write(prefix + name, seconds)
    tree.keeper.apply(replace(SPEC, **{"state_sync": StateSyncSpec()} | changes), MAINLINE)
    assert [tree.read(prefix + name) for name in defaults] == wanted
    assert not [*tree.keeper.problems()]


def test_a_connection_reports_its_end_even_if_it_began_without_conntrackd(tmp_path):
    tree = Tree(tmp_path)
    tree.write("netfilter/nf_conntrack_events", 2)
    tree.keeper.apply(replace(SPEC, state_sync=StateSyncSpec()), MAINLINE)
    assert tree.read("netfilter/nf_conntrack_events") == 1
