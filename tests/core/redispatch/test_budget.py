"""How many connections a server gets beside its checks."""

import pytest

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Url
from lvskeeper.core.redispatch.budget import WINDOW, Budget, scheduled_connections


def check(delay_loop, **more):
    return CheckSpec(CheckKind.HTTP, bytes(4), 80, delay_loop=delay_loop, **more)


def budget_for(*checks):
    budget = Budget()
    budget.scheduled = scheduled_connections(checks)
    return budget


@pytest.mark.parametrize(
    ("checks", "scheduled", "more"),
    [
        ([check(2)], 16, 30),
        ([check(5)], 7, 30),
        ([check(9)], 5, 30),
        ([check(10)], 4, 1),
        ([check(15)], 3, 2),
        ([check(60)], 2, 3),
        ([], 0, 5),
        ([check(60), check(60, alpha=True)], 2, 3),
        ([check(60), check(30)], 4, 1),
        ([check(15, urls=(Url("/a"), Url("/b")))], 6, 30),
    ],
)
def test_the_figures_of_the_manual(checks, scheduled, more):
    budget = budget_for(*checks)
    assert budget.scheduled == scheduled
    assert sum(budget.spend(1, step / 10) for step in range(300)) == more
    assert budget.spend(1, WINDOW + 0.01)


def test_clients_leave_half_of_the_reserve_for_a_failure():
    budget, started = budget_for(check(5)), 0
    for now in (step / 10 for step in range(300)):
        if budget.admits_client(now) and budget.spend(1, now):
            budget.on_needless_probe(now)
            started += 1
    assert started == 14
