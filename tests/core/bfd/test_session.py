"""The state machine of a session, over a simulated link."""

from itertools import pairwise

import pytest
from support.vrrp.bfd_link import Link, spec_of

from lvskeeper.core.bfd.packet import Diagnostic, State


def up_link(*specs, **settings):
    """Return a link whose session is up with the configured intervals."""
    link = Link(*(specs or (spec_of(0), spec_of(1))), **settings)
    link.run(2.0)
    assert link.states() == ("UP", "UP")
    return link


def test_a_session_comes_up_within_two_round_trips():
    link = Link(spec_of(0), spec_of(1))
    link.run(0.001)
    assert link.states() == ("UP", "UP")


def test_both_sides_send_at_the_slower_interval_of_the_two():
    link = up_link(spec_of(0, min_tx=0.02, min_rx=0.3), spec_of(1, min_tx=0.1, min_rx=0.05))
    assert link.session(0).interval == pytest.approx(0.05)
    assert link.session(1).interval == pytest.approx(0.3)
    assert link.session(0).detection == pytest.approx(0.9)
    assert link.session(1).detection == pytest.approx(0.15)


def test_periodic_packets_are_jittered_by_at_most_a_quarter():
    link = up_link()
    link.sent[0].clear()
    link.run(20)
    times = [at for at, _ in link.sent[0]]
    gaps = [after - before for before, after in pairwise(times)]
    assert min(gaps) >= 0.0374
    assert max(gaps) <= 0.0451
    assert min(gaps) < 0.04
    assert max(gaps) > 0.044


def test_with_multiplier_1_packets_come_at_least_a_tenth_early():
    link = up_link(spec_of(0, multiplier=1), spec_of(1))
    link.sent[0].clear()
    link.run(20)
    times = [at for at, _ in link.sent[0]]
    assert max(b - a for a, b in pairwise(times)) <= 0.0426
    assert link.states() == ("UP", "UP")


def test_a_cut_link_takes_the_session_down_after_the_detection_time():
    link = up_link()
    cut = link.now
    link.lost = lambda _side, _now: True
    link.run(0.3)
    for side in (0, 1):
        at, change = link.changes[side][-1]
        assert change.new is State.DOWN
        assert change.reason.startswith("no packet for 15")
        assert 0.1 < at - cut <= 0.151
        assert link.session(side).diagnostic is Diagnostic.EXPIRED


def test_a_one_way_failure_takes_both_sides_down_and_names_the_side():
    link = up_link()
    link.lost = lambda side, _now: side == 0
    link.run(0.3)
    assert link.changes[1][-1][1].reason.startswith("no packet for")
    assert link.changes[0][-1][1].reason == "the neighbour received no packets from here"
    link.run(5)
    assert link.states() == ("INIT", "DOWN")
    assert link.session(0).reason == "the neighbour has not yet received packets from here"


def test_a_session_comes_up_again_when_the_link_does():
    link = up_link()
    link.lost = lambda _side, _now: True
    link.run(3)
    link.lost = lambda _side, _now: False
    link.run(1.1)
    assert link.states() == ("UP", "UP")
    assert [link.session(side).flaps for side in (0, 1)] == [1, 1]


def test_a_closed_session_reports_that_it_was_no_failure():
    link = up_link()
    link.nodes[0].remove("peer", link.now)
    link.run(0.001)
    _, change = link.changes[1][-1]
    assert change.reason == "the neighbour ended the session"
    assert link.session(1).remote.state is State.ADMIN_DOWN
    assert not link.nodes[0].by_key, "the neighbour has confirmed it"


def test_a_closing_session_repeats_its_message_and_then_gives_up():
    link = up_link()
    link.lost = lambda _side, _now: True
    link.sent[0].clear()
    link.nodes[0].remove("peer", link.now)
    link.run(1.1)
    assert {packet.state for _, packet in link.sent[0]} == {State.ADMIN_DOWN}
    assert 15 <= len(link.sent[0]) <= 30
    assert not link.nodes[0].by_key


def test_a_restarted_neighbour_takes_the_session_down_once():
    link = up_link()
    link.nodes[1] = type(link.nodes[1])(link.random.random)
    link.nodes[1].replace([spec_of(1)], link.now)
    link.run(0.01)
    assert [change.new.name for _, change in link.changes[0][-2:]] == ["DOWN", "UP"]
    assert link.changes[0][-2][1].reason == "the neighbour started the session again"
    assert link.states() == ("UP", "UP")


@pytest.mark.parametrize(("before", "after"), [(0.05, 0.4), (0.4, 0.05)])
def test_changed_intervals_keep_the_session_up(before, after):
    link = up_link(spec_of(0, min_tx=before, min_rx=before), spec_of(1, min_tx=0.01, min_rx=0.01))
    changes = [len(link.changes[side]) for side in (0, 1)]
    link.nodes[0].replace([spec_of(0, min_tx=after, min_rx=after, multiplier=4)], link.now)
    link.run(5)
    assert [len(link.changes[side]) for side in (0, 1)] == changes
    assert link.session(0).interval == pytest.approx(after)
    assert link.session(1).interval == pytest.approx(after)
    assert link.session(1).detection == pytest.approx(4 * after)
    assert not link.sent[0][-1][1].poll, "the poll sequence has ended"


def test_a_slower_interval_waits_for_the_neighbours_confirmation():
    link = up_link()
    link.lost = lambda side, _now: side == 1
    link.nodes[0].replace([spec_of(0, min_tx=0.4)], link.now)
    link.run(0.1)
    assert link.sent[0][-1][1].poll
    assert link.session(0).interval == pytest.approx(0.05)


def test_a_passive_side_waits_for_the_first_packet():
    link = Link(spec_of(0, passive=True), spec_of(1, passive=True))
    link.run(5)
    assert link.sent == [[], []]
    link.nodes[1].replace([spec_of(1)], link.now)
    link.run(1)
    assert link.states() == ("UP", "UP")


@pytest.mark.parametrize("seed", range(60))
def test_any_loss_and_delay_ends_in_a_session_that_is_up(seed):
    link = Link(
        spec_of(0, min_tx=0.01 * (1 + seed % 7), multiplier=1 + seed % 5),
        spec_of(1, min_rx=0.01 * (1 + seed % 11), passive=seed % 3 == 0),
        seed=seed,
    )
    random = link.random
    link.lost = lambda _side, now: now < 10 and random.random() < 0.3
    link.delay = lambda: random.random() * 0.02
    link.run(10)
    link.delay = lambda: 0.0001
    link.run(5)
    assert link.states() == ("UP", "UP")
    for side in (0, 1):
        link.changes[side].clear()
        states = [packet.state for at, packet in link.sent[side] if at < 10]
        assert State.ADMIN_DOWN not in states
    link.run(20)
    assert link.changes == [[], []], "nothing changes without a reason"


def test_a_failure_is_expected_after_half_the_detection_time():
    session = up_link().session(0)
    last, detection = session.last_received, session.detection
    assert session.expected_failure(last + 0.4 * detection) is None
    assert session.expected_failure(last + 0.6 * detection) == last + detection
    assert Link(spec_of(0), spec_of(1)).session(0).expected_failure(9.0) is None
