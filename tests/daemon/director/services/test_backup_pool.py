"""Backup servers are in the kernel's table while too many of the others are down."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.director_site import PORTS, configuration, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace

from lvskeeper.core.ipvs.dialect import MAINLINE

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.steady_clock]

FIRST, BACKUP = PORTS[:2]


@pytest.fixture
def namespace() -> Iterator[None]:
    with empty_namespace():
        yield


@pytest.mark.usefixtures("namespace")
@pytest.mark.asyncio
async def test_a_backup_server_replaces_a_failed_one(tmp_path: Path) -> None:
    kernel = FakeIpvs(MAINLINE)
    text = configuration(FIRST, BACKUP)
    place = text.rindex("real_server")
    text = f"{text[:place]}backup_{text[place:]}"

    def weights() -> dict[int, int]:
        (entry,) = kernel.table.values()
        return {key.port: one.weight for key, one in entry.destinations.items()}

    async with listening(BACKUP), site(kernel, tmp_path) as here:
        async with listening(FIRST):
            await here.applied(text)
            await here.until(lambda: weights() == {FIRST: 1})
        await here.until(lambda: weights() == {BACKUP: 1})
        assert here.named("backup_servers_serve")[-1].down == "1 of 1"
        async with listening(FIRST):
            # The backup server keeps its connections.
            await here.until(lambda: weights() == {FIRST: 1, BACKUP: 0})
        assert here.named("backup_servers_rest")[-1].up
