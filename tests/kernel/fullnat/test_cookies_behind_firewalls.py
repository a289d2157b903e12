"""SYN cookies behind the firewall of the machine, whichever program loads its rules last."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.kernel.firewall_rule_sets import FIREWALLS
from support.networks.fullnat_net import (
    DIRECTOR,
    LIPS4,
    PORT,
    RARELY_ON_IPVS,
    SERVER4,
    VIP4,
    VPORT,
    Network,
    run,
    translating,
)

from lvskeeper.core.fullnat.pools import Pool
from lvskeeper.core.fullnat.ruleset import Ruleset, Source, render
from lvskeeper.core.fullnat.synproxy import Cookies, SynProxy
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

KEY = ServiceKey(Family.INET, Protocol.TCP, parse_address(VIP4), VPORT)
COOKIES = render(
    Ruleset(
        (Pool.of("lips", map(parse_address, LIPS4)),),
        {KEY: Source("lips")},
        Cookies({KEY: SynProxy(1440)}),
    )
)
# Clients reach the server only through the cookies: the proxy's own SYN leaves by this hook.
STAND_IN = f"""
table inet standin {{
  chain out {{
    type nat hook output priority -100
    ip daddr {VIP4} tcp dport {VPORT} dnat ip to {SERVER4}:{PORT}
  }}
}}
"""


def program_ipvs() -> None:
    Path("/proc/sys/net/ipv4/vs/conntrack").write_text("1", encoding="ascii")
    run(f"ipvsadm -A -t {VIP4}:{VPORT} -s rr")
    run(f"ipvsadm -a -t {VIP4}:{VPORT} -r {SERVER4}:{PORT} -m")


@pytest.fixture(scope="module", params=["stand-in", pytest.param("ipvs", marks=pytest.mark.ipvs)])
def network(request: pytest.FixtureRequest) -> Iterator[Network]:
    with translating(request.param, STAND_IN, program_ipvs) as network:
        yield network


@RARELY_ON_IPVS
@pytest.mark.parametrize("firewall_last", [False, True])
@pytest.mark.parametrize(
    ("name", "open_"),
    [("firewalld", True), ("ufw", True), ("firewalld, closed", False), ("ufw, closed", False)],
)
def test_firewall_decides(network: Network, name: str, open_: bool, firewall_last: bool) -> None:
    texts = (COOKIES, FIREWALLS[name]) if firewall_last else (FIREWALLS[name], COOKIES)
    with network.inside(DIRECTOR):
        for text in texts:
            run("nft -f -", data=text)
    try:
        if open_:
            assert network.connect(VIP4).query() in LIPS4
        else:
            with pytest.raises(OSError, match=r"timed out|No route"):
                network.connect(VIP4, patience=0.5)
    finally:
        with network.inside(DIRECTOR):
            table = FIREWALLS[name].partition("{")[0].strip()
            run(f"nft delete {table} && nft delete table inet lvskeeper")
