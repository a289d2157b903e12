"""The link that gives a new peer the connections that only IPVS knows."""

import contextlib
import socket
import time
from math import inf

import pytest
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.core.ipvs.sync_messages import PORT
from lvskeeper.core.ipvs.types import DestKey, Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.director.sync import ipvs_link
from lvskeeper.daemon.director.sync.ipvs_link import FILL_TIMEOUT, IpvsLink
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec

pytestmark = [pytest.mark.root, pytest.mark.asyncio]

HELD, OTHER, CLIENT, SERVER = (DestKey(bytes((10, 0, 0, n)), 80) for n in range(1, 5))
LIFETIME = 900


class Site:
    """A link on the loopback, which returns the beats, so the link is its own peer."""

    def __init__(self, link, peer):
        self.link, self._peer, self.listed, self._spec = link, peer, [], DirectorSpec()

    def connect(self, forward, vip=HELD, protocol=Protocol.TCP, fwmark=0, left=LIFETIME):
        key = ServiceKey(Family.INET, protocol, *(() if fwmark else vip), fwmark=fwmark)
        service = VirtualServerSpec(str(key), (key,), "rr", (RealServerSpec(*SERVER, forward),))
        self._spec = DirectorSpec(virtual_servers=(service,))
        self.listed = [(protocol, CLIENT, vip, SERVER, left)]

    async def meet(self, **facts):
        """Let the peer come and be cut off; return whether it has got the connection."""
        link = self.link
        await until(lambda: link.exchange_beats(ready=True) or link._peers.unfilled())
        await link.fill_peers(self._spec, serving=True, **facts)
        await until(lambda: link.exchange_beats(ready=True) or link.works)
        link._peers.on_beats((), inf)
        link._socket.send(b"end")
        return CLIENT.address in b"".join(iter(lambda: self._peer.recv(2048), b"end"))


@pytest.fixture
def site(monkeypatch):
    with empty_namespace(), socket.socket(type=socket.SOCK_DGRAM) as peer:
        run("ip link set lo up multicast on")
        run("ip addr add 10.0.0.1/32 dev lo")
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        peer.bind(("", PORT))
        with contextlib.closing(IpvsLink(SyncDaemon(SyncState.MASTER, "lo"))) as link:
            made = Site(link, peer)
            monkeypatch.setattr(ipvs_link, "open_connections", lambda _: made.listed)
            yield made


@pytest.mark.parametrize(("limit", "partial"), [(FILL_TIMEOUT, False), (0.0, True)])
async def test_a_listing_that_reaches_its_time_limit_is_partial(site, monkeypatch, limit, partial):
    monkeypatch.setattr(ipvs_link, "FILL_TIMEOUT", limit)
    await site.meet()
    assert site.link.is_partial is partial


async def test_nat_goes_to_a_new_peer_and_not_to_a_peer_that_was_cut_off(site):
    site.connect(Forward.NAT)
    assert await site.meet(nat_timeout=LIFETIME)
    assert not await site.meet(nat_timeout=LIFETIME)


async def test_nat_with_copies_is_left_to_conntrackd(site):
    site.connect(Forward.NAT)
    assert not await site.meet()


@pytest.mark.parametrize(
    "doubt", [{"vip": OTHER}, {"protocol": Protocol.UDP}, {"fwmark": 7}, {"left": LIFETIME - 100}]
)
async def test_of_nat_a_peer_gets_only_recent_tcp_to_a_held_address_without_a_mark(site, doubt):
    site.connect(Forward.NAT, **doubt)
    assert not await site.meet(nat_timeout=LIFETIME)


async def test_a_peer_that_was_cut_off_gets_dr_of_its_own_vip_only_after_a_move(site):
    site.connect(Forward.DR, OTHER)
    assert await site.meet(split_since=-inf), "a new peer gets all"
    assert not await site.meet(split_since=-inf)
    assert await site.meet(split_since=time.monotonic())
    site.connect(Forward.DR, HELD)
    assert await site.meet(split_since=-inf)
