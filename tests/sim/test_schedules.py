"""Pairs and triples through random schedules; what must hold is watched by the world itself.

LVSKEEPER_SCHEDULES sets the number of schedules a test (nightly: hundreds of thousands).
"""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from sim.node import Node
from sim.pairs import FAST, FIRST, SECOND, pair
from sim.world import (
    CACHE_LATE,
    LINK_PAUSE,
    LOOP_LAG,
    MAX_DELAY,
    OVERLAP,
    SCHEDULES,
    World,
    transitions_are_declared,
)

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.fast_failover import DISTRUST_TIMEOUT, MIN_ADVERT_TIMEOUT
from lvskeeper.core.vrrp.machine.instance_state import OFFER_INTERVAL
from lvskeeper.core.vrrp.spec import AnnounceSpec, FastFailover, InstanceSpec, Start
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import Address

thorough = settings(
    max_examples=SCHEDULES,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
pytestmark = pytest.mark.timeout(12 * SCHEDULES)
"""The tests compute only, and have low priority beside those that wait for timers."""
PORT_DELAYS = 4
"""A switch port takes longer than other disturbances: spanning tree needs up to 30 s."""
STALL = 0.9
"""Seconds; longer than BFD waits."""
durations = st.sampled_from([0.05, 0.5, 1.2, 2.5, 3.7, 7.0])


@dataclass(frozen=True)
class Step:
    """One disturbance, and how long the world runs on after it."""

    what: str
    node: int
    other: int
    lasts: float
    then: float


BFD_KINDS = ["alarm", "mute", "bfd loss", "bfd delay"]
KINDS = ["cut", "loss", "twice", "heal", "freeze", "pause", "suspend", "off", "boot", "stop",
         "fault", "mend", "refuse", "impair", "impair all", "accept",
         "port", "claim", "firewall", "run", *BFD_KINDS]  # fmt: skip


def steps(kinds: list[str]) -> st.SearchStrategy[list[Step]]:
    node = st.integers(0, 2)
    step = st.builds(Step, st.sampled_from(kinds), node, node, durations, durations)
    return st.lists(step, min_size=1, max_size=12)


@st.composite
def specs(
    draw: st.DrawFn, name: str, number: int, version: int, fast: FastFailover | None
) -> InstanceSpec:
    priority = draw(st.sampled_from([1, 50, 100, 100, 150, 254, 255]))
    owner = priority == 255
    return InstanceSpec(
        FIRST,
        name,
        Address(bytes([192, 0, 2, number])),
        version=version,
        priority=priority,
        # Version 2 demands the same interval of all; validation ensures that
        interval=draw(st.sampled_from([0.5, 1.0])) if version == 3 else 1.0,
        start=Start.MASTER if owner else draw(st.sampled_from(Start)),
        preempt=draw(st.booleans()),
        preempt_delay=draw(st.sampled_from([0.0, 0.0, 2.5])),
        lower_prio_no_advert=draw(st.booleans()),
        higher_prio_send_advert=draw(st.sampled_from([True, True, False])),
        timer_expired_backup=draw(st.sampled_from([0, 0, 254])),
        # Without a last advert the winner may never learn that another router announced
        announce=AnnounceSpec(refresh=4.0, delay=draw(st.sampled_from([0.0, 2.0]))),
        fast_failover=fast,
    )


@st.composite
def worlds(draw: st.DrawFn) -> World:
    version = draw(st.sampled_from([2, 3]))
    fast = draw(st.sampled_from([[None], [FAST], [FAST, None]]))
    made = [
        Node(f"n{i}", (draw(specs(f"n{i}", i + 1, version, fast[i % len(fast)])),), ())
        for i in range(draw(st.integers(2, 3)))
    ]
    return World(made, draw(st.integers(0, 2**32)))


def deeds(world: World, step: Step) -> dict[str, Callable[[], None]]:
    nodes = world.nodes
    node, other = nodes[step.node % len(nodes)], nodes[step.other % len(nodes)]
    key = world.keys[step.other % len(world.keys)]
    return {
        "cut": lambda: world.cuts.add((node.name, other.name)),
        "firewall": lambda: world.unheard.add((node.name, other.name)),
        "loss": lambda: world.lose(0.5),
        "twice": lambda: world.duplicate(0.3),
        "heal": world.heal,
        "freeze": lambda: world.freeze(node, step.lasts, machine=True),
        "pause": lambda: world.freeze(node, step.lasts, machine=False),
        "suspend": lambda: world.suspend(node),
        "off": lambda: world.power_off(node),
        "boot": lambda: world.boot(node),
        "stop": lambda: world.stop(node),
        "fault": lambda: world.fault(node, heal=False),
        "mend": lambda: world.fault(node, heal=True),
        "refuse": lambda: world.refuse(node, key),
        "impair": lambda: world.impair(node, key),
        "impair all": lambda: impair_all(world, key),
        "accept": lambda: world.accept(node),
        "port": lambda: world.reconnect(node, key.interface, PORT_DELAYS * step.lasts),
        "claim": lambda: world.claim(key),
        "mute": lambda: world.mute(node, other),
        "bfd loss": lambda: setattr(world, "bfd_loss", 0.5),
        "bfd delay": lambda: setattr(world, "bfd_delay", step.lasts),
        "alarm": lambda: world.report_lost(node, step.lasts),
        "run": lambda: None,
    }


def impair_all(world: World, key: InstanceKey) -> None:
    """Let no kernel accept a route, as with a stale line that all routers have in their files."""
    for node in world.nodes:
        world.impair(node, key)


def take(world: World, step: Step) -> None:
    deeds(world, step)[step.what]()
    world.run(step.then)


def play(world: World, schedule: list[Step]) -> None:
    for node in world.nodes:
        world.boot(node)
    for step in schedule:
        take(world, step)
    world.heal()
    world.run(max(7.1, world.bound) + world.bound + 7.0)
    for node in world.nodes:
        assert transitions_are_declared(node)


@given(worlds(), steps(KINDS))
@thorough
def test_any_routers_settle_on_one_master_within_the_bound(
    world: World, schedule: list[Step]
) -> None:
    play(world, schedule)
    able = [node for node in world.nodes if node.able]
    assert len(world.masters(FIRST)) == min(1, len(able))


@given(st.integers(0, 2**32), st.booleans(), steps(KINDS))
@thorough
def test_a_sync_group_is_never_split(seed: int, fast: bool, schedule: list[Step]) -> None:
    world = pair(seed, group=True, fast=fast)
    play(world, schedule)
    assert world.masters(FIRST) == world.masters(SECOND)
    if all(node.able and not node.impaired for node in world.nodes):
        assert world.masters(FIRST) == ["n1"]


IMPAIRING = ["impair", "impair", "impair all", "impair all", "refuse", "accept", "off", "boot",
             "stop", "cut", "heal", "run"]  # fmt: skip


@given(worlds(), steps(IMPAIRING))
@thorough
def test_an_impaired_router_serves_only_while_there_is_no_healthy_one(
    world: World, schedule: list[Step]
) -> None:
    play(world, schedule)
    world.run(OFFER_INTERVAL)
    masters = world.masters(FIRST)
    able = [node for node in world.nodes if node.able]
    healthy = [node.name for node in able if not node.impaired]
    assert len(masters) == min(1, len(able))
    assert not healthy or masters[0] in healthy


@given(st.integers(0, 2**32), st.booleans(), steps(IMPAIRING))
@thorough
def test_an_impaired_group_gives_way_as_a_whole(
    seed: int, preempt: bool, schedule: list[Step]
) -> None:
    world = pair(seed, group=True, preempt=preempt)
    play(world, schedule)
    world.run(OFFER_INTERVAL)
    masters = world.masters(FIRST)
    able = [node for node in world.nodes if node.able]
    healthy = [node.name for node in able if not node.impaired]
    assert masters == world.masters(SECOND)
    assert len(masters) == min(1, len(able))
    assert not healthy or masters[0] in healthy


@given(st.integers(0, 2**32), steps(["pause", "run", "suspend"]))
@thorough
def test_after_stalls_alone_neighbours_need_no_refresh(seed: int, schedule: list[Step]) -> None:
    """Sockets buffer meanwhile; an advert that is lost may cost the winner its knowledge."""
    world = pair(seed, announce=AnnounceSpec())
    play(world, schedule)
    assert world.masters(FIRST) == ["n1"]
    assert world.caches[FIRST] == "n1"


@given(st.integers(0, 2**32), st.floats(2.1, 30), st.booleans())
@thorough
def test_a_thawed_master_announces_again(seed: int, seconds: float, machine: bool) -> None:
    world = pair(seed, announce=AnnounceSpec())
    first, second = world.nodes
    world.boot(first)
    world.boot(second)
    world.run(10)
    assert world.masters(FIRST) == ["n1"]
    ruled = seconds > 4.5
    world.freeze(first, seconds, machine=machine)
    thawed = world.now + seconds
    world.run(seconds + 1)
    assert world.masters(FIRST) == ["n1"]
    assert world.caches[FIRST] == "n1"
    assert any(at >= thawed and isinstance(e, fx.Announce) for at, e in first.emitted)
    assert ruled <= any(
        isinstance(e, fx.StateChanged) and e.new is State.MASTER for _, e in second.emitted
    )


@given(st.integers(0, 2**32), st.floats(0.1, 60))
@thorough
def test_a_backup_that_stood_still_with_its_sockets_open_takes_nothing_over(
    seed: int, seconds: float
) -> None:
    world = pair(seed)
    first, second = world.nodes
    world.boot(first)
    world.boot(second)
    world.run(10)
    world.freeze(second, seconds, machine=False)
    world.run(seconds + 10)
    assert second.router.instances[FIRST].state is State.BACKUP
    assert not any(
        isinstance(e, fx.StateChanged) and e.new is State.MASTER for _, e in second.emitted
    )


@given(
    st.integers(0, 2**32),
    st.integers(0, 1),
    st.floats(4.5, 40),
    st.sampled_from(["run", "claim", "off"]),
)
@thorough
def test_a_late_switch_port_misleads_clients_for_a_second_at_most(
    seed: int, number: int, blocked: float, meanwhile: str
) -> None:
    world = pair(seed, announce=AnnounceSpec(), last_advert=True)
    for node in world.nodes:
        world.boot(node)
    world.run(10)
    world.reconnect(world.nodes[number], FIRST.interface, blocked)
    world.run(LINK_PAUSE + blocked - 0.1)
    take(world, Step(meanwhile, 1 - number, 0, 0.0, 0.1))
    world.run(CACHE_LATE + MAX_DELAY + 2 * LOOP_LAG)
    for _ in range(100):
        assert [world.caches[FIRST]] == world.masters(FIRST)
        world.run(0.1)
    left = world.nodes[number].name if meanwhile == "off" else "n1"
    assert world.masters(FIRST) == [left]


@given(st.integers(0, 2**32), steps([*BFD_KINDS, "run"]))
@settings(thorough, max_examples=max(1, SCHEDULES // 4))  # BFD sends many packets
def test_lost_bfd_packets_alone_move_nothing_for_long(seed: int, schedule: list[Step]) -> None:
    world = pair(seed, fast=True)
    for node in world.nodes:
        world.boot(node)
    world.run(10)
    for step in schedule:
        take(world, step)
        world.run(world.bound)
        if len(world.masters(FIRST)) > 1:
            world.run(
                MIN_ADVERT_TIMEOUT
            )  # a false alarm at this moment, which the master's advert ends
        assert world.masters(FIRST) == ["n1"]
    taken = [at for at, effect in world.nodes[1].emitted if isinstance(effect, fx.StateChanged)
             and effect.new is State.MASTER]  # fmt: skip
    assert all(later - earlier >= DISTRUST_TIMEOUT for earlier, later in pairwise(taken))


@given(
    st.integers(0, 2**32), st.sampled_from([50, 100, 150]), st.booleans(), st.booleans(),
    steps(["alarm", "mute", "bfd loss", "stall", "run"]),
)  # fmt: skip
@settings(thorough, max_examples=max(1, SCHEDULES // 4))
def test_a_false_alarm_ends_with_the_same_master(
    seed: int, priority: int, strict: bool, last_advert: bool, schedule: list[Step]
) -> None:
    """The backup has the higher address, and a priority that would win against the master's."""
    made = [
        InstanceSpec(
            FIRST, "VI", Address(bytes([192, 0, 2, number])), version=3, priority=own,
            preempt=priority <= 100, lower_prio_no_advert=strict, fast_failover=FAST,
            higher_prio_send_advert=last_advert,
        )
        for number, own in enumerate((100, priority), 1)
    ]  # fmt: skip
    world = World([Node(f"n{one.source[-1]}", (one,), ()) for one in made], seed)
    for node in world.nodes:
        world.boot(node)
        world.run(10)
    for step in schedule:
        if step.what == "stall":
            world.freeze(world.nodes[0], STALL, machine=False)
            world.run(STALL)
        else:
            deeds(world, step)[step.what]()
        for _ in range(round(step.then / OVERLAP) + 1):
            before = world.masters(FIRST)
            world.run(OVERLAP)
            assert "n1" in world.masters(FIRST)
            assert before == ["n1"] or world.masters(FIRST) == ["n1"]
