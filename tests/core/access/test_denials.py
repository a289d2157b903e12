"""The latest order for a network holds on every node, in whatever order the nodes learn of it."""

from itertools import permutations

import pytest

from lvskeeper.core.access.denials import (
    ENDED_ORDER_TIMEOUT,
    MAX_ORDERS,
    Denial,
    Denials,
    network_name,
)

A = "203.0.113.7"


@pytest.mark.parametrize(
    ("text", "name"),
    [
        (f"{A}/32", A), ("2001:DB8:0::/48", "2001:db8::/48"), (f"::ffff:{A}", A),
        ("203.0.113.0/255.255.255.0", "203.0.113.0/24"),
    ],
)  # fmt: skip
def test_each_network_has_one_name(text, name):
    assert network_name(text) == name


@pytest.mark.parametrize("text", ["", "host", f"{A}/24", f"{A}/33", "fe80::1%eth0", f"{A}:80"])
def test_other_texts_are_refused(text):
    with pytest.raises(ValueError, match="address"):
        network_name(text)


def test_the_latest_order_holds_in_any_sequence():
    orders = [Denial(A, 1, None, node="a"), Denial(A, 2, 2, node="b"), Denial(A, 2, 50, node="c")]
    for sequence in permutations(orders):
        denials = Denials()
        for order in sequence:
            denials = denials.merged([order], 10)
        assert denials.holding(10) == [orders[2]]
        assert denials.holding(50) == []


@pytest.mark.parametrize(
    ("until", "reason", "lifted", "stays"),
    [
        (20, "passwords", False, True), (20, "", False, True), (20, "repeats", False, False),
        (None, "passwords", False, False),
        (10, "passwords", True, True), (10, "repeats", True, False), (10, "", True, False),
    ],
)  # fmt: skip
def test_an_order_for_another_reason_does_not_end_a_longer_one(until, reason, lifted, stays):
    denials = Denials().merged([Denial(A, 1, 1000, reason="repeats")], 1)
    assert denials.outlasts(Denial(A, 10, until, reason=reason, lifted=lifted), 10) is stays


def test_a_node_that_was_away_does_not_bring_a_lifted_order_back():
    old, lifted = Denial(A, 1, None), Denial(A, 2, 2)
    assert (
        Denials()
        .merged([lifted], ENDED_ORDER_TIMEOUT)
        .merged([old], ENDED_ORDER_TIMEOUT)
        .holding(ENDED_ORDER_TIMEOUT)
        == []
    )
    later = Denial("192.0.2.99", ENDED_ORDER_TIMEOUT + 3, None)
    assert list(Denials().merged([lifted, later], ENDED_ORDER_TIMEOUT + 3).orders.values()) == [
        later
    ]


def test_a_clock_that_is_far_ahead_forgets_no_order():
    order = Denial(A, 1, 3600)
    assert Denials().merged([order], 100 * ENDED_ORDER_TIMEOUT).holding(10) == [order]


def test_an_order_replaces_that_of_a_clock_that_is_ahead():
    denials = Denials().merged([Denial(A, 1000, None)], 10)
    assert denials.holding(10)
    assert not denials.merged([denials.latest(Denial(A, 10, 12, lifted=True))], 10).holding(10)
    assert denials.merged([denials.latest(Denial(A, 10, 70))], 10).holding(10)[0].until == 70


def test_invalid_orders_of_another_node_are_left_out():
    orders = [
        Denial("host", 1, None),
        Denial(f"{A}/32", 1, None),
        Denial(A, 1, None, reason="a\nb"),
    ]
    assert Denials().merged(orders, 2).holding(2) == [Denial(A, 1, None, reason="a\\nb")]


def test_the_number_of_ended_orders_is_bounded():
    ended = [Denial(f"10.0.{n // 256}.{n % 256}", n, n) for n in range(MAX_ORDERS + 5)]
    assert (
        sorted(Denials().merged(ended, 2 * MAX_ORDERS).orders.values(), key=lambda one: one.given)
        == ended[5:]
    )
