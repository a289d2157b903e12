"""The shell around the VRRP machines, with real sockets on the loopback interface."""

import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import pytest
from support.waiting import until

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.validate import Peer, Received, Rules
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.kernel.network.interfaces import find_interface
from lvskeeper.kernel.network.vrrp_socket import Receiver
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import RouterResumed, VrrpLate, VrrpStateChanged
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.root, pytest.mark.asyncio, pytest.mark.steady_clock(skip=False)]

HERE, PEER = parse_address("127.0.0.1"), parse_address("127.0.0.9")
INTERVAL = 0.05


@dataclass
class Nothing:
    """Duties of a router that holds no addresses."""

    ticks: int = 0
    states: list[State] = field(default_factory=list)

    def hold(self, runtime: InstanceRuntime) -> None: ...

    def release(self, runtime: InstanceRuntime) -> None: ...

    def on_state(self, runtime: InstanceRuntime, change: fx.StateChanged) -> None:
        del runtime
        self.states.append(change.new)

    def on_group(self, change: fx.GroupChanged) -> None: ...

    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None: ...

    def on_other_addresses(self, runtime) -> None: ...

    def on_other_vrid(self, wire, packet) -> None: ...

    def on_tick(self, now: float) -> None:
        del now
        self.ticks += 1


def config(vrid: int, interval: float = INTERVAL) -> InstanceConfig:
    key = InstanceKey("lo", 4, vrid)
    spec = InstanceSpec(key, f"VI_{vrid}", HERE, version=3, priority=200, interval=interval)
    return InstanceConfig(spec, Rules(3, vrid, interval, peers=(Peer(PEER),)))


@asynccontextmanager
async def router(
    *configs: InstanceConfig,
    emit: Callable[[Event], None],
    away: Callable[[], float] = lambda: 0.0,
) -> AsyncIterator[tuple[VrrpDriver, Nothing]]:
    duties = Nothing()
    driver = VrrpDriver(emit, duties, away)
    driver.begin(configs, (), {}, {})
    driver.start()
    try:
        yield driver, duties
    finally:
        driver.stop()


async def test_a_suspended_machine_comes_back_as_backup() -> None:
    events: list[Event] = []
    clock = {"away": 3.0}
    one = config(1)
    async with router(one, emit=events.append, away=lambda: clock["away"]) as (driver, duties):
        await until(lambda: driver.state(one.spec.key) is State.MASTER)
        clock["away"] += 61.5
        await until(lambda: duties.states.count(State.BACKUP) == 2)
        await until(lambda: driver.state(one.spec.key) is State.MASTER)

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
        async with router(*configs, emit=emit) as (driver, _):
            await until(lambda: len(sent) == 100)
            assert all(driver.state(one.spec.key) is State.MASTER for one in configs)

    assert sent[0] == 100, "adverts that had left when the first take-over was told"


async def test_a_master_whose_loop_stood_still_says_so_and_goes_on() -> None:
    events: list[Event] = []
    one = config(1)
    async with router(one, emit=events.append) as (driver, _):
        await until(lambda: driver.state(one.spec.key) is State.MASTER)
        # On a busy machine it may have been late before, as backup
        before = driver.runtimes[one.spec.key].counters.late
        time.sleep(8 * INTERVAL)  # noqa: ASYNC251 - this is the stall
        await until(lambda: any(_is_late_master(event) for event in events))
        sent = driver.runtimes[one.spec.key].counters.sent
        await until(lambda: driver.runtimes[one.spec.key].counters.sent > sent + 2)
        assert driver.state(one.spec.key) is State.MASTER

    late = next(event for event in events if _is_late_master(event))
    assert (late.instance, late.count) == ("VI_1", before + 1)


def _is_late_master(event: Event) -> bool:
    return isinstance(event, VrrpLate) and event.state == "MASTER"


async def test_a_stopped_router_has_logged_everything() -> None:
    events: list[Event] = []
    configs = [config(vrid) for vrid in range(1, 61)]
    async with router(*configs, emit=events.append) as (driver, duties):
        await until(lambda: all(driver.state(one.spec.key) is State.MASTER for one in configs))

    ended = [event for event in events if isinstance(event, VrrpStateChanged)]
    assert len([event for event in ended if event.cause == "stop"]) == 60
    assert duties.ticks > 0
