"""What the daemon reads from the kernel for a snapshot: real addresses, and counters."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace, run
from support.observe.incidents import SITE, Incident

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Entry,
    Family,
    Forward,
    Protocol,
    Service,
    ServiceKey,
)
from lvskeeper.daemon.control.kernel_reader import KernelReader
from lvskeeper.daemon.runtime.address_places import devices_of
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.views.director import TrafficView
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.asyncio]

VIP, SECOND = "192.0.2.100", "192.0.2.101"
SERVER = "198.51.100.1:8080"

NO_FILES = Path("/nonexistent")


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link add front0 type veth peer front1; ip link set front0 up")
        yield


def kernel() -> FakeIpvs:
    made = FakeIpvs(MAINLINE)
    key = ServiceKey(Family.INET, Protocol.TCP, parse_address(VIP), 80)
    server = DestKey(parse_address("198.51.100.1"), 8080)
    made.load({key: Entry(Service(key, "wrr"), {server: Destination(server, Forward.NAT)})})
    return made


async def seen(*, with_ipvs: bool = True) -> Snapshot:
    """Return a snapshot of a master as the control socket sends it."""
    it = Incident()
    it.script("chk", well=True)
    it.wait(12)
    it.devices, _ = devices_of([VIP, SECOND])
    ipvs = kernel() if with_ipvs else FakeIpvs(MAINLINE)

    def client() -> IpvsClient:
        return IpvsClient(ipvs.socket, load=lambda: None, sysctls=ipvs.sysctls)

    body = msgspec.json.encode(await it.snapshot(traffic={}))
    return await KernelReader(NO_FILES, client).complete(body)


async def test_addresses_are_where_the_kernel_has_them() -> None:
    run(f"ip addr add {VIP}/24 dev front0; ip addr add {VIP}/32 dev lo")
    snapshot = await seen()
    assert snapshot.router is not None
    assert snapshot.director is not None
    assert snapshot.router.instances[0].devices == {VIP: "lo, front0"}
    assert snapshot.director.virtual_servers[0].devices == {VIP: "lo, front0"}
    assert snapshot.mismatches == (
        f"VRRP instance one is MASTER, but the kernel does not have {SECOND}",
    )


async def test_virtual_servers_that_no_client_reaches_are_named_in_one_line() -> None:
    it = Incident(SITE[SITE.index("virtual_server ") :])
    it.devices, _ = devices_of([VIP])
    snapshot = await it.snapshot()
    (mismatch,) = snapshot.mismatches
    assert mismatch.startswith(
        f"clients cannot reach tcp {VIP}:80: this machine does not have {VIP},"
    )


async def test_a_local_route_gives_a_whole_network_to_this_machine() -> None:
    run("ip route add local 192.0.2.0/24 dev lo")
    snapshot = await seen()
    assert snapshot.router is not None
    assert snapshot.router.instances[0].devices == {VIP: "local route", SECOND: "local route"}
    assert snapshot.mismatches == ()


async def test_real_servers_have_the_counters_of_the_kernel() -> None:
    snapshot = await seen()
    assert snapshot.director is not None
    first, second = snapshot.director.virtual_servers[0].servers
    assert (first.name, second.traffic) == (SERVER, None)
    assert first.traffic is not None
    assert first.traffic == TrafficView(
        active=7, inactive=8, connections=1, packets_in=2, packets_out=3, bytes_in=4, bytes_out=5
    )


async def test_without_ip_vs_there_are_no_counters() -> None:
    run("true")
    snapshot = await seen(with_ipvs=False)
    assert snapshot.director is not None
    assert [one.traffic for one in snapshot.director.virtual_servers[0].servers] == [None, None]
