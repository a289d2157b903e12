"""Orders of operators: what holds, what ends by itself, and when a drain is over."""

from math import inf

import pytest

from lvskeeper.core.ipvs.overrides import (
    EMPTY_POLLS,
    MAX_ORDERS,
    NO_ORDERS,
    ORPHAN_TIMEOUT,
    Book,
    Drained,
    Ended,
    Kind,
    Left,
    Order,
    Orders,
    Service,
    Stamp,
    Subject,
)
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.units import Address

A, B = (DestKey(Address(bytes((192, 0, 2, host))), 80) for host in (1, 2))
VS = "tcp 192.0.2.10:80"
DRAIN = Order(Kind.DRAIN, 0.0)
TCP = Service()


def book(*orders: tuple[Subject, Order]) -> Book:
    return Book(dict(orders))


def look(it: Book, left: Left, service: Service = TCP, now: float = 1.0) -> list[object]:
    return [*it.on_left(VS, service, {A: left}, now)]


def test_without_orders_nothing_holds() -> None:
    assert book().orders_of(VS, [A, B]) is NO_ORDERS
    assert book((Subject("other", A), DRAIN)).orders_of(VS, [A, B]) is NO_ORDERS


@pytest.mark.parametrize(
    ("orders", "weights"),
    [
        ({Subject(VS, A): DRAIN}, {A: 0}),
        ({Subject(VS, A): Order(Kind.WEIGHT, 0.0, 5)}, {A: 5}),
        ({Subject(VS): Order(Kind.DISABLE, 0.0)}, {A: 0, B: 0}),
        ({Subject(VS): Order(Kind.DISABLE, 0.0), Subject(VS, A): Order(Kind.WEIGHT, 0.0, 5)},
         {A: 0, B: 0}),
    ],
)  # fmt: skip
def test_what_holds(orders: dict[Subject, Order], weights: dict[DestKey, int]) -> None:
    assert Book(orders).orders_of(VS, [A, B]) == Orders(weights, set())


def test_a_drain_is_over_when_two_looks_in_a_row_find_nothing() -> None:
    it = book((Subject(VS, A), DRAIN))
    assert look(it, Left(2)) == []
    assert look(it, Left(0)) == []
    assert look(it, Left(1)) == []
    for _ in range(EMPTY_POLLS - 1):
        assert look(it, Left(0)) == []
    assert look(it, Left(0)) == [Drained(VS, A, DRAIN, Left(0), overdue=False)]
    assert it.orders_of(VS, [A, B]) == Orders({A: 0}, {A})
    assert look(it, Left(0)) == []
    assert it.lift(Subject(VS, A)) is not None
    assert it.orders_of(VS, [A, B]) is NO_ORDERS


def test_a_drain_is_over_at_its_deadline_whatever_is_left() -> None:
    order = Order(Kind.DRAIN, 0.0, deadline=10.0)
    it = book((Subject(VS, A), order))
    assert look(it, Left(3), now=9.9) == []
    assert look(it, Left(3), now=10.0) == [Drained(VS, A, order, Left(3), overdue=True)]
    assert it.left(VS, A) == Left(3)


def test_templates_hold_a_drain_up_only_where_they_lead_to_servers_of_weight_0() -> None:
    holding = Service(persistent=True, templates_hold=True)
    passing = Service(persistent=True)
    it = book((Subject(VS, A), DRAIN))
    for _ in range(3):
        assert look(it, Left(0, 1), holding) == []
    assert "expire_quiescent_template is 0" in holding.note(Left(0, 1))
    assert passing.note(Left(0, 1)) == ""
    assert look(it, Left(0, 1), passing) == []
    assert len(look(it, Left(0, 1), passing)) == 1


def test_flows_of_udp_are_not_waited_for_where_the_kernel_moves_them() -> None:
    it = book((Subject(VS, A), DRAIN))
    assert look(it, Left(7), Service(moves=True)) == [Drained(VS, A, DRAIN, Left(7), overdue=False)]
    assert it.left(VS, A) == Left(0)


def test_flows_of_udp_that_the_kernel_leaves_to_a_server_are_reported() -> None:
    sticky = Service(sticks=True)
    assert "expire_nodest_conn is 0" in sticky.note(Left(1))
    assert "write `expire_nodest_conn 1`" in sticky.note(None)
    assert sticky.note(Left(0)) == ""
    assert "firewall mark" in Service().note(Left(1, has_udp=True))


def test_an_order_ends_when_its_time_is_over() -> None:
    order = Order(Kind.WEIGHT, 0.0, 5, until=60.0)
    it = book((Subject(VS, A), order), (Subject(VS, B), DRAIN))
    assert it.on_time(59.0) == []
    assert it.on_time(60.0) == [Ended(Subject(VS, A), order, expired=True)]
    assert list(it.entries) == [Subject(VS, B)]


def test_an_order_waits_for_a_subject_that_left_and_forgets_it_in_the_end() -> None:
    it = book((Subject(VS, A), DRAIN))
    assert it.follow({VS: {A, B}}, 5.0) == []
    assert it.follow({VS: {B}}, 10.0) == [Subject(VS, A)]
    assert it.follow({VS: {B}}, 11.0) == []
    assert it.follow({VS: {A}}, 12.0) == []
    assert it.on_time(12.0 + ORPHAN_TIMEOUT) == []
    assert it.follow({}, 20.0) == [Subject(VS, A)]
    (ended,) = it.on_time(20.0 + ORPHAN_TIMEOUT)
    assert isinstance(ended, Ended)
    assert not ended.expired


def test_a_virtual_server_out_of_use_drains_each_of_its_servers() -> None:
    it = book((Subject(VS), Order(Kind.DISABLE, 0.0)))
    assert it.draining(VS, [A, B]) == [A, B]
    for _ in range(EMPTY_POLLS):
        it.on_left(VS, TCP, {A: Left(0), B: Left(1)}, 1.0)
    assert it.draining(VS, [A, B]) == [B]
    assert it.orders_of(VS, [A, B]) == Orders({A: 0, B: 0}, {A})


def test_a_second_drain_of_a_drained_server_does_not_bring_it_back() -> None:
    it = book((Subject(VS, A), DRAIN))
    for _ in range(EMPTY_POLLS):
        look(it, Left(0))
    it.give(Subject(VS, A), Order(Kind.DRAIN, 5.0, until=99.0))
    assert it.orders_of(VS, [A]).gone == {A}
    it.give(Subject(VS, A), Order(Kind.WEIGHT, 6.0, 1))
    assert it.orders_of(VS, [A]) == Orders({A: 1}, set())


def test_a_drain_that_follows_another_order_looks_twice_again() -> None:
    it = book((Subject(VS, A), DRAIN))
    for _ in range(EMPTY_POLLS):
        look(it, Left(0))
    it.give(Subject(VS, A), Order(Kind.WEIGHT, 6.0, 1))
    assert it.left(VS, A) is None
    it.give(Subject(VS, A), DRAIN)
    assert look(it, Left(0)) == []
    assert len(look(it, Left(0))) == 1


def test_the_latest_ends_of_orders_are_remembered() -> None:
    it = book()
    for number in range(MAX_ORDERS + 1):
        it.lift(Subject(f"fwmark {number}"), Stamp(number + 1.0, "lb1"))
    it.forget_surplus()
    assert it.stamp_of(Subject("fwmark 0")) == Stamp()
    assert it.stamp_of(Subject("fwmark 1")) == Stamp(2.0, "lb1")


BEFORE_REBOOT = Order(Kind.DRAIN, 0.0, until=3600.0, stamp=Stamp(5000.0, "lb1"), boot=5000.0)


def lapsed() -> Book:
    """Return the book after a boot at 5,100 whose clock was two hours ahead."""
    it = book((Subject(VS, A), BEFORE_REBOOT))
    it.follow_clock(5100.0 + 7200, 10.0)
    assert len(it.on_time(10.0)) == 1
    return it


def test_an_order_that_a_wrong_clock_has_ended_comes_back_with_the_right_one() -> None:
    it = lapsed()
    assert it.follow_clock(5100.0, 20.0) == [Subject(VS, A)]
    assert it.entries[Subject(VS, A)].until == 3500.0
    assert not it.ended


def test_a_peer_may_return_that_order_but_no_earlier_one() -> None:
    assert Stamp(4999.999, "lb2") < lapsed().stamp_of(Subject(VS, A)) < BEFORE_REBOOT.stamp


def test_it_does_not_come_back_after_its_end_has_come_from_a_peer() -> None:
    it = lapsed()
    it.lift(Subject(VS, A), Stamp(5050.0, "lb2"))
    assert it.follow_clock(5100.0, 20.0) == []


def test_a_clock_that_was_behind_does_not_prolong_an_order() -> None:
    it = book((Subject(VS, A), BEFORE_REBOOT))
    it.follow_clock(0.0, 10.0)
    it.follow_clock(9000.0, 20.0)
    assert len(it.on_time(20.0)) == 1


def test_an_order_of_this_boot_ignores_the_time_of_day() -> None:
    it = book((Subject(VS, A), Order(Kind.DRAIN, 0.0, until=3600.0)))
    it.follow_clock(1e9, 10.0)
    assert it.on_time(10.0) == []
    assert not it.ended


def polled(*polls):
    """Return after each poll whether the server is idle, and whether it leaves the table."""
    server = DestKey(bytes(4), 80)
    book = Book({Subject("web", server): Order(Kind.DRAIN, 0)})
    ends = (book.on_left("web", Service(), {server: left}, now) for now, left in polls)
    return [(book.is_idle("web", server), bool(end)) for end in ends]


def test_a_handshake_holds_a_drain_only_while_its_client_may_still_finish_it():
    scanned = Left(0, closed=3, handshakes=3)
    found = polled(*((now, scanned) for now in (0.5, 1.5, 2.5, 3.5)))
    assert found == [(False, False)] * 3 + [(True, False)]


def silences(*polls, service=Service()):  # noqa: B008 - it is frozen
    server = DestKey(bytes(4), 80)
    book = Book({Subject("web", server): Order(Kind.DRAIN, 0)})
    ends = (book.on_left("web", service, {server: left}, now) for now, left in enumerate(polls, 10))
    return [book.silence("web", server) for _ in ends]


def test_a_silence_counts_when_two_polls_agree():
    polls = (Left(2, silence=seconds) for seconds in (60, 61, 0, 63, 64))  # 63 misses an entry
    assert silences(*polls) == [None, 61, 0, 1, 64]


def test_a_persistent_client_that_may_return_is_never_silent():
    holding = Service(persistent=True, templates_hold=True)
    assert silences(*[Left(1, 1, silence=60)] * 2, service=holding) == [None, None]


def test_without_a_listing_the_counter_of_packets_shows_the_silence():
    polls = (Left(2, silence=inf, packets=packets) for packets in (7, 7, 7, 7, 7, 8))
    assert silences(*polls) == [None, 0, 0, 1, 2, 0]


def test_a_backup_ends_flows_of_udp_after_the_last_message_of_the_master():
    server, backup = DestKey(bytes(4), 53), Service(moves=True, is_elsewhere=True)
    book = Book({Subject("dns", server): Order(Kind.DRAIN, 0)})
    assert not book.on_left("dns", backup, {server: Left(7)}, 4)
    assert book.on_left("dns", backup, {server: Left(7)}, 9)


def test_an_idle_server_stays_in_the_table_for_its_closed_connections():
    closed = Left(0, closed=3)
    assert polled((1, closed), (2, closed), (3, Left(0)))[1:] == [(True, False), (True, True)]


def test_entries_of_unknown_state_count_as_closed_while_no_packet_passes():
    polls = ((0, 7), (9, 8), (17, 8), (18, 8), (19, 8), (20, 8), (21, 9))
    found = polled(*((now, Left(3, packets=packets, are_inactive=True)) for now, packets in polls))
    assert found == [(False, False)] * 5 + [(True, False), (False, False)]
