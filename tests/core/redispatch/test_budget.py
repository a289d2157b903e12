"""How many connections a server gets beside its checks."""

import pytest

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Url
from lvskeeper.core.redispatch.budget import WINDOW, Budget, Scope, scopes_of


def check(delay_loop, port=80, **more):
    return CheckSpec(CheckKind.HTTP, bytes(4), port, delay_loop=delay_loop, **more)


def budget_for(*checks):
    scopes = scopes_of(checks)
    return Budget(scopes.get(80) or scopes.get(0) or Scope(80))


@pytest.mark.parametrize(
    ("checks", "more"),
    [
        ([check(2)], 30),
        ([check(6)], 30),
        ([check(7)], 0),
        ([check(9)], 0),
        ([check(10)], 1),
        ([check(15)], 2),
        ([check(30)], 3),
        ([check(60)], 3),
        ([], 5),
        ([check(10, retry=3)], 0),
        ([check(60, retry=3)], 1),
        ([check(5, reconnect_interval=300)], 2),
        ([check(5, reconnect_interval=5)], 30),
        ([check(8, reconnect_interval=300)], 0),
        ([check(60), check(60, alpha=True)], 3),
        ([check(60), check(30)], 2),
        ([check(10, urls=(Url("/a"), Url("/b")))], 30),
        ([check(60), check(60, 22), check(2, 443)], 2),
        ([check(15), check(15, 443)], 0),
        ([check(10), check(10, 443)], 1),
        ([check(60), check(60, 22), check(60, 443)], 1),
        ([check(10, 443)], 1),
        ([check(2, 443)], 5),
    ],
)
def test_the_figures_of_the_manual(checks, more):
    budget = budget_for(*checks)
    assert sum(budget.spend(1, step / 10) for step in range(300)) == more
    assert budget.spend(more, WINDOW + 3.0)


def test_clients_leave_half_of_the_reserve_for_a_failure():
    budget, started = budget_for(check(5)), 0
    for now in (step / 10 for step in range(300)):
        if budget.left_for_clients(now) and budget.spend(1, now):
            budget.on_false_alarm(now)
            started += 1
    assert started == 14
