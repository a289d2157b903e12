"""What a backup does when BFD finds its master dead."""

import pytest
from support.vrrp.machine_shorthand import HIGH, KEY, LOW, START, advert, backup, expire, spec

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.fast_failover import DISTRUST_TIMEOUT, MAX_DISTRUST_TIMEOUT
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import FastFailover, GroupSpec
from lvskeeper.core.vrrp.states import Cause, State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import NO_ADDRESS, Address

FAST = FastFailover(interval=0.02, multiplier=3)
LAST_ADVERT = START + 1


def watching(master: Address = HIGH, **changes: object) -> Instance:
    vi = backup(spec(fast_failover=FAST, **changes))
    vi.on_advert(advert(200), master, LAST_ADVERT)
    return vi


def lose(vi: Instance, at: float, master: Address = HIGH) -> list[fx.Effect]:
    return vi.on(ev.MasterLost(master, at), at)


def test_a_backup_watches_its_master_until_it_is_master_itself() -> None:
    vi = backup(spec(fast_failover=FAST))
    assert fx.WatchMaster(KEY, HIGH) in vi.on_advert(advert(200), HIGH, LAST_ADVERT)
    assert vi.on_advert(advert(200), HIGH, LAST_ADVERT + 1) == []
    assert fx.WatchMaster(KEY, LOW) in vi.on_advert(advert(201), LOW, LAST_ADVERT + 1.5)
    assert fx.WatchMaster(KEY, NO_ADDRESS) in expire(vi)
    assert vi.state is State.MASTER


def test_without_the_keyword_bfd_changes_nothing() -> None:
    vi = backup(spec())
    effects = vi.on_advert(advert(200), HIGH, LAST_ADVERT)
    assert not any(isinstance(effect, fx.WatchMaster) for effect in effects)
    before = vi.deadline()
    assert lose(vi, LAST_ADVERT + 0.5) == []
    assert vi.deadline() == before


@pytest.mark.parametrize(("priority", "skew"), [(1, 0.02), (100, 0.0122), (254, 0.0002)])
def test_a_backup_takes_over_after_a_skew_that_depends_on_its_priority(
    priority: int, skew: float
) -> None:
    vi = watching(priority=priority, preempt=False)
    lose(vi, LAST_ADVERT + 0.5)
    assert vi.deadline() == pytest.approx(LAST_ADVERT + 0.5 + skew, abs=0.0001)
    effects = expire(vi)
    assert [e.cause for e in effects if isinstance(e, fx.StateChanged)] == [Cause.NO_BFD]


def test_only_the_present_master_counts() -> None:
    vi = watching()
    before = vi.deadline()
    lose(vi, LAST_ADVERT + 0.5, master=LOW)
    assert vi.deadline() == before


def test_a_report_older_than_the_last_advert_is_ignored() -> None:
    vi = watching()
    vi.on_advert(advert(200), HIGH, LAST_ADVERT + 1)
    before = vi.deadline()
    vi.on(ev.MasterLost(HIGH, LAST_ADVERT + 0.9), LAST_ADVERT + 1.1)
    assert vi.deadline() == before


def test_a_master_that_resigned_is_replaced_after_the_short_skew_too() -> None:
    vi = watching()
    vi.on_advert(advert(0), HIGH, LAST_ADVERT + 0.5)
    assert vi.deadline() == pytest.approx(LAST_ADVERT + 0.5 + 0.0122, abs=0.0001)


def test_an_advert_during_the_skew_prevents_the_take_over_and_pauses_bfd() -> None:
    vi = watching()
    lose(vi, LAST_ADVERT + 0.5)
    effects = vi.on_advert(advert(200), HIGH, LAST_ADVERT + 0.51)
    assert fx.FalseAlarm(KEY, HIGH, DISTRUST_TIMEOUT) in effects
    assert vi.deadline() == pytest.approx(LAST_ADVERT + 0.51 + vi.master_down)
    before = vi.deadline()
    lose(vi, LAST_ADVERT + 0.6)
    assert vi.deadline() == before


def test_a_master_that_was_alive_after_all_wins_and_bfd_pauses() -> None:
    vi = watching()
    lose(vi, LAST_ADVERT + 0.5)
    expire(vi)
    assert vi.state is State.MASTER
    effects = vi.on_advert(advert(200), HIGH, LAST_ADVERT + 0.6)
    assert fx.FalseAlarm(KEY, HIGH, DISTRUST_TIMEOUT) in effects
    assert vi.state is State.BACKUP
    # It follows the master again, but the next report within the pause does not count
    vi.on_advert(advert(200), HIGH, LAST_ADVERT + 1.6)
    before = vi.deadline()
    lose(vi, LAST_ADVERT + 2)
    assert vi.deadline() == before
    vi.on_advert(advert(200), HIGH, LAST_ADVERT + 0.6 + DISTRUST_TIMEOUT)
    lose(vi, LAST_ADVERT + 0.7 + DISTRUST_TIMEOUT)
    assert vi.deadline() < LAST_ADVERT + 0.8 + DISTRUST_TIMEOUT


def test_a_master_that_comes_back_later_was_dead() -> None:
    vi = watching()
    lose(vi, LAST_ADVERT + 0.5)
    expire(vi)
    effects = vi.on_advert(advert(200), HIGH, LAST_ADVERT + 3)
    assert not any(isinstance(effect, fx.FalseAlarm) for effect in effects)


def test_each_further_false_alarm_doubles_the_pause() -> None:
    vi = watching()
    now, pauses = LAST_ADVERT, []
    for _ in range(9):
        lose(vi, now + 0.5)
        effects = vi.on_advert(advert(200), HIGH, now + 0.505)
        pauses += [effect.pause for effect in effects if isinstance(effect, fx.FalseAlarm)]
        now += 1 + pauses[-1]
        vi.on_advert(advert(200), HIGH, now)
    assert pauses == [
        60,
        120,
        240,
        480,
        960,
        1920,
        MAX_DISTRUST_TIMEOUT,
        MAX_DISTRUST_TIMEOUT,
        MAX_DISTRUST_TIMEOUT,
    ]


def test_a_backup_that_was_blocked_waits_for_an_advert_first() -> None:
    vi = watching()
    vi.on(ev.LoopStalled(0.9), LAST_ADVERT + 1)
    lose(vi, LAST_ADVERT + 1)
    assert vi.deadline() == pytest.approx(LAST_ADVERT + 2 + 0.0122, abs=0.0001)


def test_a_new_setting_ends_the_pause() -> None:
    vi = watching()
    lose(vi, LAST_ADVERT + 0.5)
    vi.on_advert(advert(200), HIGH, LAST_ADVERT + 0.505)
    slower = spec(fast_failover=FastFailover(interval=0.1))
    vi.on(ev.Reconfigured(slower, vi.tracking), LAST_ADVERT + 0.6)
    lose(vi, LAST_ADVERT + 0.7)
    assert vi.deadline() == pytest.approx(LAST_ADVERT + 0.7 + 0.0609, abs=0.0001)
    off = vi.on(ev.Reconfigured(spec(), vi.tracking), LAST_ADVERT + 0.71)
    assert fx.WatchMaster(KEY, NO_ADDRESS) in off


def test_a_sync_group_takes_over_when_all_members_lost_their_master() -> None:
    other = InstanceKey("eth1", 4, 52)
    specs = [spec(fast_failover=FAST), spec(key=other, fast_failover=FAST)]
    router = Router(specs, [GroupSpec("G", (KEY, other))])
    router.start(START)
    for key in (KEY, other):
        router.on_advert(key, advert(200), HIGH, LAST_ADVERT)
    router.on(KEY, ev.MasterLost(HIGH, LAST_ADVERT + 0.5), LAST_ADVERT + 0.5)
    for now in (LAST_ADVERT + 0.52, LAST_ADVERT + 0.52):
        router.on_timer(now)
    assert {one.state for one in router.instances.values()} == {State.BACKUP}
    router.on(other, ev.MasterLost(HIGH, LAST_ADVERT + 0.55), LAST_ADVERT + 0.55)
    for _ in range(4):
        router.on_timer(LAST_ADVERT + 0.57)
    assert {one.state for one in router.instances.values()} == {State.MASTER}
