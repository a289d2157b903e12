"""When a server with DR or TUN is probed at the VIP."""

import pytest

from lvskeeper.core.redispatch.budget import WINDOW, Budget, Scope
from lvskeeper.core.redispatch.vip_state import VipState


def probes(state, scope, failure, passed=lambda now: now):
    budget, times = Budget(scope), []
    for now in range(600):
        is_due = state.is_due(now, passed(now), is_rare=scope.is_strict, is_suspect=state.fails)
        if is_due and state.spend(budget, now):
            state.on_result(failure, now)
            times.append(now)
    return times


@pytest.mark.parametrize("size", [0, 1, 2, 3, 5, 30])
@pytest.mark.parametrize("failure", ["", "no answer"])
def test_the_probes_keep_to_the_budget(size, failure):
    state = VipState()
    times = probes(state, Scope(80, size < 30, size), failure)
    assert all(sum(at <= other <= at + WINDOW for other in times) <= size for at in times)
    assert (state.fails, state.answers) == (bool(size and failure), bool(size and not failure))


def test_a_server_that_dies_is_left_to_its_checks():
    state = VipState(probed=-20, has_answered=True)
    assert probes(state, Scope(80, False, 30), "no answer", passed=lambda _: -1) == [0]
    assert not state.fails
