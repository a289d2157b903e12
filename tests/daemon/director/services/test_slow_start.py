"""A real server that returns gets its weight step by step in the kernel."""

import asyncio
from collections.abc import Iterator
from math import inf
from pathlib import Path

import pytest
from support.daemon.director_site import PORTS, configuration, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace

from lvskeeper.core.ipvs.dialect import MAINLINE

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.steady_clock]


@pytest.fixture
def namespace() -> Iterator[None]:
    with empty_namespace():
        yield


@pytest.mark.usefixtures("namespace")
@pytest.mark.asyncio
async def test_weights_rise_and_end_as_configured(tmp_path: Path) -> None:
    kernel = FakeIpvs(MAINLINE)
    text = configuration(*PORTS[:2], extra="  slow_start 3").replace("lb_algo rr", "lb_algo wlc")

    def weights() -> dict[int, int]:
        (entry,) = kernel.table.values()
        return {key.port: one.weight for key, one in entry.destinations.items()}

    seen = []

    def whole() -> bool:
        if weights() not in seen[-1:]:
            seen.append(weights())
        return weights() == {PORTS[0]: 1, PORTS[1]: 1}

    async with listening(PORTS[0]), site(kernel, tmp_path) as here:
        await here.applied(text)
        await here.until(lambda: weights() == {PORTS[0]: 1})
        await asyncio.sleep(3)  # then the first one is no newcomer
        async with listening(PORTS[1]):
            await here.until(lambda: len(weights()) == 2)
            await here.until(whole)
            for name in ("slow_start_began", "slow_start_ended"):
                (event,) = here.named(name)
                assert event.real_server.endswith(f":{PORTS[1]}")
    steps = [one[PORTS[1]] for one in seen]
    assert {one[PORTS[0]] for one in seen[:-1]} == {1000}
    assert steps[:-1] == sorted(set(steps[:-1]))
    assert len(steps) >= 4
    assert steps[0] <= 200


@pytest.mark.usefixtures("namespace")
@pytest.mark.asyncio
async def test_servers_that_return_together_end_with_their_weights(tmp_path: Path) -> None:
    """Their steps differ only for moments, and a delayed write to the kernel can meet one."""
    kernel = FakeIpvs(MAINLINE)
    text = configuration(*PORTS[:2], extra="  slow_start 5").replace("lb_algo rr", "lb_algo wrr")

    def weights() -> list[int]:
        (entry,) = kernel.table.values()
        return sorted(server.weight for server in entry.destinations.values())

    async with listening(*PORTS[:2]), site(kernel, tmp_path) as here:
        await here.applied(text)
        reconciler = here.director._reconciler
        await here.until(lambda: not reconciler.virtual_servers.starting())
        (virtual,) = reconciler.virtual_servers
        first, second = virtual.pool.servers.values()
        now = asyncio.get_running_loop().time()
        first.since, second.since = now - 0.501, now - 0.4
        first.weighted_since = second.weighted_since = -inf
        reconciler.virtual_servers.return_changed([virtual])
        await reconciler.flush()
        assert weights() == [5, 10]
        await here.until(lambda: weights() == [1, 1])
