"""The words of HAProxy's agents."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lvskeeper.core.health.agent import MAX_WEIGHT, SILENCE, Said, read_agent


def after(*lines):
    state = SILENCE
    for now, line in enumerate(lines):
        state = read_agent(line, state, now) or state
    return state


@pytest.mark.parametrize(
    ("lines", "weight"),
    [
        (["75%"], 15), (["150%"], 30), (["0%"], 0), (["1%"], 1), (["19%"], 3),
        (["weight:0"], 0), (["weight:50%"], 10), (["up weight:5"], 5), (["weight:5", "50%"], 10),
        (["drain", "75%"], 0), (["75%", "maint", "READY"], 15), (["drain ready"], None),
        (["UP,maxconn:30"], None), (["50%", "weight:x", "-5%", "1.5%"], 10),
    ],
)  # fmt: skip
def test_the_weight_of_a_server_with_weight_20(lines, weight):
    assert after(*lines).weight(20) == weight


def test_a_share_gives_no_weight_to_a_server_without_one():
    assert after("50%").weight(0) == 0


@pytest.mark.parametrize(
    ("lines", "up", "reason"),
    [
        (["down #disk full", "50%"], False, "disk full"),
        (["stopped", "ready"], False, "stopped"),
        (["fail", "up"], True, ""),
    ],
)
def test_only_up_ends_a_down(lines, up, reason):
    assert (after(*lines).up, after(*lines).reason) == (up, reason)


@pytest.mark.parametrize("line", ["", "HTTP/1.1 400 Bad Request", "#down"])
def test_an_answer_without_a_known_word_is_none(line):
    assert read_agent(line, SILENCE, 0) is None


def test_a_repeated_word_keeps_its_time():
    assert after("drain 5%", "drain 9%").words == (Said("drain", 0), Said("9%", 1))


@given(st.from_regex(r"(weight:)?\d+%?") | st.text(max_size=60), st.integers(0, 2**31 - 1))
def test_any_answer_gives_a_valid_weight(line, configured):
    assert 0 <= (after(line).weight(configured) or 0) <= max(MAX_WEIGHT, configured)
