"""Stalls, contention, two owners, preemption: the ways in which pairs go wrong in real life."""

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
from lvskeeper.core.vrrp.machine.instance_state import MAX_REPORTED_PEERS
from lvskeeper.core.vrrp.spec import Start
from lvskeeper.core.vrrp.states import Cause, Occasion, State
from lvskeeper.core.vrrp.tracking.priority import Status, Track, TrackId, TrackKind, evaluate
from lvskeeper.units import parse_address

FOURTH = parse_address("192.0.2.4")


def kinds(effects: list[fx.Effect]) -> list[type]:
    return [type(effect) for effect in effects]


# Stalls


def test_a_backup_looks_at_its_sockets_before_it_takes_over() -> None:
    vi = backup(spec())
    at = vi.deadline()
    assert vi.on_timer(at) == [fx.RecheckTimer(KEY)]
    vi.on_advert(advert(200), HIGH, at)
    assert vi.on_timer(at) == []
    assert vi.deadline() == pytest.approx(at + 3.609375)
    assert vi.state is State.BACKUP


def test_a_backup_that_was_late_says_so_and_waits_once_more() -> None:
    vi = backup(spec())
    due = vi.deadline()
    late = due + 5
    assert vi.on_timer(late) == [fx.Late(KEY, State.BACKUP, 5), fx.RecheckTimer(KEY)]
    assert vi.on_timer(late) == [fx.Extended(KEY, late + 1.609375)]
    later = vi.deadline() + 5
    assert kinds(vi.on_timer(later)) == [fx.Late, fx.RecheckTimer]
    assert vi.on_timer(later) == [fx.HoldAddresses(KEY)]
    assert fx.StateChanged(KEY, State.BACKUP, State.MASTER, Cause.SILENCE, 100) in (
        vi.on_timer(later)
    )


def test_a_backup_that_was_deaf_waits_until_an_advert_of_the_master_can_have_arrived() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), HIGH, 100.0)
    assert vi.on(ev.LoopStalled(2.9), 103.0) == [
        fx.Extended(KEY, 104.609375),
        fx.Late(KEY, State.BACKUP, 2.9),
    ]
    assert vi.on(ev.LoopStalled(2.9), 104.0) == []
    assert vi.deadline() == 104.609375


def test_a_backup_that_was_deaf_early_waits_no_longer_than_ever() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), HIGH, 100.0)
    assert vi.on(ev.LoopStalled(0.7), 101.0) == []
    assert vi.deadline() == pytest.approx(103.609375)


def test_a_little_late_costs_nothing() -> None:
    vi = backup(spec())
    at = vi.deadline() + 0.45
    assert vi.on_timer(at) == [fx.RecheckTimer(KEY)]
    assert vi.on_timer(at) == [fx.HoldAddresses(KEY)]
    assert kinds(vi.on_timer(at))[0] is fx.SendAdvert


def test_a_resigned_master_needs_no_second_wait() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), HIGH, 100.0)
    vi.on_advert(advert(0), HIGH, 100.1)
    at = vi.deadline() + 5
    vi.on_timer(at)
    vi.on_timer(at)
    assert fx.StateChanged(KEY, State.BACKUP, State.MASTER, Cause.PRIORITY_ZERO, 100) in (
        vi.on_timer(at)
    )


def test_a_thawed_master_looks_first_and_announces_again() -> None:
    vi = master(spec(priority=200))
    at = vi.deadline() + 5
    assert vi.on_timer(at) == [fx.Late(KEY, State.MASTER, 5), fx.RecheckTimer(KEY)]
    assert vi.on_timer(at) == [fx.SendAdvert(KEY, 200), fx.Announce(KEY, Occasion.STALL)]
    assert vi.deadline() == pytest.approx(at + 1)


def test_a_thawed_master_whose_socket_holds_a_resignation_announces_too() -> None:
    vi = master(spec(priority=200))
    emitted = vi.on_advert(advert(0), LOW, vi.deadline() + 5)
    assert fx.Announce(KEY, Occasion.STALL) in emitted


def test_a_thawed_master_yields_to_the_stronger_one_in_its_socket() -> None:
    vi = master(spec())
    at = vi.deadline() + 5
    vi.on_timer(at)
    emitted = vi.on_advert(advert(100), HIGH, at)
    assert kinds(emitted) == [fx.ReleaseAddresses, fx.StateChanged]
    assert vi.on_timer(at) == []


def test_timer_expired_backup() -> None:
    vi = master(spec(preempt=False, timer_expired_backup=200))
    at = vi.deadline() + 2.3
    vi.on_timer(at)
    assert vi.on_timer(at)[-1] == fx.StateChanged(
        KEY, State.MASTER, State.BACKUP, Cause.STALLED, 100
    )
    assert vi.deadline() == pytest.approx(at + 3.609375)


def test_a_suspended_backup_restarts_its_timeout() -> None:
    vi = backup(spec())
    vi.on(ev.Resumed(), 103.0)
    assert vi.deadline() == pytest.approx(106.609375)


# Contention


def test_a_master_shows_who_claims_its_addresses_and_who_is_to_yield() -> None:
    vi = master(spec())
    emitted = vi.on_advert(advert(50), HIGH, 110.0)
    contention = vi.contention
    assert contention is not None
    assert emitted[0] == fx.ContentionBegan(KEY, contention)
    assert (contention.stronger.address, contention.weaker.address) == (OWN_IP, HIGH)
    assert contention.since == 110.0
    assert str(contention) == (
        "192.0.2.2 (priority 100, every 1 s) and 192.0.2.3 (priority 50, every 1 s): "
        "192.0.2.3 should step down (its priority is lower)"
    )


def test_contention_is_reported_once_and_ends_with_silence() -> None:
    vi = master(spec())
    vi.on_advert(advert(100), LOW, 110.0)
    assert fx.ContentionBegan not in kinds(vi.on_advert(advert(100), LOW, 111.0))
    assert vi.contention is not None
    assert vi.contention.why == "equal priority, higher address"
    ended: list[fx.ContentionEnded] = []
    while not ended and vi.deadline() < 130:
        emitted = vi.on_timer(vi.deadline())
        ended = [effect for effect in emitted if isinstance(effect, fx.ContentionEnded)]
    assert ended[0].lasted == pytest.approx(5)
    assert vi.contention is None


def test_contention_ends_when_the_other_resigns_or_we_leave() -> None:
    vi = master(spec())
    vi.on_advert(advert(50), LOW, 110.0)
    assert fx.ContentionEnded in kinds(vi.on_advert(advert(0), LOW, 110.5))
    vi.on_advert(advert(50), LOW, 111.0)
    assert fx.ContentionEnded in kinds(vi.on_advert(advert(200), HIGH, 111.5))


def test_a_backup_sees_two_masters_that_advertise_by_turns() -> None:
    vi = backup(spec())
    turns = [(200, LOW), (150, HIGH), (200, LOW), (150, HIGH), (200, LOW)]
    emitted = [vi.on_advert(advert(p), a, 100 + i / 2) for i, (p, a) in enumerate(turns)]
    began = [e for effects in emitted for e in effects if isinstance(e, fx.ContentionBegan)]
    assert len(began) == 1
    assert began[0].contention.weaker.address == HIGH
    emitted += [vi.on_advert(advert(200), LOW, float(second)) for second in range(103, 110)]
    assert fx.ContentionEnded in kinds([e for effects in emitted for e in effects])


def test_a_master_that_took_over_beside_another_backup_reports_only_its_next_advert() -> None:
    vi = master(spec())
    emitted = vi.on_advert(advert(100), LOW, vi.since + 0.05)
    assert kinds(emitted) == [fx.LowerReceived, fx.SendAdvert, fx.Announce]
    assert vi.contention is None
    assert fx.ContentionBegan in kinds(vi.on_advert(advert(100), LOW, vi.since + 1.05))


@pytest.mark.parametrize("first", [HIGH, FOURTH])
def test_a_backup_sees_no_contention_if_two_others_take_over_at_once(first) -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), LOW, 100.0)
    vi.on_advert(advert(0), LOW, 100.5)
    # The old master sends a last advert, and the winner answers the loser.
    move = [(150, first), (150, FOURTH if first == HIGH else HIGH), (1, LOW), (150, FOURTH)]
    emitted = [vi.on_advert(advert(p), a, 100.9 + i / 50) for i, (p, a) in enumerate(move)]
    emitted += [vi.on_advert(advert(150), FOURTH, float(second)) for second in range(102, 107)]
    assert fx.ContentionBegan not in kinds([e for effects in emitted for e in effects])


def test_a_backup_sees_a_second_master_as_soon_as_the_first_answers_it() -> None:
    vi = backup(spec())
    for second in (100.0, 101.0):
        vi.on_advert(advert(200), LOW, second)
    vi.on_advert(advert(150), HIGH, 101.5)
    assert fx.ContentionBegan in kinds(vi.on_advert(advert(200), LOW, 101.501))


@pytest.mark.parametrize(
    ("adverts", "cause"), [((101.0, 102.0, 103.0), Cause.PREEMPTION), ((101.0,), Cause.SILENCE)]
)
def test_only_a_master_that_still_advertises_is_preempted(adverts, cause) -> None:
    vi = backup(spec())
    for at in adverts:
        vi.on_advert(advert(50), LOW, at)
    assert fx.StateChanged(KEY, State.BACKUP, State.MASTER, cause, 100) in expire(vi)


def test_a_change_of_master_is_no_contention() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), LOW, 100.0)
    emitted = vi.on_advert(advert(250), HIGH, 100.9)
    assert emitted == [fx.MasterLearned(KEY, HIGH, 250, LOW)]
    assert vi.contention is None


def test_a_stranger_that_resigns_does_not_end_the_masters_reign() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), HIGH, 100.0)
    assert vi.on_advert(advert(0), FOURTH, 100.5) == [fx.PeerResigned(KEY, FOURTH, obeyed=False)]
    assert vi.deadline() == pytest.approx(103.609375)


def test_many_strangers_take_no_memory() -> None:
    vi = master(spec())
    for number in range(200):
        vi.on_advert(advert(50), parse_address(f"198.51.100.{number}"), 110 + number / 1000)
    assert len(vi._state.contention_watch._claims) == 8


# Options of elections


def test_a_lower_priority_without_an_answer() -> None:
    vi = master(spec(lower_prio_no_advert=True))
    due = vi.deadline()
    assert fx.SendAdvert not in kinds(vi.on_advert(advert(50), LOW, 103.7))
    assert vi.deadline() == due


def test_a_last_advert_after_the_addresses_went() -> None:
    vi = master(spec(higher_prio_send_advert=True))
    emitted = vi.on_advert(advert(200), HIGH, 110.0)
    assert kinds(emitted) == [fx.ReleaseAddresses, fx.SendAdvert, fx.StateChanged]


def test_the_last_advert_of_a_master_that_yields_is_no_contention() -> None:
    vi = backup(spec())
    vi.on_advert(advert(50), LOW, 101.0)
    expire(vi)
    assert vi.on_advert(advert(50), LOW, vi.since + 0.01) == [
        fx.Announce(KEY, Occasion.LOWER_PRIORITY)
    ]
    emitted = vi.on_advert(advert(50), LOW, vi.since + 0.5)
    assert kinds(emitted)[:2] == [fx.ContentionBegan, fx.LowerReceived]


def test_a_last_advert_that_comes_late_shows_a_second_master() -> None:
    vi = backup(spec())
    vi.on_advert(advert(50), LOW, 101.0)
    expire(vi)
    emitted = vi.on_advert(advert(50), LOW, vi.since + 1.01)
    assert kinds(emitted)[:2] == [fx.ContentionBegan, fx.LowerReceived]


def test_a_busy_master_may_send_its_last_advert_after_several_short_intervals() -> None:
    vi = backup(spec(interval=0.2))
    vi.on_advert(advert(0, 0.2), LOW, 100.1)
    expire(vi)
    emitted = vi.on_advert(advert(1, 0.2), LOW, vi.since + 0.5)
    assert emitted == [fx.Announce(KEY, Occasion.LOWER_PRIORITY)]


def test_a_third_router_follows_the_winner_after_the_last_advert_of_the_other() -> None:
    vi = backup(spec())
    vi.on_advert(advert(150), LOW, 100.0)
    vi.on_advert(advert(200), HIGH, 100.9)
    assert vi.on_advert(advert(150), LOW, 100.91) == []
    assert vi.master is not None
    assert vi.master.address == HIGH
    assert vi.deadline() == pytest.approx(100.91 + 3.609375)
    assert vi.on_advert(advert(200), HIGH, 101.9) == []
    emitted = vi.on_advert(advert(150), LOW, 102.0)
    assert fx.ContentionBegan in kinds(emitted), "the other does not yield"


def test_who_yields_follows_the_interval_of_the_winner() -> None:
    vi = master(spec())
    vi.on_advert(advert(200, 2.0), HIGH, 110.0)
    assert vi.deadline() == pytest.approx(110 + 6 + 2 * 156 / 256)
    assert vi.master is not None
    assert vi.master.address == HIGH


def test_nopreempt_lets_a_lower_master_be() -> None:
    vi = backup(spec(preempt=False))
    vi.on_advert(advert(50), LOW, 101.0)
    assert vi.deadline() == pytest.approx(104.609375)


def test_an_owner_preempts_in_any_case() -> None:
    vi = backup(spec(preempt=False, priority=255))
    assert vi.on_advert(advert(50), LOW, 101.0) == [fx.LowerDiscarded(KEY, LOW, 50)]


def test_complaints_come_once_a_peer_until_the_next_transition() -> None:
    vi = backup(spec())
    assert fx.LowerDiscarded in kinds(vi.on_advert(advert(50), LOW, 101.0))
    assert vi.on_advert(advert(50), LOW, 102.0) == []
    vi = master(spec())
    vi.on_advert(advert(100), OWN_IP, 110.0)
    assert vi.on_advert(advert(100), OWN_IP, 111.0) == []


def test_forged_peers_without_number_are_complained_of_up_to_a_limit() -> None:
    vi = backup(spec(preempt_delay=2.5))
    vi.on_advert(advert(50), LOW, 101.0)
    forged = [parse_address(f"198.51.100.{last}") for last in range(2 * MAX_REPORTED_PEERS)]
    emitted = [kinds(vi.on_advert(advert(50), source, 104.0)) for source in forged]
    assert (
        emitted[:MAX_REPORTED_PEERS]
        == [[fx.PreemptDelayEnded, fx.LowerDiscarded]] * MAX_REPORTED_PEERS
    )
    assert emitted[MAX_REPORTED_PEERS:] == [[]] * MAX_REPORTED_PEERS


def test_of_two_owners_the_higher_address_stays_for_a_while() -> None:
    vi = master(spec(priority=255, start=Start.MASTER))
    assert vi.deadline() == 101.0
    emitted: list[fx.Effect] = []
    at = 101.0
    while vi.state is State.MASTER:
        emitted += vi.on_timer(at)
        emitted += vi.on_advert(advert(255), LOW, at + 0.5)
        at += 1
    assert at == pytest.approx(104.0)
    assert fx.OwnerConflict(KEY, LOW) in emitted
    assert vi.priority == 254
    assert vi.on_advert(advert(255), LOW, at) == []
    emitted = expire(vi)
    assert emitted[1] == fx.SendAdvert(KEY, 255)


def test_of_two_owners_the_lower_address_yields_at_once() -> None:
    vi = master(spec(priority=255, start=Start.MASTER))
    emitted = vi.on_advert(advert(255), HIGH, 100.5)
    assert kinds(emitted) == [fx.ReleaseAddresses, fx.StateChanged]
    assert vi.priority == 255


def test_an_owner_may_be_deaf() -> None:
    vi = master(spec(priority=255, start=Start.MASTER, owner_ignore_adverts=True))
    assert vi.on_advert(advert(255), HIGH, 100.5) == []


# Priority and reload


def test_a_changed_priority_moves_the_running_timer() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), HIGH, 100.0)
    track = Track(TrackId(TrackKind.SCRIPT, "chk"), 50)
    emitted = vi.on(ev.Judged(evaluate(100, [track], {track.id: Status(well=True)})), 101.0)
    assert isinstance(emitted[0], fx.PriorityChanged)
    assert (emitted[0].old, str(emitted[0].new)) == (100, "100 + 50 (script chk) = 150")
    assert vi.deadline() == pytest.approx(100 + 3 + 106 / 256)


def test_a_reload_goes_on_with_the_running_timer() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200), HIGH, 100.0)
    assert vi.on(ev.Reconfigured(spec(), evaluate(100, (), {})), 101.0) == []
    assert vi.deadline() == pytest.approx(103.609375)
    vi.on(ev.Reconfigured(spec(interval=2.0), evaluate(100, (), {})), 101.0)
    assert vi.deadline() == pytest.approx(100 + 6 + 2 * 156 / 256)


def test_a_reload_keeps_a_learned_interval() -> None:
    vi = backup(spec())
    vi.on_advert(advert(200, 3.0), HIGH, 100.0)
    vi.on(ev.Reconfigured(spec(interval=2.0), evaluate(100, (), {})), 101.0)
    assert vi.master_interval == 3.0


def test_a_reloaded_master_informs_its_peers_at_once() -> None:
    vi = master(spec())
    now = vi.since + 0.5
    emitted = vi.on(ev.Reconfigured(spec(priority=150), evaluate(150, (), {})), now)
    assert kinds(emitted) == [fx.PriorityChanged]
    assert vi.on_timer(now) == [fx.SendAdvert(KEY, 150)]
