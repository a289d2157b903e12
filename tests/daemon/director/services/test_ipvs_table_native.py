"""The table of a FULLNAT kernel, by its bytes: timeouts, local addresses, what is never sent."""

import pytest
from msgspec.structs import replace
from support.ipvs.fake_ipvs import EST_DEFAULT, FakeIpvs
from support.ipvs.strategies import KEYS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.ipvs.codec.decode import EST_TIMEOUT, has_attribute
from lvskeeper.core.ipvs.codec.encode import Command
from lvskeeper.core.ipvs.dialect import FORK_V2, FORK_V3, Traits
from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Entry,
    Forward,
    Protocol,
    Service,
    ServiceFlag,
    ServiceKey,
)
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.units import Address, parse_address

pytestmark = pytest.mark.integration

WEB = KEYS[0]
KEY = DestKey(parse_address("198.51.100.1"), 8080)
LIPS = [Address(bytes((203, 0, 113, last))) for last in range(1, 9)]
FORKS = pytest.mark.parametrize(
    "traits", [FORK_V2, FORK_V3], ids=lambda traits: traits.dialect.value
)


PLAIN = Service(WEB, "rr")
SLOW = replace(PLAIN, established=600)


def entry_of(*lips: Address, service: Service = PLAIN) -> Entry:
    return Entry(service, {KEY: Destination(KEY, Forward.FULLNAT)}, frozenset(lips))


class Watched(FakeIpvs):
    """Keeps each changing request, and how many LIPs the service had after it."""

    def __init__(self, traits: Traits, own: frozenset[Address] = frozenset()) -> None:
        super().__init__(traits, own=own)
        self.requests: list[bytes] = []
        self.lips: list[int] = []

    def handle(self, request: bytes) -> int:
        code = super().handle(request)
        self.requests.append(request)
        self.lips += [len(entry.local_addresses) for entry in self.table.values()]
        return code


async def keeper_of(kernel: Watched, *entries: Entry) -> IpvsTable:
    client = IpvsClient(kernel.socket, load=lambda: None, sysctls=kernel.sysctls)
    client.open()
    keeper = IpvsTable(client, lambda _: None)
    keeper.want({entry.service.key: entry for entry in entries})
    outcome = await keeper.sync()
    assert not outcome.refused
    return keeper


async def change(keeper: IpvsTable, *entries: Entry) -> None:
    keeper.want({entry.service.key: entry for entry in entries})
    assert not (await keeper.sync()).refused


@FORKS
@pytest.mark.asyncio
async def test_all_local_addresses_are_replaced_without_a_moment_without(traits: Traits) -> None:
    kernel = Watched(traits)
    keeper = await keeper_of(kernel, entry_of(*LIPS[:4]))
    kernel.lips.clear()
    kernel.writes.clear()

    await change(keeper, entry_of(*LIPS[4:]))

    assert kernel.writes == [Command.NEW_LADDR] * 4 + [Command.DEL_LADDR] * 4
    assert kernel.lips == [5, 6, 7, 8, 7, 6, 5, 4]
    assert kernel.table[WEB].local_addresses == frozenset(LIPS[4:])


@FORKS
@pytest.mark.asyncio
async def test_a_new_service_has_local_addresses_before_real_servers(traits: Traits) -> None:
    kernel = Watched(traits)

    await keeper_of(kernel, entry_of(*LIPS[:2]))

    new = [Command.NEW_SERVICE, Command.NEW_LADDR, Command.NEW_LADDR, Command.NEW_DEST]
    assert kernel.writes == new


@FORKS
@pytest.mark.asyncio
async def test_synproxy_is_switched_in_place(traits: Traits) -> None:
    kernel = Watched(traits)
    keeper = await keeper_of(kernel, entry_of(*LIPS[:2]))
    kernel.writes.clear()

    for flags in (ServiceFlag.SYNPROXY, ServiceFlag(0)):
        await change(keeper, entry_of(*LIPS[:2], service=replace(PLAIN, flags=flags)))
        assert kernel.table[WEB].service.flags == flags

    assert kernel.writes == [Command.SET_SERVICE] * 2


@pytest.mark.asyncio
async def test_the_third_generation_gets_a_timeout_with_every_tcp_service() -> None:
    kernel = Watched(FORK_V3)
    dns = Entry(Service(KEYS[2], "rr"))
    assert dns.service.key.protocol is Protocol.UDP

    keeper = await keeper_of(kernel, entry_of(*LIPS[:1], service=SLOW), dns)
    assert kernel.table[WEB].service.established == 600
    # A change of something else keeps it: a request without would set it back to the default.
    await change(keeper, entry_of(*LIPS[:1], service=replace(SLOW, scheduler="wrr")))
    assert kernel.table[WEB].service.established == 600
    await change(keeper, entry_of(*LIPS[:1], service=replace(PLAIN, scheduler="wrr")))
    assert kernel.table[WEB].service.established == kernel.timeouts.tcp != EST_DEFAULT

    services = [
        request for request in kernel.requests
        if request[16] in (Command.NEW_SERVICE, Command.SET_SERVICE)
    ]  # fmt: skip
    sent = [has_attribute(request, 0, len(request), EST_TIMEOUT) for request in services]
    assert sent.count(False) == 1  # UDP has none
    assert len(sent) == 4
    assert Command.ZERO not in kernel.writes


@pytest.mark.root
@pytest.mark.parametrize(("service", "server"), [(KEYS[0], "10.9.0.2"), (KEYS[3], "fd09::2")])
@pytest.mark.asyncio
async def test_a_server_marked_local_for_want_of_a_route_is_corrected(
    service: ServiceKey, server: str
) -> None:
    key = DestKey(parse_address(server), 8080)
    with empty_namespace():
        # As these kernels do without a route.
        kernel = Watched(FORK_V3, own=frozenset({key.address}))
        wanted = Service(service, "rr", prefix=service.family.host_prefix)
        keeper = await keeper_of(kernel, Entry(wanted, {key: Destination(key, Forward.FULLNAT)}))
        kernel.writes.clear()
        await keeper.check_drift()
        assert kernel.writes == []  # to set it again would not help

        run("ip link add back0 type veth peer name back1; ip link set back0 up")
        run("ip link set back1 up")
        run("ip addr add 10.9.0.1/24 dev back0; ip addr add fd09::1/64 dev back0 nodad")
        kernel.own = frozenset()
        await keeper.check_drift()

        assert kernel.writes == [Command.SET_DEST]
        assert kernel.table[service].destinations[key].forward is Forward.FULLNAT
        assert keeper.repairs == 0  # no other program changed anything


@pytest.mark.root
@pytest.mark.asyncio
async def test_a_server_that_is_the_director_itself_stays_marked_local() -> None:
    key = DestKey(parse_address("10.9.0.1"), 8080)
    with empty_namespace():
        run("ip link set lo up; ip link add back0 type veth peer name back1")
        run("ip link set back0 up; ip link set back1 up")
        run("ip addr add 10.9.0.1/24 dev back0")
        kernel = Watched(FORK_V3, own=frozenset({key.address}))
        keeper = await keeper_of(
            kernel, Entry(PLAIN, {key: Destination(key, Forward.FULLNAT)}, frozenset(LIPS[:1]))
        )
        kernel.writes.clear()
        await keeper.check_drift()
        assert kernel.writes == []


@pytest.mark.asyncio
async def test_the_second_generation_never_gets_a_timeout() -> None:
    kernel = Watched(FORK_V2)

    await keeper_of(kernel, entry_of(*LIPS[:1], service=SLOW))

    assert not any(
        has_attribute(request, 0, len(request), EST_TIMEOUT) for request in kernel.requests
    )
