"""The shell around the VRRP machines, with real sockets on the loopback interface."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from support.waiting import until

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.validate import Peer, Received, Rules
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.router.reports.effect_log import EffectLog
from lvskeeper.daemon.router.vrrp import driver as driver_module
from lvskeeper.daemon.router.vrrp.instances import Instances
from lvskeeper.daemon.router.vrrp.listener import Listener
from lvskeeper.daemon.runtime.event_queue import EventQueue
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.kernel.network.interfaces import find_interface
from lvskeeper.kernel.network.vrrp_socket import Receiver
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import RouterResumed, VrrpLate, VrrpStateChanged
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock(skip=False),
]

HERE, PEER = parse_address("127.0.0.1"), parse_address("127.0.0.9")
INTERVAL = 0.05


@dataclass
class Recorder(Listener):
    ticks: int = 0
    states: list[State] = field(default_factory=list)

    def on_effect(self, _runtime, effect):
        if isinstance(effect, fx.StateChanged):
            self.states.append(effect.new)

    def on_tick(self, _now):
        self.ticks += 1


def config(vrid: int, interval: float = INTERVAL) -> InstanceConfig:
    key = InstanceKey("lo", 4, vrid)
    spec = InstanceSpec(key, f"VI_{vrid}", HERE, version=3, priority=200, interval=interval)
    return InstanceConfig(spec, Rules(3, vrid, interval, peers=(Peer(PEER),)))


@asynccontextmanager
async def router(
    *configs: InstanceConfig, emit: Callable[[Event], None]
) -> AsyncIterator[tuple[Instances, Recorder]]:
    log, recorder = EventQueue(asyncio.get_running_loop(), emit), Recorder()
    shared = Shared(log.emit, print, Path("/run"))
    shared.driver.set_listeners([EffectLog(shared), recorder])
    shared.driver.begin(RouterSpec(instances=configs), configs, {}, {})
    shared.driver.start()
    try:
        yield shared.instances, recorder
    finally:
        shared.driver.stop()
        log.flush()


async def test_a_suspended_machine_comes_back_as_backup(monkeypatch) -> None:
    events: list[Event] = []
    clock = {"away": 3.0}
    monkeypatch.setattr(driver_module, "suspended_time", lambda: clock["away"])
    one = config(1)
    async with router(one, emit=events.append) as (instances, recorder):
        await until(lambda: instances.state(one.spec.key) is State.MASTER)
        clock["away"] += 61.5
        await until(lambda: recorder.states.count(State.BACKUP) == 2)
        await until(lambda: instances.state(one.spec.key) is State.MASTER)

    assert [event for event in events if isinstance(event, RouterResumed)] == [
        RouterResumed("61.5 s")
    ]
    causes = [event.cause for event in events if isinstance(event, VrrpStateChanged)]
    assert causes[:3] == [
        "start",
        "no advert within the master-down time",
        "the machine was suspended",
    ]


async def test_no_line_is_logged_before_the_last_advert_of_a_take_over() -> None:
    with Receiver(find_interface("lo"), 4, groups=()) as wire:
        sent: list[int] = []
        seen: set[int] = set()

        def emit(event: Event) -> None:
            for packet in wire.drain():
                if isinstance(packet, Received) and packet.destination == PEER:
                    seen.add(packet.vrid)
            if isinstance(event, VrrpStateChanged) and event.new == "MASTER":
                sent.append(len(seen))

        configs = [config(vrid, interval=0.2) for vrid in range(1, 101)]
        async with router(*configs, emit=emit) as (instances, _):
            await until(lambda: len(sent) == 100)
            assert all(instances.state(one.spec.key) is State.MASTER for one in configs)

    assert sent[0] == 100, "adverts that had left when the first take-over was told"


async def test_a_master_whose_loop_stood_still_says_so_and_goes_on() -> None:
    events: list[Event] = []
    one = config(1)
    async with router(one, emit=events.append) as (instances, _):
        await until(lambda: instances.state(one.spec.key) is State.MASTER)
        # On a busy machine it may have been late before, as backup
        before = instances.runtimes[one.spec.key].counters.late
        time.sleep(8 * INTERVAL)  # noqa: ASYNC251 - this is the stall
        await until(lambda: any(_is_late_master(event) for event in events))
        sent = instances.runtimes[one.spec.key].counters.sent
        await until(lambda: instances.runtimes[one.spec.key].counters.sent > sent + 2)
        assert instances.state(one.spec.key) is State.MASTER

    late = next(event for event in events if _is_late_master(event))
    assert (late.instance, late.count) == ("VI_1", before + 1)


def _is_late_master(event: Event) -> bool:
    return isinstance(event, VrrpLate) and event.state == "MASTER"


async def test_a_stopped_router_has_logged_everything() -> None:
    events: list[Event] = []
    configs = [config(vrid) for vrid in range(1, 61)]
    async with router(*configs, emit=events.append) as (instances, recorder):
        await until(lambda: all(instances.state(one.spec.key) is State.MASTER for one in configs))

    ended = [event for event in events if isinstance(event, VrrpStateChanged)]
    assert len([event for event in ended if event.cause == "stop"]) == 60
    assert recorder.ticks > 0
