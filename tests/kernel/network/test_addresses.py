"""Addresses on devices, each test in a network namespace of its own."""

import asyncio
import json
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pyroute2
import pytest
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.kernel.netlink.rtnetlink_codec import PresentAddress
from lvskeeper.kernel.network import addresses
from lvskeeper.kernel.network.addresses import (
    AddressMonitor,
    AddressOutcome,
    add_addresses,
    read_network,
    remove_addresses,
)
from lvskeeper.kernel.network.interfaces import find_interface
from lvskeeper.kernel.network.neighbour_claims import Claim, ClaimReceiver
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.asyncio]

V4 = (parse_address("10.0.0.10"), "back0")
V6 = (parse_address("fd00::10"), "back0")


@pytest.fixture(autouse=True)
def back() -> Iterator[None]:
    with empty_namespace():
        run("ip link add back0 type veth peer name back1; ip link set back0 up")
        run("ip link set back1 up")
        yield


def listed() -> dict[str, Any]:
    (link,) = json.loads(run("ip -j addr show dev back0"))
    return {entry["local"]: entry for entry in link["addr_info"] if entry["scope"] == "global"}


async def test_addresses_are_added_once_and_removed() -> None:
    assert await add_addresses([V4, V6, V4]) == AddressOutcome(frozenset({V4, V6}))
    addresses = listed()
    assert addresses["10.0.0.10"]["prefixlen"] == 32
    assert addresses["fd00::10"]["prefixlen"] == 128
    assert addresses["fd00::10"]["nodad"]
    # Since version 10, FRR's `redistribute connected` ignores addresses with this flag.
    assert all("noprefixroute" not in one for one in addresses.values())
    assert "tentative" not in addresses["fd00::10"]
    assert await add_addresses([V4, V6]) == AddressOutcome()
    placed = (await read_network()).placed()
    assert (placed[V4], placed[V6]) == (32, 128)
    assert await remove_addresses([V4, V6]) == AddressOutcome(frozenset({V4, V6}))
    assert listed() == {}
    assert await remove_addresses([V4, V6]) == AddressOutcome()


async def test_an_address_of_the_operator_does_not_hide_the_same_one_with_32_bits() -> None:
    assert (await add_addresses([V4])).changed == {V4}
    run("ip addr add 10.0.0.10/24 dev back0")
    assert (await read_network()).placed()[V4] == 32
    assert (await remove_addresses([V4])).changed == {V4}
    assert (await read_network()).placed()[V4] == 24


async def test_an_added_address_is_no_source_of_own_connections() -> None:
    run("ip addr add fd00::1/64 dev back0 nodad; ip addr add 10.0.0.1/24 dev back0")
    assert not (await add_addresses([V4, V6])).refused
    assert json.loads(run("ip -j route get fd00::99"))[0]["prefsrc"] == "fd00::1"
    assert json.loads(run("ip -j route get 10.0.0.99"))[0]["prefsrc"] == "10.0.0.1"


async def test_neighbours_learn_where_a_new_address_is() -> None:
    """They may know it from another machine, and would send there for seconds."""
    mac = bytes.fromhex(json.loads(run("ip -j link show back0"))[0]["address"].replace(":", ""))
    run("ip -6 addr add fe80::9/64 dev back1 nodad")  # joins the group of all nodes
    there = [ClaimReceiver(find_interface("back1"), family) for family in (4, 6)]
    for receiver in there:
        receiver.watch([V4[0], V6[0]])
    await add_addresses([V4, V6, (V4[0], "lo")])
    found: set[Claim] = set()
    wanted = {Claim(V4[0], mac), Claim(V6[0], mac)}
    await until(lambda: found.update(*(each.drain() for each in there)) or found >= wanted)
    await add_addresses([V4, V6])  # they are there
    assert not any(each.drain() for each in there)
    for receiver in there:
        receiver.close()


async def test_refusals_name_address_and_device_and_do_not_stop_the_rest() -> None:
    run("sysctl -qw net.ipv6.conf.back0.disable_ipv6=1")
    outcome = await add_addresses([(V4[0], "nope0"), V6, V4])
    assert outcome.changed == {V4}
    assert [(str(one), one.reason) for one in outcome.refused] == [
        ("add address 10.0.0.10/32 dev nope0", "No such device"),
        ("add address fd00::10/128 dev back0", "Permission denied"),
    ]
    assert "make the interface first" in outcome.refused[0].hint
    assert "IPv6 is switched off" in outcome.refused[1].hint


async def test_interfaces_show_whether_they_are_up_and_have_a_carrier() -> None:
    run("ip link set back1 down")
    # The kernel changes the state of the other end later, by up to a second.
    await until(lambda: "state UP" not in run("ip link show back0"))
    links = (await read_network()).links
    assert [(links[name].up, links[name].running) for name in ("lo", "back0", "back1")] == [
        (True, True), (True, False), (False, False)
    ]  # fmt: skip


async def test_lists_are_decoded_beside_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of a few hundred addresses that takes longer than the loop may stand still."""
    threads: set[int] = set()
    decode = addresses._address

    def noted(message: Any) -> PresentAddress | None:
        threads.add(threading.get_ident())
        return decode(message)

    monkeypatch.setattr(addresses, "_address", noted)
    assert (await read_network()).addresses
    assert threads
    assert threading.get_ident() not in threads


@pytest.mark.parametrize("more", [0, 1, 2])
async def test_no_address_is_missing_while_others_go(
    monkeypatch: pytest.MonkeyPatch, more: int
) -> None:
    """The kernel lists addresses by number, so one is skipped when an earlier one goes.

    It lists some hundred at a time. In the worst case the rest holds only the skipped address: then
    only the end of the list shows the gap.
    """
    dump = pyroute2.AsyncIPRoute.addr
    names = [f"10.1.{number // 250}.{number % 250 + 1}" for number in range(1000)]
    run("ip -batch -", data="\n".join(f"addr add {name}/32 dev lo" for name in names))
    first = await _length_of_first_part()
    surplus = names[first + more :]
    run("ip -batch -", data="\n".join(f"addr del {name}/32 dev lo" for name in surplus))
    disturbed = []

    async def disturb(messages: AsyncIterator[Any]) -> AsyncIterator[Any]:
        async for message in messages:
            if not disturbed:
                disturbed.append(names[0])
                run(f"ip addr del {names[0]}/32 dev lo")
            yield message

    async def addr(self: Any, command: str, **options: Any) -> Any:
        return disturb(await dump(self, command, **options))

    monkeypatch.setattr(pyroute2.AsyncIPRoute, "addr", addr)
    here = {address for address, _ in (await read_network()).placed()}
    assert disturbed
    assert here >= set(map(parse_address, names[1 : first + more]))


async def _length_of_first_part() -> int:
    """Return how many addresses the kernel lists before it waits for a reader."""
    async with pyroute2.AsyncIPRoute() as route:
        # As in read_network: what was received before decides how much the kernel writes at a time.
        assert [link async for link in await route.link("dump", ext_mask=8)]
        count = 0
        try:
            async for _ in await route.addr("dump", family=2):
                count += 1
                if count == 1:
                    run("ip addr add 10.9.9.9/32 dev lo")
        except pyroute2.NetlinkDumpInterrupted:
            run("ip addr del 10.9.9.9/32 dev lo")
            return count
    pytest.fail("the kernel listed all addresses at once")


async def test_the_first_change_is_reported_once() -> None:
    reports: list[bool] = []
    monitor = AddressMonitor(lambda: reports.append(monitor.is_open))
    await monitor.open()
    assert monitor.is_open
    run("ip addr add 10.0.0.10/32 dev back0; ip link set back1 down")
    await until(lambda: reports)
    await asyncio.sleep(0)
    assert reports == [False]
    await monitor.open()
    run("ip link set back1 up")
    await until(lambda: len(reports) == 2)


async def test_a_flood_of_changes_is_a_change() -> None:
    """More news than the socket holds: the kernel drops them, and reports only that."""
    reports: list[None] = []
    monitor = AddressMonitor(lambda: reports.append(None))
    await monitor.open()
    names = [f"10.{a}.{b}.1" for a in range(1, 25) for b in range(250)]
    for change in ("add", "del"):  # the loop reads nothing meanwhile
        run("ip -batch -", data="\n".join(f"addr {change} {name}/32 dev lo" for name in names))
    await until(lambda: reports)
    assert not monitor.is_open


async def test_a_closed_monitor_reports_nothing() -> None:
    reports: list[None] = []
    monitor = AddressMonitor(lambda: reports.append(None))
    await monitor.open()
    monitor.close()
    run("ip link set back1 down")
    await read_network()
    assert reports == []
