"""The table of VRRP while somebody else changes the ruleset, in a network namespace of its own."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final
from unittest.mock import patch

import pytest
from msgspec.structs import replace
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.validate import Rules
from lvskeeper.daemon.router.addresses.vip_firewall import VipFirewallManager
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.vip_firewall import TABLE
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.events.event import Event
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock(skip=False),
]

KEY: Final = InstanceKey("lo", 4, 1)
VIP: Final = HeldAddress(parse_address("192.0.2.100"), 32, "lo")
BLOCKING: Final = RouterSpec(
    instances=(
        InstanceConfig(InstanceSpec(KEY, "VI_1"), Rules(3, 1, 1.0), addresses=(VIP,), accept=False),
    )
)


@asynccontextmanager
async def guarding(
    events: list[Event], spec: RouterSpec = BLOCKING
) -> AsyncIterator[VipFirewallManager]:
    """Yield the guard at work for *spec*, in a namespace of its own."""
    with empty_namespace():
        shared = Shared(events.append, print, Path("/run"))
        guard = VipFirewallManager(shared)
        await guard.prepare(spec)
        work = asyncio.create_task(guard.run())
        try:
            yield guard
        finally:
            work.cancel()
            await asyncio.wait({work})
            await guard.finish()
            await shared.scripts.close()
        assert TABLE not in run("nft list tables")


def blocked() -> bool:
    return "192.0.2.100" in run("nft list ruleset")


async def test_a_flushed_table_is_back_at_the_news_of_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lvskeeper.daemon.router.addresses.vip_firewall.POLL_INTERVAL", 3600)
    events: list[Event] = []
    async with guarding(events):
        await asyncio.sleep(0)
        run("nft flush ruleset")
        await until(blocked)
    assert events == []


async def test_a_reload_does_not_take_a_flushed_table_for_its_own(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.router.addresses.vip_firewall.POLL_INTERVAL", 0.05)
    async with guarding([]) as guard:
        run("nft flush ruleset")
        await guard.prepare(replace(BLOCKING, router_id="another"))
        await until(blocked)


async def test_a_repair_that_fails_is_reported_once_until_a_repair_works(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.router.addresses.vip_firewall.POLL_INTERVAL", 0.02)
    broken = tmp_path / "broken"
    path = run("command -v nft").strip()
    nft = tmp_path / "nft"
    nft.write_text(
        f'#!/bin/sh\n[ -e {broken} ] || exec {path} "$@"\necho x >>{broken}; exit 1\n',
        encoding="ascii",
    )
    nft.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/sbin:/usr/bin:/sbin:/bin")
    events: list[Event] = []
    async with guarding(events):
        broken.touch()
        run(f"{path} flush ruleset")
        await until(lambda: len(broken.read_text(encoding="ascii").splitlines()) >= 3)
        (event,) = events
        assert isinstance(event, UpkeepFailed)
        broken.unlink()
        await until(blocked)
    assert events == [event]


async def test_a_busy_firewall_does_not_make_the_router_read_its_table_at_each_change(monkeypatch):
    monkeypatch.setattr("lvskeeper.daemon.router.addresses.vip_firewall.CHANGE_DELAY", 3600)
    async with guarding([]):
        with patch.object(
            TableReader, "fingerprint", autospec=True, side_effect=TableReader.fingerprint
        ) as reading:
            run("nft add table first")  # before the loop sees the router's own transaction
            await until(lambda: reading.called)
            for number in range(20):
                other = await asyncio.create_subprocess_exec("nft", f"add table other{number}")
                assert await other.wait() == 0
        assert reading.call_count <= 2  # a regular check may come before the first notification
