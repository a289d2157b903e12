"""The master-down timer of an instance with `primary_only` that is in FAULT."""

import pytest
from support.vrrp.machine_shorthand import HIGH, KEY, LOW, START, advert, expire, spec

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.replica import MAX_PROMOTION_DELAY
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.states import Cause, Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import HEALTHY, REPLICA, Track, TrackId, TrackKind

LEADER = TrackId(TrackKind.CHECK, "leader")
LINK_DOWN = Fault(FaultKind.INTERFACE_DOWN, "eth0")
LATER = START + 60


def replica(**changes):
    made = spec(primary_only=True, tracks=(Track(LEADER, primary_only=True),), **changes)
    router = Router([made], statuses={LEADER: REPLICA})
    router.start(START)
    assert router.instances[KEY].state is State.FAULT
    return router


def promoted(router, now):
    router.on_status(LEADER, HEALTHY, now)
    assert router.instances[KEY].state is State.BACKUP
    return router.instances[KEY]


def test_after_a_long_silence_a_promotion_waits_only_a_moment():
    instance = promoted(replica(), LATER)
    assert LATER < instance.deadline() <= LATER + MAX_PROMOTION_DELAY
    expire(instance)
    assert instance.state is State.MASTER


@pytest.mark.parametrize("priority", [100, 255])
def test_a_promotion_keeps_the_timer_of_the_last_advert(priority):
    router = replica(priority=priority)
    router.on_advert(KEY, advert(50), HIGH, LATER)
    instance = promoted(router, LATER + 1)
    assert instance.deadline() == pytest.approx(LATER + instance.master_down)


def test_the_timer_follows_the_interval_of_the_master():
    router = replica()
    router.on_advert(KEY, advert(100, interval=5), HIGH, LATER)
    assert promoted(router, LATER + 9).deadline() > LATER + 15


@pytest.mark.parametrize(("sender", "is_over"), [(HIGH, True), (LOW, False)])
def test_only_the_resignation_of_the_master_ends_the_timer(sender, is_over):
    router = replica()
    router.on_advert(KEY, advert(100), HIGH, LATER)
    router.on_advert(KEY, advert(0), sender, LATER)
    instance = promoted(router, LATER + 1)
    assert (instance.deadline() < LATER + 2) is is_over
    assert (instance.due_cause is Cause.PRIORITY_ZERO) is is_over


@pytest.mark.parametrize(
    "events",
    [[ev.Resumed()], [ev.LoopStalled(9.0)], [ev.Faulted(LINK_DOWN), ev.Healed(LINK_DOWN)]],
    ids=["resumed", "stalled", "link"],
)
def test_the_timer_restarts_when_adverts_may_have_been_lost(events):
    router = replica()
    for event in events:
        router.instances[KEY].on(event, LATER)
    instance = promoted(router, LATER)
    assert instance.deadline() == pytest.approx(LATER + instance.master_down)


def test_a_recording_has_the_timer():
    router = replica()
    router.on_advert(KEY, advert(100), HIGH, LATER)
    resumed = Router.resume(router.checkpoint(LATER))
    assert promoted(resumed, LATER + 1).deadline() == promoted(router, LATER + 1).deadline()
