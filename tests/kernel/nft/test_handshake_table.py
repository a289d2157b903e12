"""The table of ``redispatch`` in a real kernel, without IPVS."""

from itertools import product

import pytest
from msgspec.structs import replace
from support.fullnat_net import DIRECTOR, Network, run

from lvskeeper.core.ipvs.types import DestKey, TunnelType
from lvskeeper.core.redispatch.paths import Method, Path, tunnels_of
from lvskeeper.core.redispatch.rules import TABLE, Table, Watched
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.units import parse_address

pytestmark = pytest.mark.root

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
