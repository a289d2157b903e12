"""What the keeper of the table sends, and in what order, seen by its bytes."""

import asyncio
from collections import Counter
from contextlib import AbstractContextManager, nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from support.ipvs.big_table import big_table
from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.strategies import KEYS

from lvskeeper.core.ipvs.codec.encode import Command
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.ipvs.operation import AddService, DelDest, DelService, SetDest
from lvskeeper.core.ipvs.types import SCHEDULERS, Destination, DestKey, Entry, Forward, Service
from lvskeeper.daemon.director.services import ipvs_table
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.runtime import time_slice
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events.event import Event
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]

KEY = DestKey(parse_address("198.51.100.1"), 8080)
SERVICES = [Service(KEYS[0], "rr"), Service(KEYS[2], "rr")]
SERVER = Destination(KEY, Forward.NAT)
WANTED = {service.key: Entry(service, {KEY: SERVER}) for service in SERVICES}


class Site:
    """A table in memory with its keeper."""

    def __init__(self, reject_filter: AbstractContextManager[object] | None = None) -> None:
        self.kernel = FakeIpvs(MAINLINE)
        self.events: list[Event] = []
        client = IpvsClient(self.kernel.socket, load=lambda: None, sysctls=self.kernel.sysctls)
        client.open()
        self.keeper = IpvsTable(client, self.events.append, reject_filter or nullcontext())

    def named(self, name: str) -> list[Event]:
        return [event for event in self.events if name == event.NAME]


class FilterLog:
    """Records after which kernel writes the reject filter began and ended."""

    def __init__(self) -> None:
        self.kernel: FakeIpvs | None = None
        self.ends: list[int] = []

    def __enter__(self) -> None:
        assert self.kernel
        self.ends.append(len(self.kernel.writes))

    def __exit__(self, *_: object) -> None:
        assert self.kernel
        self.ends.append(len(self.kernel.writes))


async def test_schedulers_are_changed_last_and_under_the_reject_filter() -> None:
    entries = FilterLog()
    site = Site(entries)
    entries.kernel = site.kernel
    for scheduler, weight in (("rr", 1), ("rr", 2), ("wrr", 3)):
        wanted = Destination(KEY, Forward.NAT, weight)
        site.keeper.want({
            service.key: Entry(replace(service, scheduler=scheduler), {KEY: wanted})
            for service in SERVICES
        })  # fmt: skip
        site.kernel.writes.clear()
        assert not (await site.keeper.sync()).refused
    assert site.kernel.writes == [Command.SET_DEST] * 2 + [Command.SET_SERVICE] * 2
    assert entries.ends == [2, 4]


async def test_our_own_wish_is_no_drift() -> None:
    site = Site()
    site.keeper.want(WANTED)
    await site.keeper.check_drift()
    assert not site.kernel.writes
    await site.keeper.sync()
    assert site.kernel.table.keys() == WANTED.keys()
    site.keeper.forget([KEYS[0]])
    await site.keeper.check_drift()
    assert site.kernel.table.keys() == WANTED.keys()
    assert not site.keeper.repairs


async def test_a_dump_that_lacks_services_changes_nothing() -> None:
    site = Site()
    site.keeper.want(WANTED)
    await site.keeper.sync()
    site.kernel.writes.clear()
    site.kernel.left_out = set(WANTED)
    await site.keeper.check_drift()
    assert (await site.keeper.sync()).operations == 0
    assert (await site.keeper.read(set(WANTED))) == site.kernel.table
    assert not site.kernel.writes
    assert not site.keeper.repairs


async def test_the_cost_of_a_change_does_not_follow_the_size_of_the_table() -> None:
    site = Site()
    table = big_table(100, 2)
    site.keeper.want(table)
    await site.keeper.sync()
    first, *_, other = table
    changed = {
        key: replace(table[key], service=replace(table[key].service, scheduler="sed"))
        for key in (first, other)
    }
    site.kernel.load({**table, other: changed[other]})
    site.keeper.want({first: changed[first]})
    before = site.kernel.answered
    outcome = await site.keeper.sync()
    assert outcome.operations == 2, "one is the repair of a change by another program"
    assert site.kernel.answered - before < 10
    assert site.kernel.table == {**table, first: changed[first]}


async def test_a_service_that_a_dump_lacks_is_still_removed() -> None:
    site = Site()
    site.keeper.want(WANTED)
    await site.keeper.sync()
    site.kernel.left_out = {KEYS[0]}
    site.keeper.forget([KEYS[0]])
    await site.keeper.sync()
    assert site.kernel.table.keys() == {KEYS[2]}
    assert site.keeper.owned == {KEYS[2]}


async def test_a_refused_service_is_retried_after_a_pause_or_with_a_reload() -> None:
    site = Site()
    site.kernel.schedulers = frozenset({"wlc"})
    site.keeper.want(WANTED)
    assert (await site.keeper.sync()).refused == 4
    tries = site.kernel.writes.count(Command.NEW_SERVICE)
    assert tries == 2, "once each"
    for _ in range(5):
        await site.keeper.check_drift()
        await site.keeper.sync({KEYS[0]})
    assert site.kernel.writes.count(Command.NEW_SERVICE) == tries
    assert len(site.keeper.refused(KEYS)) == 2
    assert site.keeper.unserved(set(KEYS)) == WANTED.keys()
    await site.keeper.sync()
    assert site.kernel.writes.count(Command.NEW_SERVICE) == 2 * tries
    assert len(site.named("operation_refused")) == 2


async def test_what_the_kernel_takes_at_last_was_not_changed_by_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        "lvskeeper.daemon.director.services.rejected_changes.FIRST_RETRY_DELAY", 0.0
    )
    site = Site()
    site.kernel.schedulers = frozenset({"wlc"})
    site.keeper.want(WANTED)
    await site.keeper.sync()
    site.kernel.schedulers = frozenset(SCHEDULERS)
    assert await site.keeper.check_drift() == WANTED.keys()
    assert site.kernel.table == WANTED
    assert len(site.named("service_added")) == 2
    assert not site.keeper.refused(KEYS)
    assert not site.keeper.repairs
    site.kernel.apply([DelService(KEYS[0])])
    await site.keeper.check_drift()
    assert site.keeper.repairs == 2
    assert len(site.named("drift_repaired")) == 1


@pytest.mark.parametrize("dumps", [0, 1, 2], ids=["before", "half compared", "before the services"])
async def test_all_of_a_flushed_table_is_repaired_at_once(dumps: int) -> None:
    site = Site()
    site.keeper.want(WANTED)
    await site.keeper.sync()
    site.events.clear()
    if dumps:
        site.kernel.flush_after_dumps = dumps
    else:
        site.kernel.load({})
    await site.keeper.check_drift()
    assert site.kernel.table == WANTED
    (event,) = site.named("drift_repaired")
    assert event.differences == site.keeper.repairs == 4, "two services, each with a real server"
    assert not site.named("service_added")


async def test_a_change_by_another_program_is_repaired_at_once_beside_a_refused_change() -> None:
    site = Site()
    other = Destination(DestKey(parse_address("198.51.100.2"), 8080), Forward.NAT, 1, 1, 2)
    entry = Entry(SERVICES[0], {KEY: SERVER, other.key: other})
    site.keeper.want({KEYS[0]: entry})
    assert (await site.keeper.sync()).refused == 1, "its thresholds are the wrong way round"
    assert not site.keeper.unserved({KEYS[0]})
    site.kernel.apply([DelDest(KEYS[0], SERVER)])
    site.kernel.writes.clear()
    await site.keeper.check_drift()
    assert site.kernel.writes == [Command.NEW_DEST]
    assert KEY in site.kernel.table[KEYS[0]].destinations
    assert site.keeper.repairs == 1


async def test_a_service_of_another_program_that_a_dump_lacks_is_taken_over() -> None:
    site = Site()
    site.kernel.apply([AddService(SERVICES[0])])
    site.kernel.left_out = {KEYS[0]}
    site.keeper.want(WANTED)
    assert not (await site.keeper.sync()).refused
    assert site.kernel.table == WANTED


@pytest.mark.parametrize("refused", [False, True])
async def test_the_loop_goes_on_while_thousands_of_services_are_read_and_changed(
    refused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = Site()
    # Each request takes 20 microseconds, however fast this machine is.
    clock = SimpleNamespace(monotonic=lambda: site.kernel.answered * 20e-6)
    monkeypatch.setattr(time_slice, "time", clock)
    table = big_table(3000, 1)
    longest = 0

    async def watch() -> None:
        nonlocal longest
        while True:
            before = site.kernel.answered
            await asyncio.sleep(0)
            longest = max(longest, site.kernel.answered - before)

    watching = asyncio.create_task(watch())
    await asyncio.sleep(0)
    site.keeper.want(table)
    await site.keeper.sync()
    lower = 9 if refused else 0
    changed = {
        key: Entry(entry.service, {
            dest.key: dest._replace(weight=10, upper=1, lower=lower)
            for dest in entry.destinations.values()
        })
        for key, entry in table.items()
    }  # fmt: skip
    site.keeper.want(changed)
    assert (await site.keeper.sync()).refused == (3000 if refused else 0)
    site.kernel.load({})
    await site.keeper.check_drift()
    watching.cancel()
    assert len(site.kernel.table) == 3000
    assert longest < 1000, "requests in one turn of the loop"


async def test_the_desired_state_of_a_service_costs_the_same_beside_many_others() -> None:
    table = Site().keeper
    unsynced = table._unsynced
    table.want(WANTED)
    assert table._unsynced is unsynced, "the set was copied"


async def test_a_big_table_reads_services_without_traffic_in_every_third_round(monkeypatch):
    site, wanted = Site(), big_table(36, 3)
    monkeypatch.setattr(ipvs_table, "DRIFT_PART", 1)
    site.keeper.want(wanted)
    await site.keeper.sync()
    key, entry = next(iter(wanted.items()))
    server = next(iter(entry.destinations.values()))
    read, dump = Counter(), IpvsClient.dump_destinations
    monkeypatch.setattr(
        IpvsClient, "dump_destinations", lambda client, one: read.update([one]) or dump(client, one)
    )

    async def rounds(number, *, traffic=False):
        read.clear()
        for step in range(number * ipvs_table.DRIFT_PARTS):
            if traffic:
                site.kernel.traffic[server.key] = (step + 1,) * 5
            await site.keeper.check_drift()

    await rounds(2)
    await rounds(3)
    assert read == dict.fromkeys(wanted, 1)
    site.kernel.apply([SetDest(key, server._replace(weight=77), server)])
    await rounds(3)
    assert site.kernel.table == wanted
    await rounds(3, traffic=True)
    await rounds(3, traffic=True)
    assert read[key] == 3
    await rounds(2)
    site.kernel.load({})
    await site.keeper.check_drift()
    assert site.kernel.table == wanted


async def test_a_big_table_is_read_in_parts_and_decoded_only_after_a_change(monkeypatch):
    site, wanted = Site(), big_table(12, 3)
    monkeypatch.setattr(ipvs_table, "DRIFT_PART", 1)
    site.keeper.want(wanted)
    await site.keeper.sync()

    async def cycle():
        for _ in range(ipvs_table.DRIFT_PARTS):
            await site.keeper.check_drift()

    await cycle()
    key, entry = next(iter(wanted.items()))
    server = next(iter(entry.destinations.values()))
    with monkeypatch.context() as patch:
        patch.delattr(IpvsClient, "entry")
        site.kernel.traffic[server.key] = (9, 9, 9, 9, 9)
        before = site.kernel.answered
        await cycle()
        assert site.kernel.answered - before == len(wanted) + 1, "a dump each, and all services"
    site.kernel.apply([SetDest(key, server._replace(weight=77), server)])
    await cycle()
    assert site.kernel.table == wanted
    site.kernel.load({})
    await site.keeper.check_drift()
    assert site.kernel.table == wanted


@pytest.mark.parametrize("expires", [0, 1])
async def test_a_removal_is_reported_if_it_drops_connections(monkeypatch, expires) -> None:
    monkeypatch.setattr(ipvs_table, "read_number", lambda _: expires)
    site, reports = Site(), []
    site.keeper.on_expiry = lambda: reports.append(True)
    for wanted in (WANTED, {KEYS[0]: Entry(SERVICES[0], {})}):
        site.keeper.want(wanted)
        await site.keeper.sync()
    assert len(reports) == expires
