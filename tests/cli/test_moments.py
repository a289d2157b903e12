"""Times on the command line."""

import time
from datetime import datetime

import pytest

from lvskeeper.cli.moments import moment


@pytest.fixture(autouse=True)
def _in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def at(text):
    return datetime.fromisoformat(text).timestamp()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("03:00", "2026-03-29 03:00"),
        ("3:00", "2026-03-29 03:00"),
        ("23:15:30", "2026-03-28 23:15:30"),
        ("today", "2026-03-29"),
        ("Yesterday", "2026-03-28"),
        ("yesterday 22:00", "2026-03-28 22:00"),
        ("2026-01-02", "2026-01-02"),
        ("2026-01-02 03:04", "2026-01-02 03:04"),
        ("2026-01-02T03:04Z", "2026-01-02 04:04"),
        ("90m", "2026-03-29 07:30"),
        ("8h ago", "2026-03-29 00:00"),  # the clocks went forward in this night
    ],
)
def test_a_time(text, meant):
    assert moment(text, at("2026-03-29 09:00")) == at(meant)


def test_an_end_follows_its_beginning():
    now, since = at("2026-03-29 09:00"), at("2026-03-20 23:00")
    assert moment("23:30", now, since) == at("2026-03-20 23:30")
    assert moment("01:00", now, since) == at("2026-03-21 01:00")


@pytest.mark.parametrize("text", ["", "soon", "25:00", "yesterday noon", "2026-13-01", "12"])
def test_no_time(text):
    with pytest.raises(ValueError, match=r"isoformat|must be in"):
        moment(text, 0.0)
