"""The link that gives a new peer the connections that only IPVS knows."""

import contextlib
import socket
from math import inf

import pytest
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.core.ipvs.sync_messages import PORT
from lvskeeper.core.ipvs.types import DestKey, Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.director.sync.ipvs_link import FILL_TIMEOUT, IpvsLink, _uncopied_connections
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec

pytestmark = [pytest.mark.root, pytest.mark.asyncio]


@pytest.mark.parametrize(("limit", "partial"), [(FILL_TIMEOUT, False), (0.0, True)])
async def test_a_listing_that_reaches_its_time_limit_is_partial(monkeypatch, limit, partial):
    monkeypatch.setattr("lvskeeper.daemon.director.sync.ipvs_link.FILL_TIMEOUT", limit)
    with empty_namespace():
        run("ip link set lo up multicast on")
        # The loopback returns the beats, so the link is its own peer
        with contextlib.closing(IpvsLink(SyncDaemon(SyncState.MASTER, "lo"))) as link:
            await until(lambda: link.exchange_beats(ready=True) or link._peers.unfilled())
            await link.fill_peers(DirectorSpec(), serving=True, with_nat=False)
            assert link.is_partial is partial


async def test_of_nat_a_peer_gets_only_tcp_to_a_held_address_without_a_mark():
    def nat(key, to):
        return VirtualServerSpec(str(key), (key,), "rr", (RealServerSpec(*to, Forward.NAT),))

    held, other, client, server, marked = (DestKey(bytes((10, 0, 0, n)), 80) for n in range(1, 6))
    listed = [
        (Protocol.TCP, client, held, server),
        (Protocol.TCP, client, other, server),
        (Protocol.UDP, client, held, server),
        (Protocol.TCP, client, held, marked),
    ]
    by_port = (nat(ServiceKey(Family.INET, kind, *vip), to) for kind, _, vip, to in listed)
    by_mark = nat(ServiceKey(Family.INET, Protocol.TCP, fwmark=7), marked)
    spec = DirectorSpec(virtual_servers=(*by_port, by_mark))
    with empty_namespace():
        run("ip link set lo up")
        run("ip addr add 10.0.0.1/32 dev lo")
        sent = [each[:4] for each in _uncopied_connections(spec, listed, with_nat=True)]
        assert sent == listed[:1]
        assert not list(_uncopied_connections(spec, listed, with_nat=False))


async def test_a_peer_that_returns_as_master_gets_the_direct_connections_of_its_vip():
    vip, client, server = (DestKey(bytes((10, 0, 0, n)), 80) for n in range(1, 4))
    key, real = ServiceKey(Family.INET, Protocol.TCP, *vip), RealServerSpec(*server, Forward.DR)
    spec = DirectorSpec(virtual_servers=(VirtualServerSpec(str(key), (key,), "rr", (real,)),))
    listed = [(Protocol.TCP, client, vip, server)]
    with empty_namespace():
        assert list(_uncopied_connections(spec, listed, with_nat=False))


async def test_a_peer_that_was_only_cut_off_gets_no_nat(monkeypatch):
    async def meet():
        await until(lambda: link.exchange_beats(ready=True) or link._peers.unfilled())
        await link.fill_peers(spec, serving=True, with_nat=True)
        link._socket.send(b"end")
        return client.address in b"".join(iter(lambda: peer.recv(2048), b"end"))

    vip, client, server = (DestKey(bytes((127, 0, 0, n)), 80) for n in range(1, 4))
    key, real = ServiceKey(Family.INET, Protocol.TCP, *vip), RealServerSpec(*server, Forward.NAT)
    spec = DirectorSpec(virtual_servers=(VirtualServerSpec(str(key), (key,), "rr", (real,)),))
    listed = [(Protocol.TCP, client, vip, server)]
    monkeypatch.setattr(f"{IpvsLink.__module__}.open_connections", lambda _: listed)
    with empty_namespace(), socket.socket(type=socket.SOCK_DGRAM) as peer:
        run("ip link set lo up multicast on")
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        peer.bind(("", PORT))
        with contextlib.closing(IpvsLink(SyncDaemon(SyncState.MASTER, "lo"))) as link:
            assert await meet()
            link._peers.on_beats((), inf)
            assert not await meet()
