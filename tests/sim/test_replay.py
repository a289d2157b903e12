"""What the flight recorder kept, the machines do again: the same transitions at the same times."""

from collections.abc import Sequence

import msgspec
from hypothesis import HealthCheck, given, settings
from msgspec.structs import replace
from sim.node import Node
from sim.pairs import pair
from sim.test_schedules import KINDS, Step, play, steps, take, worlds
from sim.world import World
from support.paths import GOLDEN

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.instance_state import InstanceState
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.recording import Checkpoint, Segment, Tape
from lvskeeper.core.vrrp.replay import differences, replay
from lvskeeper.core.vrrp.states import Cause, FaultKind, State
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.observe.views.recording import read_flight

SMALL = 40
"""Inputs a segment, so that most runs begin in the middle of something."""
some = settings(
    max_examples=60,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)


def record(world: World) -> None:
    for node in world.nodes:
        node.tape = Tape(SMALL)


def carried(node: Node) -> tuple[Segment, ...]:
    """Return the tape of a node as it comes out of a file."""
    assert node.tape is not None
    text = msgspec.json.encode(node.tape.segments())
    return msgspec.json.decode(text, type=tuple[Segment, ...])


def replays(nodes: Sequence[Node]) -> int:
    """Hold that all tapes replay without a difference; return how many transitions they have."""
    count = 0
    for node in nodes:
        for segment in carried(node):
            assert differences(segment, replay(segment)) == []
            count += len(segment.changes)
    return count


@given(worlds(), steps(KINDS))
@some
def test_any_schedule_replays(world: World, schedule: list[Step]) -> None:
    record(world)
    play(world, schedule)
    replays(world.nodes)


def test_a_failover_of_a_sync_group_replays_with_its_cause() -> None:
    world = pair(7, group=True)
    record(world)
    for node in world.nodes:
        world.boot(node)
    world.run(20)
    world.power_off(world.nodes[0])
    world.run(8)
    assert replays(world.nodes) >= 2
    took = [
        (change.at, change.cause.value)
        for segment in carried(world.nodes[1])
        for step in replay(segment)
        for change in step.changes
        if change.new is State.MASTER
    ]
    emitted = [
        (at, effect.cause.value)
        for at, effect in world.nodes[1].emitted
        if isinstance(effect, fx.StateChanged) and effect.new is State.MASTER
    ]
    assert took == emitted[-len(took) :]
    assert {cause for _, cause in took} == {"no advert within the master-down time"}


def test_a_tape_that_was_altered_does_not_replay() -> None:
    world = pair(7)
    record(world)
    for node in world.nodes:
        world.boot(node)
    take(world, Step("off", 0, 0, 0.0, 8.0))
    (segment,) = carried(world.nodes[1])
    cut = replace(segment, times=segment.times[:2], which=segment.which[:2])
    (emitted,) = differences(cut, replay(cut))
    recorded = "eth0 vrid 51 BACKUP to MASTER (no advert within the master-down time)"
    assert emitted == f"recorded {recorded}, replayed nothing"
    assert replays([world.nodes[1]]) == 2


def test_a_recording_of_a_version_that_called_a_preemption_silence_replays() -> None:
    world = pair(7)
    record(world)
    for node in reversed(world.nodes):
        world.boot(node)
        world.run(8.0)
    (segment,) = carried(world.nodes[0])
    *before, last = segment.changes
    assert last.cause is Cause.PREEMPTION
    for cause, count in ((Cause.SILENCE, 0), (Cause.NO_BFD, 1)):
        old = replace(segment, changes=(*before, replace(last, cause=cause)))
        assert len(differences(old, replay(old))) == count


def test_a_recording_of_a_version_that_took_over_in_one_step_replays() -> None:
    flight = read_flight(GOLDEN / "vrrp/recording-form1.json.gz")
    assert flight.router is not None
    (segment,) = flight.router.segments
    assert not segment.answered
    assert [change.new for change in segment.changes] == [State.BACKUP, State.MASTER]
    assert differences(segment, replay(segment)) == []


def test_a_checkpoint_has_all_of_an_instance_that_a_transition_depends_on() -> None:
    derived = {"tracking", "renewal", "effects", "own_advert", "repetition"}
    only_for_logs = {"reported_peers", "contention_watch"}
    saved = {"current" if name == "state" else name for name in Checkpoint._fields}
    assert set(InstanceState.__struct_fields__) - saved == derived | only_for_logs


def test_a_resumed_backup_still_expects_the_last_advert_of_the_former_master() -> None:
    world = pair(7)
    world.boot(node := world.nodes[1])
    key, former, new = world.keys[0], bytes([192, 0, 2, 8]), bytes([192, 0, 2, 9])
    weak, strong = (Advert(3, key.vrid, priority, 1.0, ()) for priority in (253, 254))
    node.router.on_advert(key, weak, former, world.now)
    node.router.on_advert(key, strong, new, world.now)
    for router in (Router.resume(node.router.checkpoint(world.now)), node.router):
        assert router.on_advert(key, weak, former, world.now + 0.1) == []


def test_the_words_of_a_released_recording_are_read():
    stored = b'["director does not answer", "our own process stood still for too long"]'
    found = msgspec.json.decode(stored, type=tuple[FaultKind, Cause])
    assert found == (FaultKind.DIRECTOR, Cause.STALLED)
