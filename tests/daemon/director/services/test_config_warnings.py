from pathlib import Path

from msgspec.structs import replace

from lvskeeper.core.ipvs.dialect import Dialect
from lvskeeper.core.ipvs.sysctl_table import SYSCTLS
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.director.services.config_warnings import (
    address_gaps,
    config_warnings,
    online_cpus,
    unsupported_options,
)
from lvskeeper.daemon.specs.director import (
    DefenceSpec,
    DirectorSpec,
    LocalAddressSpec,
    PoolSpec,
    RealServerSpec,
    SynProxySpec,
    TcpDefence,
    VirtualServerSpec,
)
from lvskeeper.observe.events.fullnat import LocalAddressGap, OptionsPassedOver
from lvskeeper.units import parse_address

KEY4 = ServiceKey(Family.INET, Protocol.TCP, parse_address("192.0.2.10"), 80)
KEY6 = ServiceKey(Family.INET6, Protocol.TCP, parse_address("2001:db8::10"), 80)
SERVER = RealServerSpec(parse_address("198.51.100.1"), 8080, Forward.FULLNAT)
WEB = VirtualServerSpec("web", (KEY4,), "rr", (SERVER,), pool="lips")
PLAIN = VirtualServerSpec("tcp 192.0.2.1:80", (), "rr", (), syn_proxy=SynProxySpec())
ALL = replace(
    PLAIN,
    name="tcp 192.0.2.2:80",
    ports=(5000, 6000),
    syn_proxy=SynProxySpec(1400, 5, timestamp=False, sack=False),
    defence=DefenceSpec(TcpDefence.SERVICE, udp=True, fragments=True),
)


def spec_of(*lips: str, virtual: VirtualServerSpec = WEB) -> DirectorSpec:
    pool = PoolSpec("lips", tuple(LocalAddressSpec(parse_address(each)) for each in lips))
    return DirectorSpec(virtual_servers=(virtual,), pools=(pool,))


def test_cpus_without_a_lip_are_reported_on_the_third_generation(tmp_path: Path) -> None:
    spec = spec_of("203.0.113.4", "203.0.113.5")

    assert config_warnings(spec, Dialect.FORK_V3, 4, tmp_path) == [
        LocalAddressGap("tcp 192.0.2.10:80", "CPUs 2, 3")
    ]
    assert config_warnings(spec, Dialect.FORK_V3, 2, tmp_path) == []
    assert config_warnings(spec, Dialect.FORK_V2, 4, tmp_path) == []
    assert config_warnings(spec, Dialect.MAINLINE, 4, tmp_path) == []


def test_such_a_gap_is_a_problem_of_its_service(tmp_path: Path) -> None:
    (problem,) = address_gaps(config_warnings(spec_of("203.0.113.4"), Dialect.FORK_V3, 2, tmp_path))
    assert (problem.kind, problem.subject) == ("service_in_doubt", "tcp 192.0.2.10:80")


def test_reserved_cpus_need_no_lip(tmp_path: Path) -> None:
    setting = tmp_path / "net/ipv4/vs/reserve_core"
    setting.parent.mkdir(parents=True)
    setting.write_text("2\n")

    assert (
        config_warnings(spec_of("203.0.113.4", "203.0.113.5"), Dialect.FORK_V3, 4, tmp_path) == []
    )
    assert config_warnings(spec_of("203.0.113.4"), Dialect.FORK_V3, 4, tmp_path) == [
        LocalAddressGap("tcp 192.0.2.10:80", "CPU 3")
    ]


def test_a_service_without_a_lip_of_its_family_is_reported_on_both(tmp_path: Path) -> None:
    spec = spec_of("203.0.113.4", virtual=replace(WEB, keys=(KEY4, KEY6)))

    for dialect in (Dialect.FORK_V2, Dialect.FORK_V3):
        assert config_warnings(spec, dialect, 1, tmp_path) == [
            LocalAddressGap("tcp [2001:db8::10]:80", "the whole service")
        ]


def test_nat_needs_no_lip(tmp_path: Path) -> None:
    nat = replace(WEB, real_servers=(replace(SERVER, forward=Forward.NAT),), pool="")

    assert config_warnings(spec_of(virtual=nat), Dialect.FORK_V3, 4, tmp_path) == []
    assert online_cpus() >= 1


def test_defaults_are_not_reported() -> None:
    spec = DirectorSpec(virtual_servers=(PLAIN, replace(PLAIN, syn_proxy=None)))
    assert unsupported_options(spec) == []


def test_each_option_is_reported_once_with_its_virtual_servers() -> None:
    several = tuple(replace(PLAIN, name=str(number), ports=(1024, 2048)) for number in range(7))
    warnings = unsupported_options(DirectorSpec(virtual_servers=(*several, PLAIN)))
    assert warnings == [
        OptionsPassedOver(
            "laddr_ports", "0, 1, 2, 3, 4 and 2 more", "fullnat_lport_min, fullnat_lport_max"
        )
    ]


def test_every_option_has_settings_in_its_place_that_such_kernels_have() -> None:
    warnings = unsupported_options(DirectorSpec(virtual_servers=(ALL, PLAIN)))
    assert [event.option for event in warnings] == [
        "laddr_ports", "syn_proxy_mss", "syn_proxy_wscale", "syn_proxy_timestamp",
        "syn_proxy_sack", "defence_tcp_drop", "defence_udp_drop", "defence_frag_drop",
    ]  # fmt: skip
    assert {event.virtual_servers for event in warnings} == {ALL.name}
    assert {name for event in warnings for name in event.settings.split(", ")} <= SYSCTLS.keys()
