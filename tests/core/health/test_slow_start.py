"""How much a real server gets after it came up."""

from collections import deque
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.core.health.pool_server import PoolServer
from lvskeeper.core.health.slow_start import (
    MAX_SCALED_WEIGHT,
    STEPS,
    Load,
    WlcStart,
    reduce_weights,
    steps_of,
)


def steps(now: float, **since: float) -> dict[str, int]:
    servers = {key: PoolServer(1, (), True, 1, at) for key, at in since.items()}
    return steps_of(servers, [Share(key, True, 1) for key in since], 60, now)


def test_a_returning_server_takes_ten_steps() -> None:
    assert steps(1000.0, old=0, new=1000) == {"old": 10, "new": 1}
    assert steps(1030.0, old=0, new=1000) == {"old": 10, "new": 5}
    assert steps(1060.0, old=0, new=1000) == {}


def test_servers_that_start_together_or_alone_get_everything() -> None:
    assert steps(1.0, one=0, two=0) == {}
    assert steps(1.0, one=0) == {}
    assert steps(20.0, one=0, two=15) == {"one": 10, "two": 2}


def test_a_server_with_weight_1_gets_a_tenth() -> None:
    serving = Serving(
        (Share("old", True, 1), Share("new", True, 1), Share("down", False, 0)), False
    )
    reduced = reduce_weights(serving, {"new": 0.1})
    assert [share.weight for share in reduced.servers] == [10, 1, 0]
    assert reduce_weights(serving, {}) is serving


@given(st.lists(st.tuples(st.integers(1, 2**31 - 1), st.integers(1, STEPS)), min_size=1))
def test_no_server_gets_more_than_its_share(members: list[tuple[int, int]]) -> None:
    shares = tuple(Share(number, True, weight) for number, (weight, _) in enumerate(members))
    taken = {number: step / STEPS for number, (_, step) in enumerate(members)}
    reduced = reduce_weights(Serving(shares, False), taken).servers
    factor = max(1, -(-STEPS // min(weight for weight, _ in members)))
    for (weight, step), share in zip(members, reduced, strict=True):
        assert 1 <= share.weight <= max(1, round(weight * factor * step / STEPS + 1e-6))
        assert share.weight <= max(weight, MAX_SCALED_WEIGHT)


def shares_with_wlc(rate, lasts, seconds, start):
    """Play the kernel's wlc; return the share of the new server in each 160 connections or 2 s."""
    chance, names = Random(1), ("a", "b", "new")
    opened, closed = ({name: deque() for name in names} for _ in range(2))
    scheduled, chosen = dict.fromkeys(names, 0), []
    servers = {name: PoolServer(1, (), True, 1, 0 if name == "new" else -1e3) for name in names}
    serving = Serving(tuple(Share(name, True, 1) for name in names), False)
    weights, now, looked = {"a": 1, "b": 1}, -130.0, -1.0
    while (now := now + chance.expovariate(rate)) < seconds + 620:
        for name in names:
            while opened[name] and opened[name][0] < now:
                closed[name].append(opened[name].popleft() + 120)
            while closed[name] and closed[name][0] < now:
                closed[name].popleft()
        if now > max(0, looked + 0.5):
            looked, taken = now, steps_of(servers, serving.servers, seconds, now)
            loads = {n: Load(len(opened[n]), len(closed[n]), scheduled[n]) for n in names}
            start.update(serving.servers, taken, loads)
            reduced = reduce_weights(serving, start.parts, start.resolution)
            weights = {share.key: share.weight for share in reduced.servers}
        name = min(weights, key=lambda n: (256 * len(opened[n]) + len(closed[n])) / weights[n])
        opened[name].append(now + lasts)
        scheduled[name] += 1
        chosen += [name == "new"] if now > 0 else []
    window = max(160, 2 * rate)
    return [sum(chosen[at : at + window]) / window for at in range(0, len(chosen) - window, 20)]


@pytest.mark.parametrize(("rate", "lasts"), [(40, 2.0), (40, 0.01), (150, 0.002), (150, 0.1)])
@pytest.mark.parametrize("seconds", [20, 60])
def test_with_wlc_a_new_server_gets_at_most_its_share_of_new_connections(rate, lasts, seconds):
    start = WlcStart()
    shares = shares_with_wlc(rate, lasts, seconds, start)
    assert shares[0] < 0.2
    assert round(max(shares), 3) <= 0.433
    last = shares[-120 * rate // 20 :]  # wlc repeats its choices after two minutes
    assert sum(last) / len(last) == pytest.approx(1 / 3, abs=0.02)
    assert not start.parts
