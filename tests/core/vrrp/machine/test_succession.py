"""Whether a new master expects the old master to have the addresses still."""

import pytest
from support.vrrp.machine_shorthand import HIGH, START, advert, backup, expire, spec

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.spec import FastFailover
from lvskeeper.core.vrrp.states import Occasion


def occasion_of_takeover(instance):
    (found,) = (effect for effect in expire(instance) if isinstance(effect, fx.Announce))
    return found.occasion


def test_a_first_master_replaces_no_master():
    assert occasion_of_takeover(backup(spec())) is Occasion.MASTER


@pytest.mark.parametrize("adverts", [1, 3])
def test_a_silent_master_is_dead(adverts):
    instance = backup(spec(down_timer_adverts=adverts))
    instance.on_advert(advert(200), HIGH, START + 1)
    assert occasion_of_takeover(instance) is Occasion.MASTER


def test_a_master_that_bfd_has_lost_is_dead_although_no_advert_is_missing():
    instance = backup(spec(fast_failover=FastFailover(interval=0.02, multiplier=3)))
    instance.on_advert(advert(200), HIGH, START + 1)
    instance.on(ev.MasterLost(HIGH, START + 1.1), START + 1.1)
    assert occasion_of_takeover(instance) is Occasion.MASTER


def test_a_master_that_resigns_is_alive():
    instance = backup(spec())
    instance.on_advert(advert(200), HIGH, START + 1)
    instance.on_advert(advert(0), HIGH, START + 1.5)
    assert occasion_of_takeover(instance) is Occasion.SUCCESSION


@pytest.mark.parametrize(("age", "expected"), [(1.4, Occasion.SUCCESSION), (1.6, Occasion.MASTER)])
def test_a_weaker_master_is_alive_while_its_adverts_come(age, expected):
    instance = backup(spec())
    instance.on_advert(advert(1), HIGH, instance.deadline() - age)
    assert occasion_of_takeover(instance) is expected


@pytest.mark.parametrize(("age", "expected"), [(0.9, Occasion.SUCCESSION), (1.1, Occasion.MASTER)])
def test_a_master_that_is_replaced_early_is_alive_unless_an_advert_is_missing(age, expected):
    instance = backup(spec())
    instance.on_advert(advert(200), HIGH, START + 1)
    instance.on(ev.Advanced(START + 1 + age), START + 1)
    assert occasion_of_takeover(instance) is expected
