"""The link that gives a new peer the connections that only IPVS knows."""

import contextlib
import socket
import time
from functools import partial
from math import inf

import pytest
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState, Timeouts
from lvskeeper.core.ipvs.sync_messages import (
    PORT,
    ListedConnection,
    OpenConnection,
    encode_connections,
)
from lvskeeper.core.ipvs.types import DestKey, Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.director.sync import ipvs_link
from lvskeeper.daemon.director.sync.ipvs_link import FILL_TIMEOUT, IpvsLink
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.asyncio]

HELD, OTHER, CLIENT, SERVER = (DestKey(bytes((10, 0, 0, n)), 80) for n in range(1, 5))
LIFETIME = 900
TIMEOUTS = Timeouts(tcp=LIFETIME, udp=300)


class Site:
    """A link on the loopback, which returns the beats, so the link is its own peer."""

    def __init__(self, link, peer):
        self.link, self._peer, self.listed, self._spec = link, peer, [], DirectorSpec()

    def connect(self, forward, vip=HELD, protocol=Protocol.TCP, fwmark=0, left=LIFETIME):
        key = ServiceKey(Family.INET, protocol, *(() if fwmark else vip), fwmark=fwmark)
        service = VirtualServerSpec(str(key), (key,), "rr", (RealServerSpec(*SERVER, forward),))
        self._spec = DirectorSpec(virtual_servers=(service,), moving=(HELD.address, OTHER.address))
        self.listed = [ListedConnection(protocol, CLIENT, vip, SERVER, left, is_synced=False)]

    async def meet(self, complete_since=inf, **facts):
        """Let the peer come and be cut off; return whether it has got the connection."""
        link = self.link
        beat = partial(link.exchange_beats, ready=True, complete_since=complete_since)
        await until(lambda: beat() or link._transfer.peers.unfilled())
        await link.fill_peers(self._spec, TIMEOUTS, serving=True, **facts)
        await until(lambda: beat() or link.works or link._transfer.peers.unfilled())
        list(link._socket.receive())
        link._transfer.peers.on_beats((), inf)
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


@pytest.mark.parametrize(("limit", "is_cut"), [(FILL_TIMEOUT, False), (0.0, True)])
async def test_a_listing_that_reaches_its_time_limit_is_partial(site, monkeypatch, limit, is_cut):
    monkeypatch.setattr(ipvs_link, "FILL_TIMEOUT", limit)
    await site.meet()
    assert site.link.is_partial is is_cut


async def test_nat_goes_to_a_new_peer_and_not_to_a_peer_that_was_cut_off(site):
    site.connect(Forward.NAT)
    assert await site.meet(carries_nat=True)
    assert not await site.meet(carries_nat=True)


async def test_nat_with_copies_is_left_to_conntrackd(site):
    site.connect(Forward.NAT)
    assert not await site.meet()


@pytest.mark.parametrize(
    "doubt", [{"vip": OTHER}, {"protocol": Protocol.UDP}, {"fwmark": 7}, {"left": LIFETIME - 100}]
)
async def test_of_nat_a_peer_gets_only_recent_tcp_to_a_held_address_without_a_mark(site, doubt):
    site.connect(Forward.NAT, **doubt)
    assert not await site.meet(carries_nat=True)


async def test_a_peer_that_was_cut_off_gets_dr_of_its_own_vip_only_after_a_move(site):
    site.connect(Forward.DR, OTHER)
    assert await site.meet(split_since=-inf), "a new peer gets all"
    assert not await site.meet(split_since=-inf)
    assert await site.meet(split_since=time.monotonic())
    site.connect(Forward.DR, HELD)
    assert await site.meet(split_since=-inf)


@pytest.mark.parametrize(("vip", "is_sent"), [(HELD, True), (OTHER, False), (SERVER, True)])
async def test_with_a_mark_only_an_address_of_vrrp_can_belong_to_the_peer(site, vip, is_sent):
    site.connect(Forward.DR, vip, fwmark=7)
    assert await site.meet(split_since=-inf), "a new peer gets all"
    assert await site.meet(split_since=-inf) is is_sent


@pytest.mark.parametrize(
    ("entry", "complete_since", "is_sent"),
    [
        pytest.param({}, -inf, False, id="its own entry"),
        pytest.param({}, inf, True, id="it has dropped entries"),
        pytest.param({"is_synced": False}, -inf, True, id="the connection began here"),
        pytest.param({"left": LIFETIME}, -inf, True, id="a packet came since"),
    ],
)
async def test_a_serving_peer_gets_only_what_it_may_lack(site, entry, complete_since, is_sent):
    await site.meet()
    site.connect(Forward.DR, left=LIFETIME - 100)
    site.listed = [site.listed[0]._replace(is_synced=True)._replace(**entry)]
    assert await site.meet(complete_since, split_since=-inf) is is_sent


@pytest.mark.parametrize(
    ("had_it", "age", "is_sent"), [(True, 100, False), (True, 1, True), (False, 100, True)]
)
async def test_the_peer_knows_the_connections_of_a_vip_that_it_had(site, had_it, age, is_sent):
    site.connect(Forward.DR, OTHER, left=LIFETIME - age)
    await site.meet()
    await site.link.fill_peers(
        site._spec, TIMEOUTS, serving=True, split_since=-inf if had_it else inf
    )
    site.link._transfer.peers.in_step_at -= 100
    assert await site.meet(-inf, split_since=time.monotonic()) is is_sent


async def test_a_second_master_sends_only_when_it_has_had_a_packet(site, monkeypatch):
    site.connect(Forward.DR)
    monkeypatch.setattr(ipvs_link, "count_packets", lambda: 7)
    await site.meet()
    site.link._transfer.peers.in_step_at -= 100
    assert not await site.meet(-inf)
    monkeypatch.setattr(ipvs_link, "count_packets", lambda: 8)
    assert await site.meet(-inf)


@pytest.mark.parametrize(
    ("forward", "vip", "is_sent"),
    [(Forward.DR, OTHER, True), (Forward.DR, HELD, False), (Forward.NAT, OTHER, False)],
)
async def test_a_young_connection_is_sent_once_its_vip_has_left(
    site, monkeypatch, forward, vip, is_sent
):
    site.connect(forward, vip)
    monkeypatch.setattr(ipvs_link, "recent_entries", lambda *_: [(True, *site.listed)])
    sent = set()
    for _ in range(2):
        site.link.send_young(site._spec, TIMEOUTS, sent, carries_nat=False)
    site.link._socket.send(b"end")
    messages = list(iter(lambda: site._peer.recv(2048), b"end"))
    assert [message[16:18] for message in messages] == [b"\0\3"] * is_sent  # SYN_RECV


@pytest.mark.parametrize("forward", [Forward.NAT, Forward.DR, Forward.TUN])
async def test_a_flow_of_udp_does_not_count_as_active_on_the_peer(forward):
    (message,) = encode_connections(
        1, [OpenConnection(Protocol.UDP, CLIENT, HELD, SERVER, forward)]
    )
    assert int.from_bytes(message[12:16]) & 0x100  # IP_VS_CONN_F_INACTIVE
