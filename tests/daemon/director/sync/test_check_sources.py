"""The addresses that conntrackd leaves out."""

import pytest
from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Source
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.director.sync.check_sources import check_sources
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.units import format_address, parse_address

VIP, SERVER = parse_address("127.0.0.10"), parse_address("127.0.0.21")


def spec(*sources):
    checks = tuple(
        CheckSpec(CheckKind.TCP, SERVER, 80, source=Source(one and parse_address(one)))
        for one in sources
    )
    key = ServiceKey(Family.INET, Protocol.TCP, VIP, 80)
    server = RealServerSpec(SERVER, 80, Forward.NAT, checks=checks)
    virtual = VirtualServerSpec("web", (key,), "rr", (server,))
    return DirectorSpec(virtual_servers=(virtual,), state_sync=StateSyncSpec())


def test_the_kernels_choice_and_bindto_are_left_out():
    assert list(map(format_address, check_sources(spec(None, "127.0.0.3")))) == [
        "127.0.0.1",
        "127.0.0.3",
    ]


@pytest.mark.parametrize("source", ["127.0.0.10", "127.0.0.21", "127.0.0.30"])
def test_an_address_in_clients_connections_is_never_left_out(source):
    assert check_sources(replace(spec(source), moving=(parse_address("127.0.0.30"),))) == ()


def test_the_filter_of_conntrackd_never_overflows():
    assert len(check_sources(spec(*(f"2001:db8::{number}" for number in range(30))))) == 16
