"""Virtual addresses on this host: put there by the quorum, and the reason for checks to rest."""

import asyncio
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import pyroute2
import pytest
from support.daemon.director_site import PORTS, Site, configuration, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.director.addresses import host_addresses as addresses
from lvskeeper.daemon.director.base.state_file import StateFile
from lvskeeper.daemon.director.role import DirectorRole
from lvskeeper.daemon.ipc.channel import Stop
from lvskeeper.daemon.ipc.requests import Withdraw
from lvskeeper.kernel.network.addresses import (
    AddressOutcome,
    Network,
    PlacedAddress,
    add_addresses,
    read_network,
)
from lvskeeper.observe.events.vips import VipBound
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock(skip=False),
]

VIP = "198.51.100.1"
BOUND = "  alpha\n  vip_bind_dev back0"
RESTING = "  ha_suspend"


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link set lo up; ip link add back0 type veth peer back9; ip link set back0 up")
        yield


@pytest.fixture
def kernel() -> FakeIpvs:
    return FakeIpvs(MAINLINE)


def placed(device: str = "back0") -> list[str]:
    """Addresses on a device, with prefix lengths, but for link-local ones."""
    listing = run(f"ip -o address show dev {device} scope global")
    return sorted(re.findall(r"inet6? (\S+)", listing))


def second(port: int) -> str:
    """Another virtual server on the same address."""
    return configuration(port, extra=BOUND).replace(f"{VIP} 80", f"{VIP} 81")


def changes(here: Site) -> list[str]:
    """Return the reported changes of addresses."""
    return [event.change for event in here.events if isinstance(event, VipBound)]


async def rested(here: Site) -> None:
    await here.until(lambda: here.named("checks_rest"))


async def test_the_address_comes_with_the_quorum_and_goes_with_it(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    async with site(kernel, tmp_path) as here:
        await here.applied(configuration(PORTS[0], extra=BOUND))
        assert placed() == []
        async with listening(PORTS[0]):
            await here.until(lambda: placed() == [f"{VIP}/32"])
        await here.until(lambda: placed() == [])
        # The event follows the change
        await here.until(lambda: len(changes(here)) == 2)
        assert changes(here) == ["added", "removed"]


async def test_no_address_is_announced_before_the_checks_confirm_the_quorum(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    text = configuration(PORTS[0], extra="  announce")
    async with site(kernel, tmp_path) as here:
        await here.applied(text)
        await here.until(lambda: here.named("probe_failed"))
        assert placed("lo") == []
        async with listening(PORTS[0]):
            await here.until(lambda: placed("lo") == [f"{VIP}/32"])
            await here.until(lambda: here.named("vip_bound"))
            await here.gone()
    # Nothing listens now, and no check of the next director has ended yet.
    async with site(kernel, tmp_path) as here:
        await here.applied(text)
        assert not here.named("vip_bound")
        await here.until(lambda: placed("lo") == [])


async def test_before_a_stop_the_address_goes_and_the_service_stays(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    async with site(kernel, tmp_path) as here, listening(PORTS[0], PORTS[1]) as servers:
        await here.applied(configuration(PORTS[0], PORTS[1], extra="  announce"))
        await here.until(lambda: placed("lo") == [f"{VIP}/32"])
        await here.until(lambda: here.destinations() == [PORTS[0], PORTS[1]])
        assert bytes((await here.question(Withdraw())).body) == b"1"
        assert placed("lo") == []
        # Routers may send for some seconds more.
        assert run(f"ip route get {VIP}").startswith(f"local {VIP}")
        assert bytes((await here.question(Withdraw())).body) == b"0"
        servers[PORTS[0]].close()
        await here.until(lambda: here.destinations() == [PORTS[1]])
        assert placed("lo") == []
        await here.query(Stop(remove=True))
    assert "local" not in run(f"ip route get {VIP} 2>&1 || true")


async def test_the_address_comes_even_where_that_cannot_be_noted(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    (tmp_path / f".director.json.{os.getpid()}").mkdir()  # where the draft would be
    async with site(kernel, tmp_path) as here, listening(PORTS[0]):
        await here.applied(configuration(PORTS[0], extra=BOUND))
        await here.until(lambda: placed() == [f"{VIP}/32"])
        assert len(here.named("upkeep_failed")) == 1


async def test_two_virtual_servers_hold_one_address(kernel: FakeIpvs, tmp_path: Path) -> None:
    text = configuration(PORTS[0], extra=BOUND) + second(PORTS[1])
    async with site(kernel, tmp_path) as here:
        await here.applied(text)
        async with listening(PORTS[1]) as servers:
            await here.until(lambda: placed() == [f"{VIP}/32"])
            async with listening(PORTS[0]):
                await here.until(lambda: len(here.named("quorum_gained")) == 2)
            await here.until(lambda: len(here.named("quorum_lost")) == 1)
            assert placed() == [f"{VIP}/32"]
            servers[PORTS[1]].close()
            await here.until(lambda: placed() == [])
            await here.until(lambda: len(changes(here)) == 2)
        assert changes(here) == ["added", "removed"]


async def test_ipv6_is_no_source_of_our_own_connections(kernel: FakeIpvs, tmp_path: Path) -> None:
    text = configuration(PORTS[0], extra="  vip_bind_dev back0", vip="2001:db8::1")
    text = re.sub(r"TCP_CHECK \{", "MISC_CHECK {\n      misc_path /bin/true", text)
    async with site(kernel, tmp_path) as here:
        await here.applied(text.replace("127.0.0.1", "::1"))
        assert placed() == ["2001:db8::1/128"]
        assert "deprecated" in run("ip address show dev back0")


async def test_what_others_remove_comes_back_and_what_others_put_there_stays(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    run(f"ip address add {VIP}/24 dev back0")
    async with site(kernel, tmp_path) as here, listening(PORTS[0]):
        text = configuration(PORTS[0], extra=BOUND)
        await here.applied(text)
        await here.until(lambda: here.named("quorum_gained"))
        await here.applied("global_defs {\n}\n" + configuration(PORTS[0]))
        assert placed() == [f"{VIP}/24"]
        await here.applied(text)
        run("ip address flush dev back0")
        await here.until(lambda: placed() == [f"{VIP}/32"])
        run("ip address flush dev back0")
        await here.until(lambda: placed() == [f"{VIP}/32"])
        await here.until(lambda: changes(here)[-1] == "restored")
        await here.query(Stop(remove=True))
    assert placed() == []


async def test_a_reload_moves_it_and_a_successor_keeps_it(kernel: FakeIpvs, tmp_path: Path) -> None:
    run("ip link add back1 type veth peer back8; ip link set back1 up")
    text = configuration(PORTS[0], extra=BOUND)
    async with listening(PORTS[0]):
        async with site(kernel, tmp_path) as here:
            await here.applied(text)
            await here.until(lambda: placed() == [f"{VIP}/32"])
            await here.applied(text.replace("back0", "back1"))
            assert (placed(), placed("back1")) == ([], [f"{VIP}/32"])
            await here.gone()
        assert placed("back1") == [f"{VIP}/32"]
        async with site(kernel, tmp_path) as here:
            await here.applied(text.replace("back0", "back1"))
            assert placed("back1") == [f"{VIP}/32"]
            assert not here.named("vip_bound")
            await here.applied(configuration(PORTS[0]))
            assert placed("back1") == []
    assert StateFile(tmp_path).load().vips == ()


async def test_an_address_added_at_the_moment_of_a_kill_is_known_to_the_next_director(
    kernel: FakeIpvs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text, note = configuration(PORTS[0], extra=BOUND), tmp_path / "director.json"
    at_the_kill: list[bytes] = []

    async def put(places: Iterable[PlacedAddress]) -> AddressOutcome:
        outcome = await add_addresses(places)
        at_the_kill.append(note.read_bytes())
        return outcome

    async with site(kernel, tmp_path) as here, listening(PORTS[0]):
        monkeypatch.setattr(addresses, "add_addresses", put)
        await here.applied(text)
        await here.until(lambda: at_the_kill)
        await here.gone()
    monkeypatch.undo()
    note.write_bytes(at_the_kill[0])
    async with site(kernel, tmp_path) as here:
        await here.applied(text)
        await here.until(lambda: placed() == [])


async def test_a_change_while_the_addresses_are_read_counts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    run(f"ip address add {VIP}/32 dev lo")

    async def read_and_be_late() -> Network:
        found = await read_network()
        run(f"ip address del {VIP}/32 dev lo")
        return found

    host = addresses.HostAddresses()
    with monkeypatch.context() as patched:
        patched.setattr(addresses, "read_network", read_and_be_late)
        await host.refresh()
    assert host.has(parse_address(VIP))
    await asyncio.wait_for(host.changed(), 10)
    await host.refresh()
    assert not host.has(parse_address(VIP))
    host.close()


async def test_a_missing_device_is_reported_once_and_used_when_it_appears(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    async with site(kernel, tmp_path) as here, listening(PORTS[0]):
        await here.applied(configuration(PORTS[0], extra=BOUND.replace("back0", "later")))
        await here.until(lambda: here.named("vip_bind_failed"))
        run("ip link add later type veth peer back7")
        await here.until(lambda: placed("later") == [f"{VIP}/32"])
        assert len(here.named("vip_bind_failed")) == 1


async def test_a_stop_that_keeps_keeps_it(kernel: FakeIpvs, tmp_path: Path) -> None:
    head = "global_defs {\n  lvs_keep_on_stop\n}"
    async with site(kernel, tmp_path) as here, listening(PORTS[0]):
        await here.applied(configuration(PORTS[0], head=head, extra=BOUND))
        await here.until(lambda: placed() == [f"{VIP}/32"])
        await here.query(Stop(remove=True))
    assert placed() == [f"{VIP}/32"]


async def test_checks_rest_while_the_address_is_elsewhere(kernel: FakeIpvs, tmp_path: Path) -> None:
    async with site(kernel, tmp_path) as here:
        await here.applied(configuration(PORTS[0], extra=RESTING))
        await rested(here)
        run(f"ip address add {VIP}/32 dev lo")
        await here.until(lambda: here.named("real_server_down"))
        run(f"ip address del {VIP}/32 dev lo")
        await here.until(lambda: len(here.named("checks_rest")) == 3)
        async with listening(PORTS[0]):
            run(f"ip address add {VIP}/32 dev back0")
            await here.until(lambda: here.named("real_server_up"))


async def test_a_group_is_checked_while_one_of_its_addresses_is_here(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    group = "virtual_server_group both {\n  198.51.100.1 80\n  198.51.100.2 80\n}"
    text = configuration(PORTS[0], head=group, extra=RESTING)
    text = text.replace("virtual_server 198.51.100.1 80", "virtual_server group both")
    run("ip address add 198.51.100.2/32 dev lo")
    async with site(kernel, tmp_path) as here:
        await here.applied(text)
        await here.until(lambda: here.named("real_server_down"))
        run("ip address del 198.51.100.2/32 dev lo")
        await rested(here)
        async with listening(PORTS[0]):
            run("ip address add 198.51.100.1/32 dev lo")
            await here.until(lambda: here.named("real_server_up"))


async def test_a_mark_has_no_address_to_wait_for(kernel: FakeIpvs, tmp_path: Path) -> None:
    text = configuration(PORTS[0], extra=RESTING)
    async with site(kernel, tmp_path) as here:
        await here.applied(text.replace(f"virtual_server {VIP} 80", "virtual_server fwmark 7"))
        await here.until(lambda: here.named("real_server_down"))
        assert not here.named("checks_rest")


async def test_a_reload_that_no_longer_suspends_lets_checks_go_on(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    async with site(kernel, tmp_path) as here:
        await here.applied(configuration(PORTS[0], extra=RESTING))
        await rested(here)
        assert not here.named("real_server_down")
        await here.applied(configuration(PORTS[0]))
        await here.until(lambda: here.named("real_server_down"))


async def test_a_reload_that_ends_a_long_pause_reports_no_check_as_silent(
    kernel: FakeIpvs, tmp_path: Path
) -> None:
    drop = "tcp dport 8091 drop"  # so that the first probe takes longer than a look at all checks
    run(f"nft 'table inet t {{ chain c {{ type filter hook input priority 0; {drop}; }}; }}'")
    text = configuration(PORTS[0]).replace("connect_timeout 0.2", "connect_timeout 0.3")
    async with site(kernel, tmp_path) as here:
        await here.applied(text.replace("lb_kind", f"{RESTING}\nlb_kind"))
        await rested(here)
        assert isinstance(here.director, DirectorRole)
        (virtual,) = here.director._reconciler.virtual_servers
        ((_, checker),) = virtual.pool.checkers
        checker.updated -= 60.0
        await here.applied(text)
        await here.until(lambda: here.named("real_server_down"))
        assert not here.named("check_unknown")


async def test_a_director_that_needs_no_address_does_not_load_pyroute2(
    kernel: FakeIpvs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loads: list[str] = []

    class Watched:
        """The first use of a name would import the library."""

        def __getattr__(self, name):
            loads.append(name)
            return getattr(pyroute2, name)

    for module in ("netlink.iproute", "network.addresses"):
        monkeypatch.setattr(f"lvskeeper.kernel.{module}.pyroute2", Watched())
    monkeypatch.setattr("lvskeeper.daemon.director.upkeep.SLOW_TURN_INTERVAL", 0.02)
    async with site(kernel, tmp_path) as here, listening(PORTS[0]):
        await here.applied(configuration(PORTS[0]))
        assert isinstance(here.director, DirectorRole)
        turns = here.director._upkeep.rounds + 3
        await here.until(lambda: here.director._upkeep.rounds >= turns)
        assert not loads
        await here.applied(configuration(PORTS[0], extra=BOUND))
        assert loads
        await here.gone()
