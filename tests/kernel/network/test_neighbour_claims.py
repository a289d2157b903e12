"""Claims of addresses by another host, over a real link."""

import contextlib
import select
import time
from collections.abc import Iterator

import pytest
from support.vrrp.two_hosts import inside, two_hosts
from support.waiting import LIMIT

from lvskeeper.kernel.network.neighbour_claims import MAX_NETWORKS, Claim, ClaimReceiver
from lvskeeper.kernel.network.neighbours import NeighbourAnnouncer
from lvskeeper.units import Address, parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIPS = {4: parse_address("192.0.2.100"), 6: parse_address("2001:db8::100")}
OTHERS = {4: parse_address("192.0.2.101"), 6: parse_address("2001:db8::101")}


class Ends:
    def __init__(self, receiver: ClaimReceiver, announcer: NeighbourAnnouncer, mac: bytes) -> None:
        self.receiver, self.announcer, self.mac = receiver, announcer, mac

    def received(self, *addresses: Address) -> list[Claim]:
        """Let the other host announce *addresses*; return the claims received up to the last."""
        assert self.announcer.announce(addresses) == ()
        found: list[Claim] = []
        until = time.monotonic() + LIMIT
        while addresses[-1] not in {one.address for one in found} and time.monotonic() < until:
            select.select([self.receiver], [], [], 0.2)
            found += self.receiver.drain()
        return found


@pytest.fixture(params=[4, 6])
def ends(request: pytest.FixtureRequest) -> Iterator[tuple[int, Ends]]:
    with two_hosts() as (here, there), contextlib.ExitStack() as stack:
        with inside(here) as interface:
            receiver = stack.enter_context(
                contextlib.closing(ClaimReceiver(interface, request.param))
            )
        with inside(there) as interface:
            announcer = stack.enter_context(NeighbourAnnouncer(interface))
        shown = there.run(["cat", "/sys/class/net/eth0/address"]).stdout
        yield request.param, Ends(receiver, announcer, bytes.fromhex(shown.replace(":", "")))


def test_only_claims_of_a_watched_address_are_received(ends: tuple[int, Ends]) -> None:
    family, it = ends
    vip, other = VIPS[family], OTHERS[family]
    it.receiver.watch([vip])
    assert it.received(other, vip) == [Claim(vip, it.mac)]
    it.receiver.watch([other])
    assert it.received(vip, other) == [Claim(other, it.mac)]


def test_thousands_of_addresses_are_watched_by_their_networks(ends: tuple[int, Ends]) -> None:
    family, it = ends
    vip = VIPS[family]
    first = int.from_bytes(vip[-4:], "big") - MAX_NETWORKS
    many = [
        Address(vip[:-4] + ((first + number) % 2**32).to_bytes(4, "big"))
        for number in range(2 * MAX_NETWORKS)
    ]
    it.receiver.watch(many)
    assert Claim(vip, it.mac) in it.received(vip)
