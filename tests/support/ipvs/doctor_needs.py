"""What doctor derives from virtual servers that translate addresses."""

from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import (
    DirectorSpec,
    RealServerSpec,
    SynProxySpec,
    VirtualServerSpec,
)
from lvskeeper.doctor.needs import needs_of
from lvskeeper.units import parse_address

ADDRESSES = {4: ("192.0.2.100", "198.51.100.7"), 6: ("2001:db8::100", "2001:db8:1::7")}


def translating(*, fullnat=(), nat=(), cookies=False, **settings):
    """Return the needs of a service for each IP version in *fullnat* and in *nat*."""
    virtuals, proxy = [], SynProxySpec() if cookies else None
    for forward, versions in (
        (Forward.FULLNAT, fullnat),
        (Forward.NAT, nat or [4] * (not fullnat)),
    ):
        for version in versions:
            vip, server = map(parse_address, ADDRESSES[version])
            key = ServiceKey(Family.of(vip), Protocol.TCP, vip, 80 + len(virtuals))
            servers = (RealServerSpec(server, 80, forward),)
            virtuals.append(VirtualServerSpec(str(key), (key,), "wlc", servers, syn_proxy=proxy))
    return needs_of(DirectorSpec(virtual_servers=tuple(virtuals), **settings), None)
