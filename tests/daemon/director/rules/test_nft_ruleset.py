"""The keeper of the table in a network namespace of its own: SYN cookies, health, restarts."""

import asyncio
import gc
import json
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio
from msgspec.structs import replace
from support.kernel.nft_gate import NftGate
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.director.rules import nft_ruleset as fullnat
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.router.addresses.packet_hold import PacketHold
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.specs.director import (
    DefenceSpec,
    DirectorSpec,
    LocalAddressSpec,
    PoolSpec,
    RealServerSpec,
    SynProxySpec,
    TcpDefence,
    VirtualServerSpec,
)
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.client import Nft, NftTimeoutError
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.fullnat import (
    FullnatApplied,
    RulesetRepaired,
    SynProxyChanged,
    TimestampKept,
)
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.steady_clock]

WEB = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 80)
TLS = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 443)
WEB6 = ServiceKey(Family.INET6, Protocol.TCP, parse_address("2001:db8:f::1"), 80)
LIPS = PoolSpec(
    "lips",
    (LocalAddressSpec(parse_address("10.0.0.9")), LocalAddressSpec(parse_address("fd00::9"))),
)
TOA_RULE, COOKIE_RULE = "reset tcp option", "@tried4"


def director(
    *keys: ServiceKey, cookies: bool = True, defence: DefenceSpec | None = None, toa: int = 0
) -> DirectorSpec:
    server = RealServerSpec(parse_address("10.1.1.2"), 80, Forward.FULLNAT, toa=toa)
    virtual_servers = tuple(
        VirtualServerSpec(
            str(key), (key,), "rr", (server,), pool="lips",
            syn_proxy=SynProxySpec() if cookies else None, defence=defence or DefenceSpec(),
        )
        for key in keys
    )  # fmt: skip
    return DirectorSpec(virtual_servers=virtual_servers, pools=(LIPS,))


class Stage:
    """A keeper and its events; another keeper may follow it."""

    def __init__(self) -> None:
        self.events: list[Event] = []
        self.keeper = NftRuleset(self.events.append)

    def restart(self) -> None:
        self.keeper.close()
        self.events.clear()
        self.keeper = NftRuleset(self.events.append)

    async def start(self, spec: DirectorSpec, *served: ServiceKey) -> None:
        await self.keeper.prepare(spec)
        await self.keeper.prune(spec, set(served))

    def kinds(self) -> list[type[Event]]:
        return [type(event) for event in self.events]


@pytest_asyncio.fixture
async def stage() -> AsyncIterator[Stage]:
    with empty_namespace():
        stage = Stage()
        yield stage
        stage.keeper.close()


def elements(name: str = "syn_port4") -> set[int]:
    """Return the ports in a map or set of the table."""
    listing = json.loads(run("nft -j list table inet lvskeeper"))["nftables"]
    (body,) = (
        item[kind] for item in listing for kind in ("map", "set")
        if item.get(kind, {}).get("name") == name
    )  # fmt: skip
    found = (item[0] if isinstance(item, list) else item for item in body.get("elem", ()))
    return {item["concat"][1] for item in found}


def handle() -> int:
    """Return the table's handle, which another table of its name would not have."""
    # Not from `list tables`: there nft 1.0.6 prints freed memory as the flags of the guard.
    listing = json.loads(run("nft -j list table inet lvskeeper"))["nftables"]
    (number,) = (item["table"]["handle"] for item in listing if "table" in item)
    return number


@pytest.mark.asyncio
async def test_a_new_service_is_behind_cookies_only_after_its_servers_are_there(
    stage: Stage,
) -> None:
    spec = director(WEB, TLS)
    await stage.keeper.prepare(spec)
    assert elements() == set()
    await stage.keeper.prune(spec, {WEB})
    assert elements() == elements("cookie_port4") == {80}


@pytest.mark.asyncio
async def test_health_moves_elements_and_leaves_the_table(stage: Stage) -> None:
    await stage.start(director(WEB, TLS), WEB, TLS)
    table = handle()
    await stage.keeper.withdraw({WEB})
    assert elements() == elements("cookie_port4") == {443}
    await stage.keeper.withdraw({WEB})
    await stage.keeper.admit({WEB})
    assert elements() == elements("cookie_port4") == {80, 443}
    assert handle() == table
    changes = [event for event in stage.events if isinstance(event, SynProxyChanged)]
    assert [(event.services, event.change) for event in changes] == [
        (str(WEB), "left"),
        (str(WEB), "returned"),
    ]


@pytest.mark.asyncio
async def test_health_is_kept_through_changes_by_other_programs(stage: Stage) -> None:
    await stage.start(director(WEB, TLS), WEB)
    run("nft flush ruleset")
    await stage.keeper.check_drift()
    assert elements() == {80}
    assert RulesetRepaired in stage.kinds()
    run("nft flush map inet lvskeeper syn_port4")
    await stage.keeper.withdraw({WEB})
    assert elements() == elements("cookie_port4") == set()
    run("nft delete table inet lvskeeper")
    await stage.keeper.admit({TLS})
    assert elements() == {443}
    await stage.keeper.check_drift()
    assert stage.kinds().count(RulesetRepaired) == 1


@pytest.mark.asyncio
async def test_health_does_not_wait_for_a_listing(stage: Stage, tmp_path: Path) -> None:
    """One lasts for as long as others make one transaction after the other."""
    gate = NftGate(tmp_path)
    with gate.in_path():
        await stage.start(director(WEB, TLS), WEB, TLS)
    run("nft add table inet other")
    gate.close("list")
    checking = asyncio.create_task(stage.keeper.check_drift())
    await until(lambda: gate.has_waited)
    await stage.keeper.withdraw({WEB})
    assert not checking.done()
    assert elements() == {443}
    gate.open()
    await checking
    assert elements() == {443}
    assert RulesetRepaired not in stage.kinds()


@pytest.mark.asyncio
async def test_a_reload_replaces_a_table_that_cannot_be_listed(
    stage: Stage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate = NftGate(tmp_path)
    with gate.in_path():
        await stage.start(director(WEB, TLS), WEB, TLS)
    run("nft add table inet other")
    gate.close("list")
    monkeypatch.setattr(fullnat, "LISTING_TIMEOUT", 0.02)
    with pytest.raises(OperatorError, match="did not answer"):
        await stage.keeper.check_drift()
    await stage.start(director(WEB), WEB)
    assert elements() == {80}


@pytest.mark.asyncio
async def test_what_health_could_not_bring_about_is_done_later(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    await stage.start(director(WEB, TLS), WEB, TLS)
    with monkeypatch.context() as broken:

        async def refuse(_self: Nft, _text: str) -> int:
            raise OperatorError("no", status=ExitStatus.KERNEL)

        broken.setattr(Nft, "apply", refuse)
        with pytest.raises(OperatorError):
            await stage.keeper.withdraw({WEB})
    assert elements() == {80, 443}
    await stage.keeper.check_drift()
    assert elements() == {443}


@pytest.mark.asyncio
async def test_a_refused_change_for_firewalls_is_tried_again(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = RealServerSpec(parse_address("10.1.1.2"), 80, Forward.DR)
    service = VirtualServerSpec(str(WEB), (WEB,), "rr", (server,))
    spec = DirectorSpec(virtual_servers=(service,))
    await stage.start(spec)
    with monkeypatch.context() as broken:

        async def refuse(*_: object) -> int:
            raise OperatorError("no", status=ExitStatus.KERNEL)

        broken.setattr(Nft, "apply", refuse)
        with pytest.raises(OperatorError):
            await stage.keeper.follow_firewalls(spec, tracked=True)
    assert not stage.keeper.tracked
    await stage.keeper.follow_firewalls(spec, tracked=True)
    assert stage.keeper.tracked
    assert "notrack" in run("nft list table inet lvskeeper")


@pytest.mark.asyncio
async def test_a_restart_takes_the_table_over_as_it_is(stage: Stage) -> None:
    spec = director(WEB, TLS, WEB6, defence=DefenceSpec(TcpDefence.VIP, udp=True, fragments=True))
    await stage.start(spec, WEB, WEB6)
    table = handle()
    stage.restart()
    await stage.start(spec, WEB, WEB6)
    assert handle() == table
    assert elements() == elements("syn_port6") == {80}
    assert stage.events == []


@pytest.mark.asyncio
async def test_a_restart_with_other_defences_replaces_the_table(stage: Stage) -> None:
    await stage.start(director(WEB, TLS), WEB)
    stage.restart()
    (vip,) = director(WEB, defence=DefenceSpec(TcpDefence.VIP)).virtual_servers
    spec = director(WEB, TLS)
    others = tuple(one for one in spec.virtual_servers if one.name != vip.name)
    await stage.start(replace(spec, virtual_servers=(vip, *others)), WEB)
    assert elements("tcp_port4") == {80, 443}, "the one is defended, the other is not hurt"


@pytest.mark.asyncio
async def test_a_hold_of_the_router_is_neither_repaired_nor_ended_by_health_or_a_restart(
    stage: Stage,
) -> None:
    spec = replace(director(WEB, TLS), state_sync=StateSyncSpec())
    assert stage.keeper.held() is None
    await stage.start(spec, WEB, TLS)
    assert stage.keeper.held() == (0, 0)
    failures: list[Event] = []
    router = PacketHold(Shared(failures.append, print, Path("/run")))
    router.before_instances(RouterSpec(hold=60.0))
    router.begin(asyncio.get_running_loop().time())
    await until(lambda: run("nft list set inet lvskeeper hold").count("expires") == 2)
    assert failures == []
    await stage.keeper.check_drift()
    await stage.keeper.withdraw({WEB})
    stage.restart()
    await stage.start(spec, WEB, TLS)
    await stage.keeper.check_drift()
    assert RulesetRepaired not in stage.kinds()
    assert run("nft list set inet lvskeeper hold").count("expires") == 2
    # The control: without connections from a peer there is no such set.
    await stage.start(replace(spec, state_sync=None), WEB, TLS)
    assert stage.keeper.held() is None


@pytest.mark.asyncio
async def test_hooks_outlive_services_and_restarts_and_go_at_a_clean_stop(stage: Stage) -> None:
    await stage.start(director(WEB), WEB)
    await stage.start(director(WEB, cookies=False))
    assert elements() == set()
    await stage.start(DirectorSpec())
    assert elements() == set()
    stage.restart()
    await stage.start(DirectorSpec())
    assert elements() == set()
    assert "synproxy" in run("nft list chain inet lvskeeper cookie_keep")
    stage.restart()
    await stage.start(director(TLS), TLS)
    assert elements() == {443}
    stage.restart()
    await stage.keeper.remove()
    assert "lvskeeper" not in run("nft list tables")


@pytest.mark.asyncio
async def test_blocked_ports_are_held_as_long_as_the_hooks_of_cookies_stay(stage: Stage) -> None:
    async def holds_ports(*, cookies: bool) -> bool:
        await stage.start(replace(director(WEB, cookies=cookies), state_sync=StateSyncSpec()), WEB)
        return "chain hold_ports" in run("nft list table inet lvskeeper")

    assert not await holds_ports(cookies=False)
    assert await holds_ports(cookies=True)
    assert await holds_ports(cookies=False)
    stage.restart()
    assert await holds_ports(cookies=False)


@pytest.mark.asyncio
async def test_the_guard_keeps_the_hooks_of_cookies_too(stage: Stage) -> None:
    await stage.start(director(WEB, cookies=False))
    assert "synproxy" not in run("nft list ruleset | sed -n '/lvskeeper_guard/,/^}/p'")
    await stage.start(director(WEB), WEB)
    assert "synproxy" in run("nft list ruleset | sed -n '/lvskeeper_guard/,/^}/p'")
    await stage.start(director(WEB, cookies=False))
    await stage.start(DirectorSpec())
    assert "synproxy" in run("nft list ruleset | sed -n '/lvskeeper_guard/,/^}/p'")


@pytest.mark.asyncio
@pytest.mark.parametrize("unknown", [[TOA_RULE], [COOKIE_RULE], [TOA_RULE, COOKIE_RULE]])
async def test_only_the_rules_that_nft_refuses_are_left_out(stage, monkeypatch, unknown):
    original = Nft.check

    async def old(self: Nft, text: str) -> None:
        if any(words in text for words in unknown):
            raise OperatorError("syntax error", status=ExitStatus.KERNEL)
        await original(self, text)

    monkeypatch.setattr(Nft, "check", old)
    await stage.start(director(WEB), WEB)
    await stage.start(director(WEB, TLS, toa=254), WEB, TLS)
    assert elements() == {80, 443}
    listing = run("nft list table inet lvskeeper")
    assert [words for words in (TOA_RULE, COOKIE_RULE) if words not in listing] == unknown
    assert stage.kinds().count(TimestampKept) == unknown.count(COOKIE_RULE)


@pytest.mark.asyncio
async def test_a_slow_nft_is_not_taken_for_an_old_kernel(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    original = Nft.check

    async def slow_once(_self: Nft, _text: str) -> None:
        monkeypatch.setattr(Nft, "check", original)
        raise NftTimeoutError("nft did not answer", status=ExitStatus.KERNEL)

    monkeypatch.setattr(Nft, "check", slow_once)
    with pytest.raises(NftTimeoutError):
        await stage.start(director(WEB), WEB)
    await stage.start(director(WEB), WEB)
    assert COOKIE_RULE in run("nft list table inet lvskeeper")


@pytest.mark.asyncio
async def test_what_the_kernel_lacks_altogether_is_reported_before_anything_changes(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    await stage.start(director(WEB, cookies=False))
    before = run("nft list ruleset")

    async def lacking(_self: Nft, _text: str) -> None:
        raise OperatorError("nft refused: synproxy", status=ExitStatus.KERNEL)

    monkeypatch.setattr(Nft, "check", lacking)
    with pytest.raises(OperatorError, match="synproxy"):
        await stage.keeper.prepare(director(WEB))
    assert run("nft list ruleset") == before
    assert FullnatApplied in stage.kinds()


def cpu() -> float:
    """Return the CPU seconds of this process and of those that it started: others do not count."""
    return sum(os.times()[:4])


@pytest.mark.asyncio
async def test_five_thousand_services_are_programmed_in_seconds_off_the_loop(stage: Stage) -> None:
    keys = [
        ServiceKey(Family.INET, Protocol.TCP, parse_address(f"198.18.{n // 250}.{n % 250}"), 80)
        for n in range(5000)
    ]
    spec = director(*keys, defence=DefenceSpec(TcpDefence.VIP, udp=True, fragments=True))
    used = cpu()
    full_collections = gc.get_stats()[-1]["collections"]
    await stage.start(spec, *keys)
    assert gc.get_stats()[-1]["collections"] == full_collections, "each holds the loop"
    assert gc.isenabled()
    assert cpu() - used < 10
    used = cpu()
    await stage.keeper.withdraw({keys[0]})
    await stage.keeper.admit({keys[0]})
    assert cpu() - used < 1
