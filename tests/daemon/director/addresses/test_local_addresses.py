"""LIPs on real devices, with real connections through them; nft stands in for IPVS."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
from support.networks.fullnat_net import DIRECTOR, OTHER_LIP4, SERVER4, STAND_IN, VIP4, Network, run

from lvskeeper.daemon.director.addresses import local_addresses as addresses
from lvskeeper.daemon.director.addresses.host_addresses import HostAddresses
from lvskeeper.daemon.director.addresses.local_addresses import LocalAddresses
from lvskeeper.daemon.specs.director import LocalAddressSpec, PoolSpec
from lvskeeper.kernel.network.addresses import read_network
from lvskeeper.observe.events import fullnat as events
from lvskeeper.observe.events.event import Event
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

LIP, SPARE = "10.0.0.30", "10.0.0.31"
SOURCES = f"""
table inet sources {{
  chain post {{ type nat hook postrouting priority srcnat;
    ip daddr {SERVER4} snat ip to {LIP}
  }}
}}
"""


def pool(*lips: str, device: str = "back") -> list[PoolSpec]:
    return [PoolSpec("lips", tuple(LocalAddressSpec(parse_address(lip), device) for lip in lips))]


class Site:
    """A keeper in the director's namespace, and what it said."""

    def __init__(self, net: Network) -> None:
        self.net = net
        self.events: list[Event] = []
        self.runner = asyncio.Runner()
        self.host = HostAddresses()
        self.keeper = LocalAddresses(self.events.append, self.host, ())

    def do[Result](self, work: Callable[[], Awaitable[Result]]) -> Result:
        async def main() -> Result:
            return await work()

        with self.net.inside(DIRECTOR):
            return self.runner.run(main())

    def restart(self) -> None:
        self.keeper = LocalAddresses(self.events.append, self.host, self.keeper.owned)

    def close(self) -> None:
        async def close() -> None:
            self.host.close()

        self.do(close)
        self.runner.close()

    def have(self, pools: list[PoolSpec], *, countable: bool = True) -> None:
        async def work() -> None:
            await self.keeper.add(pools)
            await self.keeper.release_others(pools, countable=countable)

        self.do(work)

    def look(self) -> None:
        self.do(self.keeper.remove_unused)

    def has(self, lip: str, device: str = "back") -> bool:
        return (parse_address(lip), device) in self.do(read_network).placed()

    def reported(self) -> list[Event]:
        reported, self.events[:] = list(self.events), []
        return reported


@pytest.fixture
def site() -> Iterator[Site]:
    with Network() as net:
        with net.inside(DIRECTOR):
            run("nft -f -", data=STAND_IN + SOURCES)
            for state in ("time_wait", "last_ack", "close"):
                path = f"/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_{state}"
                Path(path).write_text("1", encoding="ascii")
        here = Site(net)
        yield here
        here.close()


def added(lip: str, device: str = "back") -> Event:
    return events.LocalAddressChanged(lip, device, "added")


def removed(lip: str, device: str = "back") -> Event:
    return events.LocalAddressChanged(lip, device, "removed")


def leaving(lip: str, connections: str, limit: str = "60 min 0 s") -> Event:
    return events.LocalAddressLeaving(lip, "back", connections, limit)


def test_a_lip_that_leaves_stays_until_its_last_connection_has_ended(site: Site) -> None:
    site.have(pool(LIP))
    connection = site.net.connect(VIP4)
    assert connection.query() == LIP

    site.have(pool(SPARE))
    site.look()
    site.look()

    assert site.reported() == [added(LIP), added(SPARE), leaving(LIP, "1")]
    run(f"ip -n {site.net.name('server')} neigh flush all")  # it has to ask for the LIP again
    assert connection.query() == LIP
    connection.close()
    while site.has(LIP):
        site.look()
    assert site.reported() == [removed(LIP)]
    assert [item.address for item in site.keeper.owned] == [parse_address(SPARE)]


def test_a_lip_without_connections_goes_with_the_first_look(site: Site) -> None:
    site.have(pool(LIP, SPARE))

    site.have(pool(LIP))
    assert site.has(SPARE)
    site.look()

    assert not site.has(SPARE)
    assert site.has(LIP)
    assert site.reported() == [added(LIP), added(SPARE), removed(SPARE)]


def test_a_lip_that_waited_too_long_is_removed_with_a_warning(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(addresses, "DRAIN_TIMEOUT", 0.0)
    site.have(pool(LIP))
    site.net.connect(VIP4).query()

    site.have([])
    site.look()
    assert site.has(LIP)
    site.look()

    assert not site.has(LIP)
    cut = events.LocalAddressCut(LIP, "back")
    assert site.reported() == [added(LIP), leaving(LIP, "1", "0.0 ms"), cut, removed(LIP)]


def test_a_lip_that_is_wanted_again_stays(site: Site) -> None:
    site.have(pool(LIP))
    connection = site.net.connect(VIP4)
    connection.query()

    site.have([])
    site.look()
    site.have(pool(LIP))
    connection.close()
    site.look()

    assert site.has(LIP)
    assert site.reported() == [added(LIP), leaving(LIP, "1")]


def test_a_lip_goes_on_leaving_after_a_restart(site: Site) -> None:
    site.have(pool(LIP))
    site.net.connect(VIP4).query()
    site.have([])
    site.look()
    site.reported()

    site.restart()
    site.have([])
    site.look()

    assert site.has(LIP)
    assert site.reported() == [leaving(LIP, "1")]


def test_many_leave_in_turns_of_some(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(addresses, "MAX_COUNTS_PER_TURN", 1)
    site.have(pool(LIP, SPARE))
    site.net.connect(VIP4).query()

    site.have([])
    site.look()  # the first one stays, and is the last from now on
    site.look()

    assert site.has(LIP)
    assert not site.has(SPARE)


def test_where_connections_cannot_be_counted_a_lip_waits_some_time(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(addresses, "UNCOUNTED_DRAIN_TIMEOUT", 0.0)
    site.have(pool(LIP), countable=False)

    site.have([], countable=False)
    site.look()
    assert site.has(LIP)
    site.look()

    assert not site.has(LIP)
    assert site.reported() == [added(LIP), leaving(LIP, "unknown", "0.0 ms"), removed(LIP)]


def test_a_lip_that_was_there_before_is_never_removed(site: Site) -> None:
    site.have(pool(OTHER_LIP4))

    site.have([])
    site.look()
    site.do(site.keeper.remove_all)

    assert site.has(OTHER_LIP4)
    assert site.reported() == []


def test_a_lip_that_moves_leaves_its_old_device_at_once(site: Site) -> None:
    site.have(pool(LIP))

    site.have(pool(LIP, device="lo"))

    assert site.has(LIP, "lo")
    assert not site.has(LIP)
    assert site.reported() == [added(LIP), added(LIP, "lo"), removed(LIP)]


def test_a_lip_that_a_pool_has_without_its_device_now_stays(site: Site) -> None:
    site.have(pool(LIP))

    site.have(pool(LIP, device=""))
    site.look()
    assert site.has(LIP)
    site.have([])
    site.look()

    assert not site.has(LIP)


def test_a_stop_removes_all_at_once(site: Site) -> None:
    site.have(pool(LIP, SPARE))
    site.net.connect(VIP4).query()
    site.have(pool(SPARE))
    site.look()

    site.do(site.keeper.remove_all)

    assert not site.has(LIP)
    assert not site.has(SPARE)
    assert site.keeper.owned == ()
