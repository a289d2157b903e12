"""Clients of SYN cookies are served although their first segments get lost.

The director has no state before the client's ACK, so it cannot repeat its own answer.
"""

from collections.abc import Iterator

import pytest
from support.networks.fullnat_net import (
    CLIENT,
    DIRECTOR,
    LIPS4,
    PORT,
    SERVER4,
    VIP4,
    VPORT,
    Network,
    run,
)

from lvskeeper.core.fullnat.pools import Pool
from lvskeeper.core.fullnat.ruleset import Ruleset, Source, render
from lvskeeper.core.fullnat.synproxy import Cookies, SynProxy
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

KEY = ServiceKey(Family.INET, Protocol.TCP, parse_address(VIP4), VPORT)
# The proxy's own SYN leaves by the output hook.
STAND_IN = f"""
table inet standin {{
  chain out {{
    type nat hook output priority -100
    ip daddr {VIP4} tcp dport {VPORT} dnat ip to {SERVER4}:{PORT}
  }}
}}
"""
LOSS = """
table ip loss {
  set seen { type inet_service; flags dynamic; size 1000; }
  chain out {
    type filter hook output priority 0
    tcp flags & syn == 0 tcp sport != @seen add @seen { tcp sport } drop
  }
}
"""


@pytest.fixture(params=[1440, 1460])
def network(request: pytest.FixtureRequest) -> Iterator[Network]:
    pools = (Pool.of("lips", map(parse_address, LIPS4)),)
    cookies = Cookies({KEY: SynProxy(request.param)})
    with Network() as network:
        with network.inside(DIRECTOR):
            run("nft -f -", data=STAND_IN)
            run("nft -f -", data=render(Ruleset(pools, {KEY: Source("lips")}, cookies)))
        with network.inside(CLIENT):
            run("nft -f -", data=LOSS)
        yield network


def test_the_first_ack_of_a_client_gets_lost(network: Network) -> None:
    for _ in range(5):
        assert network.connect(VIP4).query() in LIPS4
