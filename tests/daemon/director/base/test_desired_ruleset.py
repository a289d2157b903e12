"""From the director's configuration to its nftables ruleset."""

import pytest
from msgspec.structs import replace

from lvskeeper.core.fullnat.ruleset import Source
from lvskeeper.core.fullnat.synproxy import SynProxy
from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.director.base.desired_ruleset import (
    EMPTY,
    copies_nat,
    leaves_nat_to_ipvs,
    ruleset_of,
    summary,
    union,
)
from lvskeeper.daemon.specs.director import (
    DefenceSpec,
    DirectorSpec,
    LocalAddressSpec,
    PoolSpec,
    RealServerSpec,
    SyncSpec,
    SynProxySpec,
    TcpDefence,
    VirtualServerSpec,
)
from lvskeeper.units import parse_address

VIP, VIP6 = parse_address("198.51.100.1"), parse_address("2001:db8:f::1")
WEB = ServiceKey(Family.INET, Protocol.TCP, VIP, 80)
WEB6 = ServiceKey(Family.INET6, Protocol.TCP, VIP6, 80)
MARK = ServiceKey(Family.INET, Protocol.TCP, fwmark=7)
LIPS = PoolSpec("lips", tuple(map(LocalAddressSpec, map(parse_address, ("10.0.0.9", "fd00::9")))))
COOKIES = SynProxySpec()


def director(
    *keys: ServiceKey,
    forward: Forward = Forward.FULLNAT,
    ports: tuple[int, int] | None = None,
    cookies: SynProxySpec | None = None,
    defence: DefenceSpec | None = None,
) -> DirectorSpec:
    server = RealServerSpec(parse_address("10.1.1.2"), 80, forward)
    pool = "lips" if forward is Forward.FULLNAT else ""
    virtual = VirtualServerSpec(
        str(keys[0]), keys, "rr", (server,), pool=pool, ports=ports, syn_proxy=cookies,
        defence=defence or DefenceSpec(),
    )  # fmt: skip
    return DirectorSpec(virtual_servers=(virtual,), pools=(LIPS,))


def test_a_range_of_ports_goes_with_the_pool() -> None:
    ruleset = ruleset_of(director(WEB, ports=(5000, 5999)))
    assert ruleset.services == {WEB: Source("lips", (5000, 5999))}


def test_a_server_by_dr_in_a_fullnat_service_is_left_alone_while_it_is_there() -> None:
    plain = director(WEB)
    (virtual,) = plain.virtual_servers
    near = RealServerSpec(parse_address("192.0.2.7"), 80, Forward.DR)
    mixed = replace(plain, virtual_servers=(replace(virtual, sorry_server=near),))
    assert not ruleset_of(plain).has_dr_servers
    assert ruleset_of(mixed).has_dr_servers
    assert not ruleset_of(director(WEB, forward=Forward.DR)).has_dr_servers
    assert union(ruleset_of(mixed), ruleset_of(plain)).has_dr_servers


@pytest.mark.parametrize("port", [80, 0])
@pytest.mark.parametrize(("forward", "rate"), [(Forward.NAT, 4100), (Forward.FULLNAT, 260)])
def test_the_computed_rate_spares_the_table_and_the_ports(forward, rate, port):
    service = replace(WEB, port=port)
    spec = director(service, forward=forward, cookies=SynProxySpec(above=None))
    (virtual,) = spec.virtual_servers
    servers = tuple(replace(server, port=port) for server in virtual.real_servers)
    spec = replace(spec, virtual_servers=(replace(virtual, real_servers=servers),))
    assert ruleset_of(spec, entries=1_000_000).cookies.proxied[service].above == rate


@pytest.mark.parametrize("forward", [Forward.NAT, Forward.FULLNAT])
def test_cookies_promise_what_is_known_best(forward: Forward) -> None:
    spec = director(WEB, WEB6, MARK, forward=forward, cookies=COOKIES)
    assert ruleset_of(spec).cookies.proxied == {WEB: SynProxy(1460), WEB6: SynProxy(1440)}
    measured = {WEB: (1400, 10)}
    assert ruleset_of(spec, measured).cookies.proxied[WEB] == SynProxy(1400, 10)
    fixed = director(WEB, forward=forward, cookies=SynProxySpec(1300, 3, timestamp=False))
    assert ruleset_of(fixed, measured).cookies.proxied[WEB] == SynProxy(
        1300, 3, timestamp=False, server_mss=1300
    )


def test_segments_count_as_stray_only_where_conntrack_sees_both_ways() -> None:
    wanted = DefenceSpec(TcpDefence.VIP)
    for forward, strays in ((Forward.NAT, {WEB}), (Forward.DR, set()), (Forward.TUN, set())):
        defences = ruleset_of(director(WEB, forward=forward, defence=wanted)).defences
        assert defences.strays == strays
        assert defences.closed == {VIP}
    by_mark = ruleset_of(director(MARK, defence=DefenceSpec(TcpDefence.VIP, udp=True)))
    assert not by_mark.defences.used


def held(*specs: DirectorSpec, sync: StateSyncSpec | None) -> tuple[set[bytes], set[bytes]]:
    virtual_servers = tuple(virtual for spec in specs for virtual in spec.virtual_servers)
    spec = replace(specs[0], virtual_servers=virtual_servers, state_sync=sync)
    hold = ruleset_of(spec).hold
    return set(hold.vips), set(hold.lips)


def test_lips_and_vips_are_held_where_connections_come_from_a_peer() -> None:
    spec, lips = director(WEB, WEB6), {parse_address("10.0.0.9"), parse_address("fd00::9")}
    assert held(spec, sync=StateSyncSpec("eth2")) == ({VIP, VIP6}, lips)
    assert held(director(WEB, forward=Forward.NAT), sync=StateSyncSpec()) == ({VIP}, set())
    assert held(spec, sync=StateSyncSpec("eth2", hold=0.0)) == (set(), set())
    assert held(spec, sync=None) == (set(), set())


def test_an_address_with_a_service_whose_answers_pass_us_by_is_not_held() -> None:
    sync = StateSyncSpec("eth2")
    elsewhere = director(replace(WEB, port=81), forward=Forward.DR)
    assert held(director(WEB, WEB6), elsewhere, sync=sync)[0] == {VIP6}
    assert held(director(WEB), director(MARK, forward=Forward.DR), sync=sync)[0] == set()
    assert held(director(WEB), director(MARK, forward=Forward.NAT), sync=sync)[0] == {VIP}


@pytest.mark.parametrize(
    ("forward", "delay", "is_held"),
    [(Forward.NAT, 1, True), (Forward.NAT, 0, False), (Forward.FULLNAT, 1, False)],
)
def test_replies_through_nat_are_held_where_copies_are_delayed(forward, delay, is_held) -> None:
    spec = replace(director(WEB, forward=forward), state_sync=StateSyncSpec(copy_after=delay))
    (server,) = spec.virtual_servers[0].servers
    assert ruleset_of(spec).hold.servers == ({(server.address, server.port)} if is_held else set())


@pytest.mark.parametrize("cookies", [None, COOKIES])
def test_syns_from_blocked_ports_are_held_only_beside_cookies(cookies) -> None:
    spec = replace(director(WEB, cookies=cookies), state_sync=StateSyncSpec())
    assert ruleset_of(spec).hold.has_cookies is (cookies is not None)


def test_nat_needs_no_copies_only_where_a_sync_daemon_covers_it() -> None:
    daemon = SyncSpec(SyncDaemon(SyncState.MASTER, "sync", 1), "web")
    pair = StateSyncSpec(by_vrrp=True)
    spec = replace(director(WEB, forward=Forward.NAT), state_sync=pair, sync=daemon)
    assert (leaves_nat_to_ipvs(spec), copies_nat(spec)) == (True, False)
    assert leaves_nat_to_ipvs(replace(spec, sync=replace(daemon, implied=True)))
    assert leaves_nat_to_ipvs(replace(spec, state_sync=replace(pair, may_split=True)))
    for change in (
        {"sync": None},
        {"state_sync": replace(pair, by_vrrp=False)},
        {"sysctls": (("conntrack", 1),)},
        {"virtual_servers": spec.virtual_servers + director(MARK).virtual_servers},
    ):
        assert copies_nat(replace(spec, **change)), change


def test_copies_of_plain_nat_need_the_table_even_without_a_hold() -> None:
    spec = director(WEB, forward=Forward.NAT)
    assert not ruleset_of(spec).used
    assert ruleset_of(replace(spec, state_sync=StateSyncSpec(hold=0.0))).used


def test_conntrack_skips_services_whose_replies_it_does_not_see() -> None:
    every_port, other = replace(WEB6, port=0), replace(WEB, port=81)
    direct = director(other, every_port, MARK, forward=Forward.DR)
    (near,) = direct.virtual_servers
    (far,) = director(WEB).virtual_servers
    mixed = ruleset_of(replace(direct, virtual_servers=(near, far)))
    assert mixed.one_way.services == {other, every_port}
    # The packets of a FULLNAT service at one port of the same address need conntrack.
    (far,) = director(WEB6).virtual_servers
    mixed = ruleset_of(replace(direct, virtual_servers=(near, far)))
    assert mixed.one_way.services == {other}
    assert not ruleset_of(direct).used, "conntrack does not know IPVS"
    assert ruleset_of(direct, tracked=True).one_way.services == {other, every_port}


def test_between_two_configurations_the_services_of_both_are_there() -> None:
    old = ruleset_of(director(WEB, cookies=COOKIES, defence=DefenceSpec(fragments=True)))
    new = ruleset_of(director(WEB6, cookies=COOKIES))
    between = union(old, new)
    assert between.services.keys() == between.cookies.proxied.keys() == {WEB, WEB6}
    assert not between.defences.used
    assert union(EMPTY, new) == new


def test_the_summary_counts_what_there_is() -> None:
    spec = director(WEB, WEB6, cookies=COOKIES, defence=DefenceSpec(TcpDefence.SERVICE, udp=True))
    assert summary(ruleset_of(spec)) == (
        "services with FULLNAT: 2, services with SYNPROXY: 2,"
        " services defended against stray TCP segments: 2, addresses defended against UDP: 2"
    )


def test_a_director_that_is_a_real_server_itself_knows_the_others() -> None:
    here, there = parse_address("10.1.1.2"), parse_address("10.1.1.3")
    spec = director(WEB, forward=Forward.DR)
    (virtual,) = spec.virtual_servers
    servers = tuple(replace(virtual.real_servers[0], address=one) for one in (here, there))
    spec = replace(spec, virtual_servers=(replace(virtual, real_servers=servers),))
    assert not ruleset_of(spec, own=frozenset({parse_address("10.1.1.9")})).shared.used
    shared = ruleset_of(spec, own=frozenset({here})).shared
    assert (shared.services, shared.fellows) == ({WEB}, {there})
