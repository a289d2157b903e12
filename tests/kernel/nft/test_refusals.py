"""Who refuses connections of clients is reported, once a second."""

import select
import socket
import time

import pytest
from support.networks.fullnat_net import (
    CLIENT,
    DIRECTOR,
    SERVER,
    SERVER4,
    SERVER6,
    STAND_IN,
    VIP4,
    VIP6,
    Network,
    run,
)
from support.waiting import LIMIT

from lvskeeper.core.redispatch.rules import MAX_SINGLE_ADDRESSES, TABLE, Table, Watched
from lvskeeper.kernel.nft.refusals import RefusalWatch
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

CLOSED = STAND_IN.replace(":8080", ":81")


def table_text(servers) -> str:
    return Table(Watched(frozenset(servers))).text()


def refused(network: Network, vip: str) -> None:
    family = socket.AF_INET6 if ":" in vip else socket.AF_INET
    with network.inside(CLIENT):
        sock = socket.socket(family, socket.SOCK_STREAM)
    sock.settimeout(LIMIT)
    with sock, pytest.raises(ConnectionRefusedError):
        sock.connect((vip, 80))


@pytest.mark.parametrize("others", [0, MAX_SINGLE_ADDRESSES])
def test_refusals_of_known_servers_are_reported_once_a_second(others: int) -> None:
    found = []
    servers = {parse_address(SERVER4), parse_address(SERVER6)} | {
        start + number.to_bytes(2)
        for start in (b"\xc6\x12", b"\x20\x01\x0d\xb8" + bytes(10))
        for number in range(others)
    }
    with Network() as network:
        run(f"ip -n {network.name(SERVER)} route add default via 10.0.0.1")
        run(f"ip -n {network.name(SERVER)} route add default via fd00::1")
        with network.inside(DIRECTOR):
            run("nft -f -", data=CLOSED)
            watch = RefusalWatch(lambda address, port: found.append((address, port)))
            table = SmallTable(TABLE, "report")
            table.write(table_text(servers))
        for vip, server in ((VIP4, SERVER4), (VIP6, SERVER6)):
            began = time.monotonic()
            for _ in range(20):
                refused(network, vip)
            assert select.select([watch], [], [], LIMIT)[0]
            watch.drain()
            assert set(found) == {(parse_address(server), 81)}
            assert len(found) <= 1 + (time.monotonic() - began)
            found.clear()
        time.sleep(1.2)
        refused(network, VIP4)
        assert select.select([watch], [], [], LIMIT)[0]
        with network.inside(DIRECTOR):
            table.write(table_text(servers - {parse_address(SERVER4)} | {bytes(4)}))
            watch.drain()
            found.clear()
            refused(network, VIP4)
            assert not select.select([watch], [], [], 0.3)[0]
            watch.close()
            table.write("")
            assert TABLE not in run("nft list tables")


def test_a_big_farm_is_listed_by_its_networks() -> None:
    farm = [b"\xc6\x12" + number.to_bytes(2) for number in range(MAX_SINGLE_ADDRESSES + 1)]
    assert table_text(farm[:-1]).count("198.18.") == MAX_SINGLE_ADDRESSES
    assert "{ 198.18.0.0, 198.18.1.0, 198.18.2.0, 198.18.3.0 }" in table_text(farm)
