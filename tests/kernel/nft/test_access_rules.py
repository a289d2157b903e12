"""A connection that conntrackd has brought from the peer bypasses IPVS, and its hook."""

import pytest
from support.networks.fullnat_net import (
    CLIENT4,
    DIRECTOR,
    SERVER,
    STAND_IN,
    VIP4,
    VIP6,
    Network,
    run,
)

from lvskeeper.core.access.policy import Policy
from lvskeeper.core.access.rules import Present, Table
from lvskeeper.core.access.spec import Networks
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]


@pytest.mark.parametrize(("vip", "client"), [(VIP4, CLIENT4), (VIP6, "2001:db8:c::10")])
def test_an_order_ends_a_connection_of_the_peer(vip, client):
    def deny(address):
        denied = Networks.of([(address, 8 * len(address))])
        policy = Policy(others=(key,), denied=denied, synced=True)
        run("nft -f -", data=Table(policy).transaction(Present()))

    key = ServiceKey(Family.of(parse_address(vip)), Protocol.TCP, parse_address(vip), 80)
    with Network() as network, network.inside(DIRECTOR):
        for gateway in ("10.0.0.1", "fd00::1"):
            run(f"ip -n {network.name(SERVER)} route add default via {gateway}")
        run("nft -f -", data=STAND_IN)
        connection = network.connect(vip)
        deny(parse_address(client)[:-1] + b"\xee")
        assert connection.query() == client
        deny(parse_address(client))
        with pytest.raises(ConnectionResetError):
            connection.query()
