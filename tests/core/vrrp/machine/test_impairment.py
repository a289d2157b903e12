"""A fault that all routers may have: an impaired instance serves while no healthy router does."""

import pytest
from support.vrrp.machine_shorthand import (
    HIGH,
    KEY,
    LOW,
    OWN_IP,
    advert,
    backup,
    expire,
    master,
    spec,
)

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.instance_state import OFFER_INTERVAL
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import GroupSpec, Start
from lvskeeper.core.vrrp.states import Fault, FaultKind, State
from lvskeeper.core.vrrp.types import InstanceKey

ROUTE = Fault(FaultKind.PARTLY_REFUSED, "add route")
NOTHING = Fault(FaultKind.REFUSED, "add address")
OTHER = InstanceKey("eth1", 4, 52)


def sent(effects: list[fx.Effect]) -> list[int]:
    return [effect.priority for effect in effects if isinstance(effect, fx.SendAdvert)]


def offering() -> Instance:
    """An instance whose kernel refused a route when it became master; it offers its role."""
    vi = backup(spec())
    now = vi.deadline()
    (look,) = vi.on_timer(now)
    assert isinstance(look, fx.RecheckTimer)
    assert vi.on_timer(now) == [fx.HoldAddresses(KEY)]
    vi.on(ev.Faulted(ROUTE), now)
    assert sent(vi.on_timer(now)) == [0]
    assert vi.state is State.MASTER
    return vi


def test_it_keeps_the_addresses_where_no_healthy_router_takes_them() -> None:
    vi = offering()
    began = vi.since
    reported: list[tuple[float, int]] = []
    while vi.deadline() < began + OFFER_INTERVAL + 4:
        at = vi.deadline()
        reported += [(at - began, priority) for priority in sent(expire(vi))]
    assert vi.state is State.MASTER
    assert [priority for _, priority in reported] == [*[1] * 10, 0, 1, 1]
    # A healthy router needs up to 255/256 s after priority 0
    assert reported[0][0] == pytest.approx(1.496, abs=0.001)


@pytest.mark.parametrize(("priority", "source"), [(1, LOW), (1, HIGH), (100, LOW)])
def test_it_leaves_them_to_any_router_that_takes_its_offer(priority: int, source: bytes) -> None:
    vi = offering()
    vi.on_advert(advert(priority), source, vi.since + 1)
    assert vi.state is State.BACKUP


def test_of_two_that_offer_the_one_with_the_higher_address_stays() -> None:
    stays, yields = offering(), offering()
    effects = stays.on_advert(advert(0), LOW, stays.since + 0.1)
    assert sent(effects) == [1]
    # The other one may have announced the addresses last, and yields without an advert.
    assert isinstance(effects[-1], fx.Announce)
    assert sent(yields.on_advert(advert(0), HIGH, yields.since + 0.1)) == []
    assert (stays.state, yields.state) == (State.MASTER, State.BACKUP)


def test_a_weaker_master_that_is_healthy_is_not_disturbed() -> None:
    vi = backup(spec(priority=200))
    vi.on_advert(advert(100), LOW, 103.0)
    now = vi.deadline()
    vi.on_timer(now)
    vi.on_timer(now)
    vi.on(ev.Faulted(ROUTE), now)
    assert vi.on_timer(now) == [fx.ReleaseAddresses(KEY)]
    vi.on_advert(advert(100), LOW, now + 0.5)
    assert (vi.state, vi.priority) == (State.BACKUP, 1)
    assert vi.master is not None
    assert vi.master.address == LOW


def test_a_master_that_heals_shows_its_priority_at_once() -> None:
    vi = master(spec())
    vi.on(ev.Faulted(ROUTE), 104.0)
    assert sent(vi.on_timer(104.0)) == [0]
    vi.on(ev.Healed(ROUTE), 104.5)
    assert vi.deadline() == 104.5
    assert sent(vi.on_timer(104.5)) == [100]


def test_an_impaired_backup_lets_healthy_ones_be_faster() -> None:
    healthy, impaired = backup(spec(priority=1)), backup(spec())
    impaired.on(ev.Faulted(ROUTE), 100.5)
    for one in (healthy, impaired):
        one.on_advert(advert(150), HIGH, 101.0)
        one.on_advert(advert(0), HIGH, 102.0)
    assert healthy.deadline() == pytest.approx(102.996, abs=0.001)
    assert impaired.deadline() == pytest.approx(104.492, abs=0.001)


def test_an_impaired_owner_is_no_owner() -> None:
    vi = Instance(spec(priority=255, start=Start.MASTER), faults=[ROUTE])
    vi.on(ev.Started(), 100.0)
    assert (vi.state, vi.priority) == (State.BACKUP, 1)
    assert vi.deadline() > 103


def group(*faults: tuple[InstanceKey, Fault]) -> Router:
    made = Router(
        [spec(), spec(key=OTHER)],
        [GroupSpec("G", (KEY, OTHER))],
        faults={key: [fault] for key, fault in faults},
    )
    made.start(100.0)
    return made


def test_a_group_is_impaired_as_a_whole() -> None:
    made = group((OTHER, ROUTE))
    assert [made.instances[key].priority for key in (KEY, OTHER)] == [1, 1]
    made.on(OTHER, ev.Healed(ROUTE), 101.0)
    assert [made.instances[key].priority for key in (KEY, OTHER)] == [100, 100]


def test_a_member_without_addresses_leaves_the_others_their_addresses() -> None:
    made = group((OTHER, NOTHING))
    assert {one.state for one in made.instances.values()} == {State.BACKUP}
    made.on(KEY, ev.Faulted(NOTHING), 101.0)
    assert {one.state for one in made.instances.values()} == {State.FAULT}
    made.on(KEY, ev.Healed(NOTHING), 102.0)
    assert {one.state for one in made.instances.values()} == {State.BACKUP}


def test_alone_an_instance_without_addresses_is_in_fault() -> None:
    vi = backup(spec(source=OWN_IP))
    vi.on(ev.Faulted(NOTHING), 101.0)
    assert vi.state is State.FAULT
