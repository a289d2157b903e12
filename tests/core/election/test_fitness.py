"""What a director says about its own health."""

import pytest
from support.vrrp.machine_shorthand import KEY, START, backup, master, spec

from lvskeeper.core.election.fitness import FULL, HANDED_OVER, Facts, Fall, Health, problem_of
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import GroupSpec
from lvskeeper.core.vrrp.states import HANDOVER, MUTE, Fault, FaultKind
from lvskeeper.core.vrrp.tracking.priority import FAILED, Track, TrackId, TrackKind, evaluate
from lvskeeper.core.vrrp.types import InstanceKey

BACK = InstanceKey("eth1", 4, 52)
SCRIPT = TrackId(TrackKind.SCRIPT, "haproxy")
DOWN, UNUSABLE = Fault(FaultKind.INTERFACE_DOWN), Fault(FaultKind.UNUSABLE_LINK)


def faulted(*faults):
    instance = backup(spec())
    for fault in faults:
        instance.on(ev.Faulted(fault), START)
    return instance


def group(front=(), back=(), tracks=()):
    """Return the members of a sync group, each with its faults; the script has failed."""
    groups = [GroupSpec("G", (KEY, BACK), tracks)]
    router = Router([spec(), spec(key=BACK)], groups, {SCRIPT: FAILED}, {KEY: front, BACK: back})
    router.start(START)
    return router.unit(KEY)


def reloaded(instance, now=START, **changes):
    new = spec(**changes)
    instance.on(ev.Reconfigured(new, evaluate(new.priority, new.tracks, {})), now)
    return instance


def falls(instance, priorities):
    """Return the fall after each of the *priorities*, which are given by their times."""
    fall = Fall()
    return [fall.of(reloaded(instance, at, priority=new), at) for at, new in priorities.items()]


def test_a_full_conntrack_table_is_named_before_other_problems():
    assert Facts(conntrack_full=True, problems=("no ports",)).problem == FULL
    assert Facts(problems=("no ports", "no disk")).problem == "no ports"


def test_orders_from_before_a_fault_are_out_of_date():
    assert Facts(orders_at=5).lacking(recovered_at=4) == ()
    assert Facts(orders_at=5).lacking(recovered_at=6) == ("orders",)
    assert Facts(lacks_connections=True, orders_at=None).lacking(0) == ("connections", "orders")


def test_only_a_director_that_has_started_can_take_over():
    assert not Health.of([Instance(spec())]).able
    assert Health.of([faulted()]).able


def test_a_fault_that_follows_from_the_order_does_not_enter_the_order_again():
    assert Health.of(group([UNUSABLE])).able
    assert not Health.of(group([HANDOVER])).impaired


def test_a_real_fault_counts_beside_a_fault_that_follows_from_the_order():
    assert not Health.of(group([UNUSABLE], [DOWN])).able


def test_a_new_script_without_a_result_keeps_only_a_director_in_fault_from_taking_over():
    tracks = (Track(SCRIPT),)
    assert not Health.of([reloaded(faulted(UNUSABLE), tracks=tracks)]).able
    health = Health.of([reloaded(faulted(), tracks=tracks)])
    assert (health.able, health.starting) == (True, True)


def test_a_group_can_serve_until_the_kernel_refuses_the_addresses_of_all_members():
    refused = [Fault(FaultKind.REFUSED)]
    assert Health.of(group(refused)).able
    assert not Health.of(group(refused, refused)).able


def test_a_mute_director_can_judge_its_health_apart_from_that():
    assert Health.of(group([MUTE])).impaired
    assert not Health.of(group([MUTE]), ignored=MUTE.kind).impaired


def test_a_failure_that_all_members_track_counts_once():
    health = Health.of(group(tracks=(Track(SCRIPT, -20),)))
    assert (health.lowered, health.failures) == (20, ("script haproxy",))


def test_the_fall_of_a_master_counts_for_two_master_down_times():
    assert falls(master(spec()), {200: 100, 300: 90, 307: 80, 308: 80}) == [0, 10, 20, 0]


def test_a_fall_ends_when_the_priority_is_back():
    assert falls(master(spec()), {200: 100, 201: 90, 202: 110}) == [0, 10, 0]


def test_a_reload_that_lowers_a_backup_is_no_failure():
    assert falls(backup(spec()), {100: 100, 101: 90}) == [0, 0]


def test_a_director_is_starting_until_each_script_has_a_result():
    for instance in (Instance(spec()), backup(spec(tracks=(Track(SCRIPT, -20),)))):
        assert problem_of(instance, "", handed_over=False) == "is still starting"


@pytest.mark.parametrize(
    ("faults", "handed_over", "wait", "problem"),
    [
        ((DOWN, MUTE), True, "no ports", "is in FAULT: interface down"),
        ((MUTE, HANDOVER), True, "no ports", "is impaired: adverts cannot be sent"),
        ((HANDOVER,), True, "no ports", HANDED_OVER),
        ((), False, "no ports", "is not ready: no ports"),
        ((), False, "", ""),
    ],
)
def test_an_answer_names_the_worst_problem(faults, handed_over, wait, problem):
    assert problem_of(faulted(*faults), wait, handed_over=handed_over) == problem
