"""The report of packets that were held after a take-over."""

from lvskeeper.daemon.director.sync.takeover_hold_report import Held, TakeoverHoldReport
from lvskeeper.observe.events.state_sync import StateSyncHoldEnded
lazy from lvskeeper.observe.events.event import Event


class Stage:
    def __init__(self, held: Held | None) -> None:
        self.held = held
        self.events: list[Event] = []
        self.log = TakeoverHoldReport(self.events.append, lambda: self.held)

    def counted(self) -> list[Held]:
        """Return the reported packets of servers and clients."""
        return [
            (event.servers, event.clients)
            for event in self.events
            if isinstance(event, StateSyncHoldEnded)
        ]


def test_counters_that_grew_are_reported_once_when_the_time_is_over() -> None:
    stage = Stage((5, 7))
    stage.log.poll(0.0)
    stage.held = (6, 7)  # before the router's message is there
    assert stage.log.begin(3.0, 1.0) == "3.0 s"
    stage.held = (9, 8)
    stage.log.poll(3.9)
    assert stage.counted() == []
    stage.log.poll(4.0)
    stage.log.poll(5.0)
    assert stage.counted() == [(4, 1)]


def test_each_hold_is_counted_by_itself() -> None:
    stage = Stage((0, 0))
    for number in (1, 2):
        stage.log.begin(1.0, 10.0 * number)
        stage.held = (2 * number, 0)
        stage.log.poll(10.0 * number + 1)
    assert stage.counted() == [(2, 0), (2, 0)]


def test_a_second_take_over_makes_the_hold_longer() -> None:
    stage = Stage((0, 0))
    stage.log.begin(3.0, 0.0)
    stage.log.begin(3.0, 2.0)
    stage.log.poll(3.0)
    assert stage.counted() == []
    stage.log.poll(5.0)
    assert stage.counted() == [(0, 0)]


def test_a_replaced_table_counts_from_zero() -> None:
    stage = Stage((5, 7))
    stage.log.poll(0.0)
    stage.log.begin(3.0, 0.0)
    stage.held = (1, 9)
    stage.log.poll(3.0)
    assert stage.counted() == [(1, 2)]


def test_without_a_table_or_a_time_there_is_no_hold() -> None:
    stage = Stage(None)
    assert stage.log.begin(3.0, 0.0) == "off"
    stage.log.poll(9.0)
    stage.held = (0, 0)
    assert stage.log.begin(0.0, 10.0) == "off"
    stage.log.poll(19.0)
    assert stage.counted() == []
