"""Rules of other programs beside a director: what it reports, and when."""

import asyncio
import time
from pathlib import Path

import pytest
from support.daemon.director_site import Site, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.firewall_rule_sets import FIREWALLS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.daemon.director.rules import firewalls
from lvskeeper.daemon.director.rules.firewalls import Firewalls
from lvskeeper.observe.events import fullnat as events

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock,
]

NOTICED = 10.0
"""Seconds. The promise to operators."""
CONFIG = (
    "virtual_server 198.51.100.1 80 {\n protocol TCP\n lb_algo rr\n lb_kind NAT\n"
    " real_server 10.0.0.2 80 {\n }\n}\n"
)
DOCKER = FIREWALLS["Docker"]


@pytest.fixture(autouse=True)
def namespace():
    with empty_namespace():
        for device, address in (("front", "192.0.2.1"), ("back", "10.0.0.1")):
            run(f"ip link add {device} type veth peer name {device}1; ip link set {device} up")
            run(f"ip link set {device}1 up; ip addr add {address}/24 dev {device}")
        yield


async def seen(here: Site, kind: type, count: int = 1) -> list:
    began = time.monotonic()
    while len(found := [one for one in here.events if isinstance(one, kind)]) < count:
        assert time.monotonic() - began < NOTICED
        await asyncio.sleep(0.05)
    return found


async def test_rules_loaded_before_and_after(tmp_path: Path) -> None:
    run("nft -f -", data=DOCKER)
    async with site(FakeIpvs(), tmp_path) as here:
        await here.applied(CONFIG)
        (rule,) = here.component(Firewalls).blocking
        assert (rule.program, rule.services) == ("Docker", ("tcp 198.51.100.1:80",))
        (event,) = await seen(here, events.FirewallBlocks)
        assert event.cure == "run iptables -I DOCKER-USER -i back -j ACCEPT"

        run("nft 'insert rule ip filter DOCKER-USER iifname back accept'")
        await seen(here, events.FirewallPasses)
        assert here.component(Firewalls).blocking == ()

        run("nft delete table ip filter")
        run("nft -f -", data=DOCKER)
        await seen(here, events.FirewallBlocks, 2)


async def test_slow_readings_do_not_delay_the_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = firewalls.read_firewalls

    async def read_slowly():
        await asyncio.sleep(0.8)
        return await read()

    monkeypatch.setattr(firewalls, "read_firewalls", read_slowly)
    async with site(FakeIpvs(), tmp_path) as here:
        await here.applied(CONFIG)
        run("nft -f -", data=DOCKER)
        await seen(here, events.FirewallBlocks)
        run("nft delete table ip filter")
        await seen(here, events.FirewallPasses)


async def test_a_new_service_behind_known_rules(tmp_path: Path) -> None:
    run("nft -f -", data=FIREWALLS["ufw"])
    async with site(FakeIpvs(), tmp_path) as here:
        await here.applied(CONFIG.replace("NAT", "DR"))
        assert here.component(Firewalls).blocking == ()
        await here.applied(
            CONFIG.replace("NAT", "DR").replace(" 80 {\n protocol", " 443 {\n protocol")
        )
        (rule,) = here.component(Firewalls).blocking
        assert rule.command == "ufw allow 443/tcp"
