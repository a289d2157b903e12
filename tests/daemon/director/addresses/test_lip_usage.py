"""The watch over pools, with a kernel's IPVS in memory and real connection tracking."""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.daemon.lone_component import director_for
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.fullnat.capacity import TRIES, Room, Snapshot, State
from lvskeeper.core.ipvs.desired import render_entry
from lvskeeper.core.ipvs.dialect import FORK_V2, MAINLINE, Traits
from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.core.ipvs.types import DestKey, Entry, Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.director.addresses.lip_usage import LipUsageMonitor
from lvskeeper.daemon.director.base.conntrack_size import wanted_entries
from lvskeeper.daemon.director.base.desired_ipvs import entries, local_pools, make_pool
from lvskeeper.daemon.director.base.lip_demand import places_of, rooms_of
from lvskeeper.daemon.planning.notes import notes
from lvskeeper.daemon.specs.director import (
    DirectorSpec,
    LocalAddressSpec,
    PoolSpec,
    Ports,
    RealServerSpec,
    VirtualServerSpec,
)
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events import fullnat as events
from lvskeeper.observe.events.event import Event
from lvskeeper.units import format_address, parse_address

LIPS = tuple(parse_address(f"10.9.0.{number}") for number in (1, 2))
SERVERS = tuple(parse_address(f"10.0.0.{number}") for number in (1, 2))
FIRST, SECOND = (DestKey(server, 80) for server in SERVERS)
POOL = PoolSpec("lips", tuple(map(LocalAddressSpec, LIPS)))


def virtual(
    vport: int,
    *,
    ports: Ports | None = (5000, 5999),
    forward: Forward = Forward.FULLNAT,
    rport: int = 80,
) -> VirtualServerSpec:
    key = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), vport)
    servers = tuple(RealServerSpec(server, rport, forward) for server in SERVERS)
    pool = "lips" if forward is Forward.FULLNAT else ""
    return VirtualServerSpec(f"tcp {vport}", (key,), "rr", servers, pool=pool, ports=ports)


def spec(*virtual_servers: VirtualServerSpec) -> DirectorSpec:
    return DirectorSpec(virtual_servers=virtual_servers, pools=(POOL,))


class Site:
    """A kernel that has the services of a specification, and the watch over it."""

    def __init__(self, of: DirectorSpec, traits: Traits = MAINLINE) -> None:
        self.spec = of
        self.kernel = FakeIpvs(traits)
        self.client = IpvsClient(self.kernel.socket, load=lambda: None, sysctls=self.kernel.sysctls)
        self.client.open()
        table: dict[ServiceKey, Entry] = {}
        lips = local_pools(of)[POOL.name]
        for item in of.virtual_servers:
            pool = make_pool(item, 0.0)
            pool.start()
            for key, entry in entries(item, pool.serving(), lips).items():
                table[key] = render_entry(entry, traits)
        self.kernel.load(table)
        self.events: list[Event] = []
        self.watch = LipUsageMonitor(director_for(self.events.append))

    def look(self, **active: int) -> list[Event]:
        self.watch._counted_at = 0.0  # so that the next count of the ports is due
        # The kernel in memory gives every destination eight that are inactive, in each service.
        self.kernel.active = {FIRST: active["first"], SECOND: active["second"]}
        self.events.clear()
        vars(self.watch._director).update(spec=self.spec, client=self.client)
        asyncio.run(self.watch.poll())
        asyncio.run(self.watch.close())  # the next look opens it again
        # conntrack does not know the connections of a kernel in memory.
        return [event for event in self.events if not isinstance(event, events.ConntrackLost)]


def hold_ports(ports: range, server: DestKey = FIRST, lips=LIPS) -> None:
    """Let conntrack have connections to *server* from these *ports* of each LIP."""
    lines = (
        f"-I -p tcp -s 192.0.2.{lip[-1]} -d 198.51.100.{server.address[-1]} --sport {port} "
        f"--dport 80 --src-nat {format_address(lip)} --dst-nat {format_address(server.address)} "
        "--state ESTABLISHED -t 900\n"
        for lip in lips
        for port in ports
    )
    subprocess.run(["conntrack", "-R", "-"], input="".join(lines), text=True, check=True)


@pytest.fixture
def _inside() -> Iterator[None]:
    with empty_namespace():
        yield


pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.usefixtures("_inside")]


def test_untracked_connections_are_reported_once() -> None:
    site = Site(spec(virtual(80)))
    site.look(first=600, second=10)
    assert site.events == [events.ConntrackLost(0, 600 + 10)]
    site.look(first=600, second=10)
    assert site.events == []


def test_connections_that_a_peer_has_sent_do_not_count_as_lost() -> None:
    """IPVS's sync daemon counts them, and connection tracking of a backup never had them."""
    site = Site(spec(virtual(80)))
    site.client.start_daemon(SyncDaemon(SyncState.BACKUP, "eth0"))
    site.look(first=600, second=10)
    assert site.events == []
    # Taking over is no flush either.
    site.client.stop_daemon(SyncState.BACKUP)
    site.look(first=600, second=10)
    assert site.events == []


def test_the_ports_of_all_services_of_a_pool_count_together() -> None:
    site = Site(spec(virtual(80), virtual(443)))
    hold_ports(range(5000, 5600))
    assert site.look(first=300, second=10) == []

    hold_ports(range(5600, 5880), lips=LIPS[:1])
    nearly = events.PoolNearlyFull("lips", "tcp 10.0.0.1:80", 880 + 600, 2000, "88%")
    assert site.look(first=740, second=10) == [nearly]
    assert site.look(first=740, second=10) == []

    run("conntrack -F")
    hold_ports(range(5000, 5140))
    relieved = events.PoolRelieved("lips", "nearly full", "tcp 10.0.0.1:80", 280, 2000, "14%", 0)
    assert site.look(first=140, second=10) == [relieved]


def test_connections_that_ipvs_keeps_without_a_port_do_not_count() -> None:
    site = Site(spec(virtual(80)))
    hold_ports(range(5000, 5150))
    assert site.look(first=2400, second=0) == []
    (use,) = site.watch._exhaustion.snapshot.pools
    assert (use.connections, use.worst.share) == (300, 0.15)


def test_ranges_of_their_own_are_judged_apart() -> None:
    site = Site(spec(virtual(80), virtual(443, ports=(6000, 6999))))
    hold_ports(range(5500, 6500))
    hold_ports(range(5000, 5010), SECOND)

    assert site.look(first=1000, second=10) == []
    (use,) = site.watch._exhaustion.snapshot.pools
    assert (use.connections, use.worst.share, use.state) == (2020, 0.5, State.ROOMY)


def test_the_snapshot_has_connection_tracking() -> None:
    site = Site(spec(virtual(80)))
    site.look(first=1, second=1)
    assert site.watch._exhaustion.snapshot.conntrack is not None
    assert site.watch._exhaustion.snapshot.conntrack.limit > 0


def test_what_was_found_is_forgotten_with_the_last_fullnat_service() -> None:
    """No further look would update the figures, so they would stay for ever."""
    site = Site(spec(virtual(80)))
    site.look(first=1, second=1)
    site.spec = spec(virtual(80, forward=Forward.NAT))
    for _ in range(2):
        site.look(first=1, second=1)
    assert site.watch._exhaustion.snapshot == Snapshot()


def test_without_fullnat_nothing_is_looked_at() -> None:
    site = Site(spec(virtual(80, forward=Forward.NAT)))
    assert site.look(first=9_999, second=0) == []
    assert site.watch._exhaustion.snapshot == Snapshot()


def test_a_kernel_with_fullnat_is_judged_by_its_local_addresses() -> None:
    site = Site(spec(virtual(80)), FORK_V2)
    site.kernel.locals_counted = {LIPS[0]: (0, 600), LIPS[1]: (0, 200)}
    assert site.look(first=792, second=0) == []
    (use,) = site.watch._exhaustion.snapshot.pools
    assert use.worst.leaning == 0.75

    site.kernel.locals_counted = {LIPS[0]: (3 * TRIES, 600), LIPS[1]: (0, 200)}
    (exhausted,) = site.look(first=792, second=0)
    assert isinstance(exhausted, events.PoolExhausted)
    assert exhausted.failures == 3


def test_a_removed_virtual_server_ends_the_alarm() -> None:
    site = Site(spec(virtual(80)))
    hold_ports(range(5000, 5950))
    assert len(site.look(first=1900, second=0)) == 1
    site.spec = spec()
    (relieved,) = site.look(first=1900, second=0)
    assert isinstance(relieved, events.PoolRelieved)
    assert site.look(first=1900, second=0) == []


def test_rooms_of_a_configuration() -> None:
    both = spec(virtual(80), virtual(443), virtual(81, ports=None, rport=0))
    assert rooms_of(both) == [
        Room("lips", Family.INET, 1024, 65535, 2, 2),
        Room("lips", Family.INET, 5000, 5999, 2, 2),
    ]
    assert 2 * 2 * (64512 + 1000) >= wanted_entries(both) > 0
    with_nat = spec(virtual(80), virtual(81, forward=Forward.NAT))
    assert wanted_entries(with_nat) > wanted_entries(spec(virtual(80))) == 4000


def test_a_service_of_all_ports_has_no_room_to_be_judged() -> None:
    assert places_of(spec(virtual(0, rport=0))) == {}
    assert rooms_of(spec(virtual(0, rport=0))) == []


def test_a_plan_notes_what_pools_can_carry_and_what_connection_tracking_cannot(
    tmp_path: Path,
) -> None:
    limit = tmp_path / "net" / "netfilter" / "nf_conntrack_max"
    limit.parent.mkdir(parents=True)
    limit.write_text("3000")
    assert len(notes(spec(virtual(80)), native=False, moving=LIPS, root=tmp_path)) == 1
    limit.chmod(0o444)  # as in a container
    here = spec(virtual(80))
    room = (
        "pool lips has room for 2000 connections to each real server, and 4000 to all 2 "
        "(2 local addresses x 1000 ports, 5000-5999)"
    )
    below = (
        "net.netfilter.nf_conntrack_max will be 3000, below the 4000 connections that the pools "
        "can carry; lvskeeper may not raise it to 4000"
    )
    away = (
        "pool lips: 10.9.0.1 and 1 more are on no interface: the real servers need a route there "
        "through this director"
    )
    assert notes(here, native=False, root=tmp_path) == [room, below, away]
    assert notes(here, native=False, moving=LIPS, root=tmp_path) == [room, below]

    limit.write_text("4000")
    for lip in LIPS:
        run(f"ip addr add {format_address(lip)} dev lo")
    assert notes(here, native=False, root=tmp_path) == [room]
    assert "5000-65535)" in notes(here, native=True, root=tmp_path)[0]
    ranged = replace(here, sysctls=(("fullnat_lport_min", 6000), ("fullnat_lport_max", 6999)))
    assert "6000-6999)" in notes(ranged, native=True, root=tmp_path)[0]
    assert notes(ranged, native=True, root=tmp_path)[1].startswith("laddr_ports of ")
