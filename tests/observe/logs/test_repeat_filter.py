"""Repeated events: logged a few times, then counted."""

import asyncio

import pytest
from support.waiting import LIMIT

from lvskeeper.observe.events.catalogue import RepeatsSuppressed
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.health import QuorumLost, RealServerDown
from lvskeeper.observe.logs import render as log
from lvskeeper.observe.logs import repeat_filter as repeats
from lvskeeper.observe.logs.repeat_filter import MAX_KINDS, MAX_LOGGED, SUMMARY_DELAY, Repeats


def down(server: str = "10.0.0.1:80", took: str = "1 ms") -> Event:
    return RealServerDown("tcp 192.0.2.1:80", server, "TCP_CHECK", 3, "connect", "refused", took)


def test_the_first_few_repeats_are_logged() -> None:
    machine = Repeats()
    logged = [machine.admit(down(), float(second)) for second in range(MAX_LOGGED)]
    assert logged == [[down()]] * MAX_LOGGED


def test_further_repeats_are_counted_and_the_count_is_logged_when_the_window_is_over() -> None:
    machine = Repeats()
    for number in range(MAX_LOGGED + 7):
        machine.admit(down(took=f"{number} ms"), number * 0.1)
    assert machine.deadline == SUMMARY_DELAY
    assert machine.summaries(SUMMARY_DELAY - 0.01) == []
    (summary,) = machine.summaries(SUMMARY_DELAY)
    assert isinstance(summary, RepeatsSuppressed)
    assert (summary.of, summary.times) == ("real_server_down", 7)
    assert "10.0.0.1:80" in summary.latest
    assert "11 ms" in summary.latest
    assert machine.admit(down(), SUMMARY_DELAY + 1) == [down()], "a new window begins"


def test_what_differs_in_more_than_measures_is_another_event() -> None:
    machine = Repeats()
    for number in range(100):
        assert machine.admit(down(f"10.0.0.{number}:80"), 0.0) == [down(f"10.0.0.{number}:80")]


def test_a_count_comes_with_the_next_event_too() -> None:
    machine = Repeats()
    for _ in range(MAX_LOGGED + 1):
        machine.admit(down(), 0.0)
    other = QuorumLost("tcp 192.0.2.1:80", 0, 1, "")
    summary, logged = machine.admit(other, SUMMARY_DELAY)
    assert isinstance(summary, RepeatsSuppressed)
    assert logged == other


def test_nothing_grows_without_bound() -> None:
    machine = Repeats()
    for number in range(MAX_KINDS + 10):
        machine.admit(down(str(number)), 0.0)
    more = down(str(MAX_KINDS + 5))
    assert [machine.admit(more, 0.0) for _ in range(MAX_LOGGED + 2)] == [[more]] * (
        MAX_LOGGED + 2
    ), "what is not remembered is told"
    assert machine.summaries(SUMMARY_DELAY) == []


def test_nothing_is_left_untold_at_the_end() -> None:
    machine = Repeats()
    for _ in range(MAX_LOGGED + 3):
        machine.admit(down(), 0.0)
    (summary,) = machine.finish(1.0)
    assert isinstance(summary, RepeatsSuppressed)
    assert summary.times == 3
    assert machine.finish(1.0) == []


@pytest.mark.asyncio
@pytest.mark.steady_clock
async def test_the_loop_logs_a_count_without_another_event(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(repeats, "SUMMARY_DELAY", 0.2)
    logged: list[Event] = []
    summarized = asyncio.Event()

    def report(event: Event) -> None:
        logged.append(event)
        if isinstance(event, RepeatsSuppressed):
            summarized.set()

    emit = log.without_repeats(report)
    for _ in range(MAX_LOGGED + 2):
        emit(down())
    async with asyncio.timeout(LIMIT):
        await summarized.wait()
    assert len(logged) == MAX_LOGGED + 1
