"""The link that gives a new peer the connections through DR and TUN."""

import contextlib

import pytest
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.daemon.director.sync.ipvs_link import FILL_TIMEOUT, IpvsLink
from lvskeeper.daemon.specs.director import DirectorSpec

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
