"""Repeated events: logged a few times, then counted."""

import asyncio
import random

import pytest
from support.waiting import LIMIT

from lvskeeper.observe.events.catalogue import RepeatsSuppressed
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.health import QuorumGained, QuorumLost, RealServerDown
from lvskeeper.observe.logs import render as log
from lvskeeper.observe.logs import repeat_filter as repeats
from lvskeeper.observe.logs.repeat_filter import (
    CHANGE_DELAY,
    MAX_KINDS,
    MAX_LOGGED,
    WINDOW,
    Repeats,
)


def down(server: str = "10.0.0.1:80", took: str = "1 ms") -> Event:
    return RealServerDown("tcp 192.0.2.1:80", server, "TCP_CHECK", 3, "connect", "refused", took)


def test_the_first_few_repeats_are_logged() -> None:
    machine = Repeats()
    logged = [machine.admit(down(), float(second)) for second in range(MAX_LOGGED)]
    assert logged == [[down()]] * MAX_LOGGED


def test_further_repeats_are_counted_and_the_latest_one_follows_the_count() -> None:
    machine = Repeats()
    for number in range(MAX_LOGGED + 7):
        machine.admit(down(took=f"{number} ms"), 0.0)
    assert machine.deadline == WINDOW
    assert machine.due(WINDOW - 0.01) == []
    summary, latest = machine.due(WINDOW)
    assert (summary.of, summary.times, latest) == ("real_server_down", 6, down(took="11 ms"))
    assert "10.0.0.1:80" in summary.latest
    assert machine.admit(down(), WINDOW + 1) == [down()], "a new window begins"


@pytest.mark.parametrize("seed", range(40))
def test_the_last_line_about_a_subject_is_its_last_event_and_none_is_lost(seed) -> None:
    rng, machine, now = random.Random(seed), Repeats(), 0.0
    lines, sent, last = [], 0, {}
    pace = rng.choice([0.01, 0.5, 3.0])
    for _ in range(400):
        name = rng.choice("ab")
        event = last[name] = rng.choice(
            [QuorumGained(name, 1, 1, ""), QuorumLost(name, 0, 1, ""), QuorumLost(name, 0, 2, "")]
        )
        lines += machine.admit(event, now)
        sent += 1
        is_quiet = rng.random() < 0.03
        now += CHANGE_DELAY if is_quiet else rng.expovariate(1 / pace)
        lines += machine.due(now)
        if is_quiet:
            real = (line for line in lines if not isinstance(line, RepeatsSuppressed))
            assert {line.virtual_server: line for line in real} == last
    lines += machine.finish(now)
    assert sum(line.times if isinstance(line, RepeatsSuppressed) else 1 for line in lines) == sent
    assert not isinstance(lines[-1], RepeatsSuppressed)


def test_a_subject_that_flaps_all_the_time_fills_no_log() -> None:
    machine, states = Repeats(), (QuorumLost("a", 0, 1, ""), QuorumGained("a", 1, 1, ""))
    lines = [line for step in range(6000) for line in machine.admit(states[step % 2], step / 100)]
    assert len(lines) <= 2 * MAX_LOGGED + 4 * WINDOW / CHANGE_DELAY


def test_what_differs_in_more_than_measures_is_another_event() -> None:
    machine = Repeats()
    for number in range(100):
        assert machine.admit(down(f"10.0.0.{number}:80"), 0.0) == [down(f"10.0.0.{number}:80")]


def test_a_count_comes_with_the_next_event_too() -> None:
    machine = Repeats()
    for _ in range(MAX_LOGGED + 2):
        machine.admit(down(), 0.0)
    other = QuorumLost("tcp 192.0.2.1:80", 0, 1, "")
    summary, *logged = machine.admit(other, WINDOW)
    assert isinstance(summary, RepeatsSuppressed)
    assert logged == [down(), other]


def test_nothing_grows_without_bound() -> None:
    machine = Repeats()
    for number in range(MAX_KINDS + 10):
        machine.admit(down(str(number)), 0.0)
    more = down(str(MAX_KINDS + 5))
    assert [machine.admit(more, 0.0) for _ in range(MAX_LOGGED + 2)] == [[more]] * (
        MAX_LOGGED + 2
    ), "what is not remembered is told"
    assert machine.due(WINDOW) == []


def test_nothing_is_left_untold_at_the_end() -> None:
    machine = Repeats()
    for _ in range(MAX_LOGGED + 3):
        machine.admit(down(), 0.0)
    summary, _ = machine.finish(1.0)
    assert isinstance(summary, RepeatsSuppressed)
    assert summary.times == 2
    assert machine.finish(1.0) == []


@pytest.mark.asyncio
@pytest.mark.steady_clock
async def test_the_loop_logs_a_count_without_another_event(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(repeats, "WINDOW", 0.2)
    logged: list[Event] = []
    summarized = asyncio.Event()

    def report(event: Event) -> None:
        logged.append(event)
        if isinstance(event, RepeatsSuppressed):
            summarized.set()

    emit = log.WithoutRepeats(report).emit
    for _ in range(MAX_LOGGED + 2):
        emit(down())
    async with asyncio.timeout(LIMIT):
        await summarized.wait()
    assert len(logged) == MAX_LOGGED + 2
