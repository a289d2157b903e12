"""Counters in dumps of the kernel become events and states of servers and services."""

from types import SimpleNamespace

import pytest
from support.ipvs.fake_ipvs import FakeIpvs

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
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.director.services import reply_watch
from lvskeeper.daemon.director.services.reply_watch import ReplyWatch
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events.event import Event
from lvskeeper.units import Address, parse_address

pytestmark = pytest.mark.integration

KEY = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 80)
ONE, TWO = (DestKey(parse_address(f"10.0.0.{number}"), 80) for number in (1, 2))
SYN = 60
UPDATE = 2.0
"""Seconds between two updates of the kernel's counters."""


class Site:
    """A virtual server with two real servers, and the clock."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **fields: object) -> None:
        forward = fields.pop("forward", Forward.NAT)
        servers = tuple(RealServerSpec(one.address, 0, forward) for one in (ONE, TWO))
        self.virtual = VirtualServerSpec("web", (KEY,), "rr", servers, **fields)
        self.kernel = FakeIpvs(MAINLINE)
        destinations = {one: Destination(one, forward) for one in (ONE, TWO)}
        self.kernel.load({KEY: Entry(Service(KEY, "rr"), destinations)})
        self.kernel.traffic = dict.fromkeys((ONE, TWO), (0, 0, 0, 0, 0))
        self.client = IpvsClient(self.kernel.socket, load=lambda: None, sysctls=frozenset)
        self.client.open()
        self.events: list[Event] = []
        self.watched: list[Address] = []
        paths = SimpleNamespace(
            watch=lambda hosts: setattr(self, "watched", list(hosts)),
            filtered=lambda: dict.fromkeys(self.watched, "eth1"),
        )  # the real one would open sockets on this machine
        monkeypatch.setattr(reply_watch, "ReversePathWatch", lambda: paths)
        self.watch = ReplyWatch(self.events.append)
        self.now = 100.0
        self.pace = 0.0
        """Seconds that pass at each look at the clock."""
        monkeypatch.setattr(reply_watch, "time", SimpleNamespace(monotonic=self._monotonic))

    def _monotonic(self) -> float:
        self.now += self.pace
        return self.now

    def count(self, server: DestKey, *added: int) -> None:
        old = self.kernel.traffic[server]
        self.kernel.traffic[server] = tuple(map(sum, zip(old, added, strict=True)))

    async def look(self) -> list[str]:
        """Read the counters, decide, and return the names of the new events."""
        self.now += UPDATE
        self.watch.read(KEY, self.client.dump_destinations(KEY))
        self.events.clear()
        await self.watch.find_silent_servers()
        return [event.NAME for event in self.events]


@pytest.mark.asyncio
async def test_a_server_and_its_service_fall_silent_and_reply_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    site = Site(monkeypatch)
    site.watch.follow(DirectorSpec(virtual_servers=(site.virtual,)))
    assert await site.look() == []
    for _ in range(2):
        site.count(ONE, 1, 2, 0, 2 * SYN, 0)
        site.count(TWO, 1, 5, 5, 500, 5000)
        assert await site.look() == []
    assert await site.look() == ["real_server_silent"], "the other one serves"
    # The real server has the port of the service, so its configured port is 0.
    assert list(site.watch.silent(site.virtual)) == [DestKey(ONE.address, 0)]
    assert [site.watch.filtered_on(server.address) for server in (ONE, TWO)] == ["eth1", ""]
    assert not site.watch.is_silent("web")
    for _ in range(2):
        site.count(ONE, 1, 2, 0, 2 * SYN, 0)
        site.count(TWO, 1, 2, 0, 2 * SYN, 0)
        await site.look()
    assert await site.look() == ["real_server_silent", "virtual_server_silent"]
    assert site.watch.is_silent("web")
    site.count(TWO, 1, 5, 5, 500, 5000)
    assert await site.look() == ["real_server_replies", "virtual_server_replies"]


@pytest.mark.asyncio
async def test_short_answers_are_no_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site(monkeypatch)
    site.watch.follow(DirectorSpec(virtual_servers=(site.virtual,)))
    for _ in range(8):
        site.count(ONE, 4, 20, 20, 1144, 1652)  # as counted for nginx with a page of three bytes
        assert await site.look() == []


@pytest.mark.asyncio
@pytest.mark.parametrize("leaves", ["the virtual server", "the real server"])
async def test_what_returns_to_the_table_is_not_silent(
    monkeypatch: pytest.MonkeyPatch, leaves: str
) -> None:
    site = Site(monkeypatch)
    site.watch.follow(spec := DirectorSpec(virtual_servers=(site.virtual,)))
    for _ in range(4):
        await site.look()
        site.count(ONE, 1, 2, 0, 2 * SYN, 0)
    assert site.watch.silent(site.virtual)
    if leaves == "the virtual server":
        site.watch.follow(DirectorSpec())
        site.watch.follow(spec)
        await site.watch.find_silent_servers()
    else:
        site.now += UPDATE
        site.watch.read(KEY, [])
        await site.look()
    assert not site.watch.silent(site.virtual)


@pytest.mark.asyncio
@pytest.mark.parametrize("shared", [True, False])
async def test_replies_that_take_another_way_are_not_missed(
    monkeypatch: pytest.MonkeyPatch, *, shared: bool
) -> None:
    fields = {"announce": True} if shared else {"forward": Forward.DR}
    site = Site(monkeypatch, **fields)
    sync = StateSyncSpec() if shared else None
    site.watch.follow(DirectorSpec(virtual_servers=(site.virtual,), state_sync=sync))
    for _ in range(6):
        site.count(ONE, 1, 5, 0, 500, 0)
        assert await site.look() == []


@pytest.mark.asyncio
async def test_a_slow_reading_does_not_hide_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site(monkeypatch)
    site.watch.follow(DirectorSpec(virtual_servers=(site.virtual,)))
    site.pace = 0.2
    assert await site.look() == []
    began, site.pace = site.now, 0.0
    found: list[str] = []
    while not found:
        site.count(ONE, 1, 2, 0, 2 * SYN, 0)
        found = await site.look()
        assert site.now - began < 10
    assert "real_server_silent" in found


@pytest.mark.asyncio
async def test_nothing_stays_of_a_removed_service(monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site(monkeypatch)
    site.watch.follow(DirectorSpec(virtual_servers=(site.virtual,)))
    for _ in range(2):
        site.count(ONE, 1, 5, 5, 500, 5000)
        await site.look()
    assert site.watch._replied
    site.watch.follow(DirectorSpec())
    assert not any(kept for kept in vars(site.watch).values() if isinstance(kept, dict))
