"""The router role at the end of a channel, with an instance on the loopback interface."""

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise, product
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import LIMIT, until

from lvskeeper.core.fullnat.ruleset import Ruleset, render
from lvskeeper.core.fullnat.takeover_hold import Hold
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.core.vrrp.spec import GroupSpec, InstanceSpec, Start
from lvskeeper.core.vrrp.tracking.priority import Track, TrackId, TrackKind
from lvskeeper.core.vrrp.tracking.trackers import ScriptSpec
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.validate import Peer, Rules
from lvskeeper.daemon.ipc.channel import (
    Applied,
    Apply,
    Channel,
    DirectorHeartbeat,
    FromRole,
    Report,
    Stop,
    Stopped,
)
from lvskeeper.daemon.planning.change import Change
from lvskeeper.daemon.planning.router_reload import compare_router
from lvskeeper.daemon.router.role import RouterRole
from lvskeeper.daemon.specs.common import Fifo, Script
from lvskeeper.daemon.specs.router import (
    GroupConfig,
    InstanceConfig,
    Notifies,
    RouterSpec,
    TrackedScript,
)
from lvskeeper.kernel.system.older_kernels import time_since_boot
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import VrrpImpaired, VrrpReport, VrrpStateChanged
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock(skip=False),
]

HERE, PEER = parse_address("127.0.0.1"), parse_address("127.0.0.9")


def config(vrid: int, *addresses: HeldAddress) -> InstanceConfig:
    key = InstanceKey("lo", 4, vrid)
    spec = InstanceSpec(key, f"VI_{vrid}", HERE, version=3, priority=200, interval=0.05)
    return InstanceConfig(spec, Rules(3, vrid, 0.05, peers=(Peer(PEER),)), addresses=addresses)


class Boss:
    """What the supervisor is to the role."""

    def __init__(self, channel: Channel, role: RouterRole, masters: asyncio.Semaphore) -> None:
        self._channel = channel
        self.role = role
        self.masters = masters
        """Counts the transitions to MASTER."""
        self.events: list[Event] = []
        self._decoder: msgspec.json.Decoder[FromRole] = msgspec.json.Decoder(FromRole)

    async def apply(self, generation: int, spec: RouterSpec) -> list[FromRole]:
        """Let the role have *spec*; return what it said from then on, its answer the last."""
        await self._channel.send(Apply(generation, msgspec.Raw(msgspec.json.encode(spec))))
        return await self.receive(Applied(generation, instances=len(spec.instances)))

    async def receive(self, last: FromRole) -> list[FromRole]:
        received: list[FromRole] = []
        async with asyncio.timeout(LIMIT):
            while last not in received:
                message = await self._channel.receive(self._decoder)
                assert message is not None
                received.append(message)
        return received

    async def report(self) -> list[VrrpReport]:
        """Request the state of all instances; return their reports."""
        await self._channel.send(Report())
        await until(lambda: any(isinstance(one, VrrpReport) for one in self.events))
        return [one for one in self.events if isinstance(one, VrrpReport)]

    async def stop(self) -> None:
        await self._channel.send(Stop(remove=True))
        await self.receive(Stopped())


@asynccontextmanager
async def role(run_dir: Path) -> AsyncIterator[Boss]:
    own_end, theirs = socket.socketpair()
    masters = asyncio.Semaphore(0)

    def emit(event: Event) -> None:
        boss.events.append(event)
        if isinstance(event, VrrpStateChanged) and event.new == "MASTER":
            masters.release()

    channels = await Channel.connect(theirs), await Channel.connect(own_end)
    made = RouterRole(channels[0], run_dir, emit)
    boss = Boss(channels[1], made, masters)
    task = asyncio.create_task(made.run())
    try:
        yield boss
        await boss.stop()
    finally:
        await asyncio.wait({task}, timeout=LIMIT)
        for channel in channels:
            channel.close()
        assert task.done()


async def test_a_reload_sends_the_state_of_the_newly_followed_instance(
    tmp_path: Path,
) -> None:
    instances = (config(1), config(2))
    async with role(tmp_path) as boss:
        await boss.apply(1, RouterSpec(instances=instances))
        await asyncio.wait_for(boss.masters.acquire(), LIMIT)
        await asyncio.wait_for(boss.masters.acquire(), LIMIT)
        received = await boss.apply(2, RouterSpec(instances=instances, sync_instance="VI_2"))
        reported = SyncRole(master=True, others=True, alone=True, masters=2)
        assert reported in received or reported in await boss.receive(reported)


async def test_the_loss_of_one_of_several_other_instances_counts_as_a_loss() -> None:
    more, fewer = (SyncRole(master=True, others=True, masters=count) for count in (3, 2))
    assert (fewer.has_lost(more), more.has_lost(fewer), more.has_lost(more)) == (True, False, False)


def with_spec(instance: InstanceConfig, **changes: object) -> InstanceConfig:
    return replace(instance, spec=replace(instance.spec, **changes))


@asynccontextmanager
async def fifo_lines(path: Path) -> AsyncIterator[list[str]]:
    """Make a FIFO; yield the list that gets its lines."""
    os.mkfifo(path, 0o600)
    pipe, lines, loop = os.open(path, os.O_RDWR), [], asyncio.get_running_loop()
    loop.add_reader(pipe, lambda: lines.extend(os.read(pipe, 1 << 16).decode().splitlines()))
    try:
        yield lines
    finally:
        loop.remove_reader(pipe)
        os.close(pipe)


async def test_the_first_transition_waits_for_the_script_host(tmp_path: Path) -> None:
    instance = replace(config(1), notifies=Notifies(backup=Script(("/bin/true",))))
    async with role(tmp_path) as boss:
        await boss.apply(1, RouterSpec(instances=(instance,)))
        assert boss.role._reconciler._scripts._host.ready


@pytest.mark.parametrize(
    ("program", "priority", "states"),
    [
        ("/bin/false", 200, ["FAULT"]),
        ("/bin/true", 200, ["BACKUP", "MASTER"]),
        ("/bin/true", 255, ["MASTER"]),
    ],
)
async def test_a_member_reports_backup_only_when_its_whole_group_can_start(
    tmp_path: Path, program: str, priority: int, states: list[str]
) -> None:
    one, two = (with_spec(config(vrid), priority=priority, start=Start.MASTER) for vrid in (1, 2))
    spec = RouterSpec(
        instances=(with_spec(one, tracks=(Track(TrackId(TrackKind.SCRIPT, "check")),)), two),
        groups=(GroupConfig(GroupSpec("G", (one.spec.key, two.spec.key))),),
        scripts=(TrackedScript("check", Script((program,)), ScriptSpec(timeout=LIMIT)),),
        fifos=(Fifo(str(tmp_path / "fifo")),),
    )
    async with fifo_lines(tmp_path / "fifo") as lines, role(tmp_path) as boss:
        await boss.apply(1, spec)
        await until(lambda: f'GROUP "G" {states[-1]} 0' in lines)
        for name in ('"VI_1"', '"VI_2"', '"G"'):
            assert [line.split()[2] for line in lines if name in line] == states


async def test_a_group_does_not_stop_while_a_new_member_waits_for_its_script(
    tmp_path: Path,
) -> None:
    old, new = (with_spec(config(vrid), interval=40.0) for vrid in (1, 2))
    before = RouterSpec(
        instances=(old,),
        groups=(GroupConfig(GroupSpec("G", (old.spec.key,))),),
        fifos=(Fifo(str(tmp_path / "fifo")),),
    )
    after = replace(
        before,
        instances=(old, with_spec(new, tracks=(Track(TrackId(TrackKind.SCRIPT, "check")),))),
        groups=(GroupConfig(GroupSpec("G", (old.spec.key, new.spec.key))),),
        scripts=(TrackedScript("check", Script(("/bin/true",)), ScriptSpec(timeout=LIMIT)),),
    )
    async with fifo_lines(tmp_path / "fifo") as lines:
        async with role(tmp_path) as boss:
            await boss.apply(1, before)
            await boss.apply(2, after)
            await until(lambda: 'INSTANCE "VI_2" BACKUP 200' in lines)
        await until(lambda: 'GROUP "G" STOP 0' in lines)
    assert [line.split()[2] for line in lines if "GROUP" in line] == ["BACKUP", "STOP"]


@pytest.mark.parametrize("is_set", [False, True])
async def test_a_reload_can_write_the_states_again(tmp_path: Path, is_set: bool) -> None:
    master, backup = config(1), with_spec(config(2), interval=40.0)
    spec = RouterSpec(
        instances=(master, backup),
        groups=(GroupConfig(GroupSpec("G", (master.spec.key,))),),
        fifos=(Fifo(str(tmp_path / "fifo")),),
        states_on_reload=is_set,
    )
    added = with_spec(config(3), interval=40.0)
    async with fifo_lines(tmp_path / "fifo") as lines:
        async with role(tmp_path) as boss:
            await boss.apply(1, spec)
            await until(lambda: 'GROUP "G" MASTER 0' in lines)
            lines.clear()
            await boss.apply(2, replace(spec, instances=(master, backup, added)))
        await until(lambda: 'GROUP "G" STOP 0' in lines)
    repeated = ['GROUP "G" MASTER 0', 'INSTANCE "VI_2" BACKUP 200'] * is_set
    assert [line for line in lines if "STOP" not in line] == [
        'INSTANCE "VI_3" BACKUP 200',
        *repeated,
    ]


@pytest.mark.parametrize("seconds", [0.0, 60.0])
async def test_packets_are_held_from_a_take_over_on_and_not_when_an_address_comes_back(
    tmp_path: Path, seconds: float
) -> None:
    def held() -> int:
        return run("nft list set inet lvskeeper hold").count("expires")

    vip = HeldAddress(parse_address("198.51.100.9"), 32, "lo")
    ruleset = Ruleset(hold=Hold(frozenset({vip.address})))
    with empty_namespace():
        run("nft -f -", data=render(ruleset))
        async with role(tmp_path) as boss:
            await boss.apply(1, RouterSpec(instances=(config(1, vip),), hold=seconds))
            await asyncio.wait_for(boss.masters.acquire(), LIMIT)
            await until(lambda: held() == (2 if seconds else 0))  # a thread begins it
            run("nft flush set inet lvskeeper hold")
            assert held() == 0
            run("ip addr del 198.51.100.9/32 dev lo")
            await until(lambda: "198.51.100.9" in run("ip addr"))
            assert held() == 0


def here() -> set[str]:
    """Return the addresses that are here in addition to the machine's own."""
    shown = run("ip -o -4 addr show dev lo").splitlines()
    return {line.split()[3] for line in shown} - {"127.0.0.1/8"}


def has(wanted: set[str]) -> bool:
    return here() == wanted


def vip(last: int, prefix: int = 32) -> HeldAddress:
    return HeldAddress(parse_address(f"198.51.100.{last}"), prefix, "lo")


def named(changes: list[Change], verb: str) -> set[str]:
    """Return the addresses that a plan adds or deletes."""
    return {
        word
        for one in changes
        if one.area == "addresses" and one.what.startswith(verb) and not one.waiting
        for word in one.what.split()
        if word.startswith("198.51.100.")
    }


async def test_an_instance_that_waits_to_begin_is_reported_too(tmp_path: Path) -> None:
    with empty_namespace():
        run("ip link set lo up")
        async with role(tmp_path) as boss:
            await boss.apply(1, RouterSpec(instances=(config(1),), startup_delay=60.0))
            (reported,) = await boss.report()
            assert (reported.why, reported.since) == ("INIT: not started", "")


@pytest.mark.parametrize(("more", "waits"), [(60, True), (-1, False)])
async def test_the_delay_after_a_boot(tmp_path: Path, more: int, waits: bool) -> None:
    spec = RouterSpec(instances=(config(1),), boot_delay=time_since_boot() + more)
    with empty_namespace():
        run("ip link set lo up")
        async with role(tmp_path) as boss:
            await boss.apply(1, spec)
            (report,) = await boss.report()
            assert (report.why == "INIT: not started") is waits


async def test_reloads_do_not_put_off_the_first_start_again_and_again(tmp_path: Path) -> None:
    spec = RouterSpec(instances=(config(1),), startup_delay=0.5)
    with empty_namespace():
        run("ip link set lo up")
        async with role(tmp_path) as boss, asyncio.timeout(LIMIT):
            generation = 0
            while boss.masters.locked():
                generation += 1
                await boss.apply(generation, spec)
        assert generation > 1


async def test_a_director_that_is_no_longer_watched_causes_no_fault(tmp_path: Path) -> None:
    def impairments() -> list[str]:
        return [one.impairments for one in boss.events if isinstance(one, VrrpImpaired)]

    with empty_namespace():
        run("ip link set lo up")
        async with role(tmp_path) as boss:
            await boss.apply(1, RouterSpec(instances=(config(1),), director_timeout=0.2))
            await until(lambda: impairments() == ["the IPVS process does not answer"])
            # A reload that takes away the last virtual server takes the director away as well.
            await boss.apply(2, RouterSpec(instances=(config(1),)))
            await until(lambda: impairments()[1:] == ["none"])


async def test_a_heartbeat_in_the_very_turn_of_the_timeout_prevents_the_fault(
    tmp_path: Path,
) -> None:
    with empty_namespace():
        run("ip link set lo up")
        async with role(tmp_path) as boss:
            await boss.apply(1, RouterSpec(instances=(config(1),), director_timeout=60.0))
            await asyncio.wait_for(boss.masters.acquire(), LIMIT)
            now = asyncio.get_running_loop().time()
            reconciler = boss.role._reconciler
            for late, component in product((61, 62), reconciler.components):
                component.on_tick(now + late)
            reconciler.on_director(DirectorHeartbeat())
            (reported,) = await boss.report()
            assert reported.why.startswith("MASTER")


async def test_a_reload_does_with_addresses_what_the_plan_says(tmp_path: Path) -> None:
    """Each step goes on from the one before; the instance stays master unless the plan says so."""
    fast = replace(config(1, vip(1), vip(3)), ttl=200)
    quick = replace(fast, spec=replace(fast.spec, priority=150, down_timer_adverts=2))
    other = config(2, vip(1), vip(3))
    steps = [
        RouterSpec(instances=(config(1, vip(1), vip(2)),)),
        RouterSpec(instances=(config(1, vip(1), vip(3)),)),
        RouterSpec(instances=(fast,), static_addresses=(vip(9),)),
        RouterSpec(instances=(quick,), static_addresses=(vip(8),), fence=30.0),
        RouterSpec(instances=(other,)),
        RouterSpec(instances=(other, config(3, vip(5)))),
    ]
    with empty_namespace():
        run("ip link set lo up")
        async with role(tmp_path) as boss:
            await boss.apply(1, steps[0])
            await asyncio.wait_for(boss.masters.acquire(), LIMIT)
            await until(lambda: here() == {"198.51.100.1/32", "198.51.100.2/32"})
            for number, (old, new) in enumerate(pairwise(steps), 2):
                reported, before = compare_router(old, new), here()
                joins = [one for one in reported if " is added" in one.what]
                await boss.apply(number, new)
                for _ in joins:
                    await asyncio.wait_for(boss.masters.acquire(), LIMIT)
                wanted = {str(one).split()[0] for one in new.static_addresses}
                wanted |= {
                    str(one).split()[0] for config in new.instances for one in config.addresses
                }
                await until(partial(has, wanted))
                if not joins:
                    assert before - wanted == named(reported, "delete ")
                    assert wanted - before == named(reported, "add ")
                assert boss.masters.locked()
