"""The table of ``redispatch`` in a real kernel, without IPVS."""

from contextlib import closing
from itertools import product

import pytest
from msgspec.structs import replace
from support.networks.fullnat_net import DIRECTOR, Network, run

from lvskeeper.core.ipvs.types import DestKey, TunnelType
from lvskeeper.core.redispatch.paths import Method, Path, tunnels_of
from lvskeeper.core.redispatch.rules import TABLE, Table, Watched
from lvskeeper.daemon.director.redispatch.waiting_clients import WaitingClients
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

ENDS = frozenset(DestKey(parse_address(at), 80) for at in ("192.0.2.1", "2001:db8::1"))


def everything():
    paths = {Path(method, size, size) for method in Method for size in (4, 16)}
    paths |= {Path(Method.TUN, 4, 16), Path(Method.TUN, 16, 4)}
    tunnels = {
        tunnel
        for path, kind, flags in product(paths, TunnelType, (0, 1, 2))
        if path.method is Method.TUN
        for tunnel in tunnels_of(path, kind, 6080, flags)
    }
    addresses = frozenset(end.address for end in ENDS)
    return Watched(addresses, frozenset(paths), frozenset(tunnels), ENDS, ENDS, ENDS, ENDS)


def test_nft_can_list_the_table_and_load_that_listing():
    # Otherwise `nft list ruleset > /etc/nftables.conf` would leave a machine without its firewall.
    with Network() as network, network.inside(DIRECTOR):
        SmallTable(TABLE, "watch").write(Table(everything()).text())
        listing = run("nft list ruleset")
        assert TABLE in run("nft -j list ruleset")
        run("nft -f -", data=f"flush ruleset\n{listing}")
        assert run("nft list ruleset") == listing


@pytest.mark.parametrize(
    "path", [Path(Method.NAT, 4, 4), Path(Method.DR, 16, 16), Path(Method.TUN, 16, 4)], ids=str
)
def test_the_last_answer_of_one_server_is_read(path):
    address = "10.2.2.2" if path.server_size == 4 else "2001:db8::2"
    server = DestKey(parse_address(address), 80)
    with Network() as network, network.inside(DIRECTOR):
        SmallTable(TABLE, "watch").write(Table(everything()).text())
        run(f"nft add element inet {TABLE} {path.served_name} '{{ {address} . 80 }}'")
        with closing(WaitingClients()) as clients:
            assert clients.last_answer(path, server) is not None
            assert clients.last_answer(path, server._replace(port=81)) is None


def test_a_change_of_the_services_keeps_the_unanswered_syns():
    before = everything()
    after = replace(before, services=frozenset({DestKey(parse_address("192.0.2.2"), 443)}))
    with Network() as network, network.inside(DIRECTOR):
        table = SmallTable(TABLE, "watch")
        table.write(Table(before).text())
        run(f"nft add element inet {TABLE} pending_nat4 '{{ 10.1.1.1 . 1 . 10.2.2.2 . 2 }}'")
        table.write(Table(after).text(), Table(after).changes_from(Table(before)))
        assert "10.1.1.1" in run(f"nft list set inet {TABLE} pending_nat4")
        assert "{ 192.0.2.2 . 443 }" in run(f"nft list set inet {TABLE} services4")
