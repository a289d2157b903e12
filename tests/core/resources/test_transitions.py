"""The table of a resource says what its handlers do, and the manual shows that table."""

import os
import random
import re
from collections import Counter, defaultdict

from msgspec.structs import replace
from support.paths import ROOT
from support.vrrp.resource_specs import ADDRESS, PLAIN, SERVICE

from lvskeeper.core.resources.resource import Resource
from lvskeeper.core.resources.states import Event, State

PAGE = ROOT / "docs/concepts/resources.md"
HEADING = "| when | in the state | the rule | the next state |\n|---|---|---|---|\n"
SPECS = [SERVICE, ADDRESS, PLAIN, replace(SERVICE, has_check=False)]


def test_no_two_rows_have_the_same_event_and_state():
    pairs = Counter((row.event, state) for row in Resource.TRANSITIONS for state in row.states)
    assert set(pairs.values()) == {1}
    assert {event for event, _ in pairs} == set(Event)


def test_each_row_names_exactly_the_states_to_which_its_handler_changes():
    chance, reached = random.Random(1), defaultdict(set)
    resource, now = Resource(SERVICE, 0), 0
    for _ in range(20_000):
        if chance.random() < 0.2:
            resource.reconfigure(chance.choice(SPECS))
        if chance.random() < 0.01:
            resource = Resource(resource.spec, now)
        now += chance.choice([0.1, 1, 20, 400])
        event, before = chance.choice(list(Event)), resource.state
        resource.on(event, now)
        if resource.state is not before:
            reached[event, before].add(resource.state)
    for row in Resource.TRANSITIONS:
        found = set().union(*(reached.pop((row.event, state), ()) for state in row.states))
        assert found == row.to, row
    assert not reached


def names(states):
    return [state.value for state in State if state in states]


def cell(states):
    if states == set(State):
        return "any"
    if len(states) > len(State) // 2:
        return "any but " + ", ".join(names(set(State) - states))
    return ", ".join(names(states))


def test_the_concept_page_shows_the_rows_that_change_the_state():
    table = HEADING + "".join(
        f"| {row.event.value} | {cell(row.states)} | {row.handler.__doc__} "
        f"| {' or '.join(names(row.to))} |\n"
        for row in Resource.TRANSITIONS
        if row.to
    )
    text = PAGE.read_text()
    (shown,) = re.findall(re.escape(HEADING) + r"(?:\|.*\n)*", text)
    if os.environ.get("LVSKEEPER_GOLDEN") == "write":
        PAGE.write_text(text.replace(shown, table))
    else:
        assert shown == table, "LVSKEEPER_GOLDEN=write rewrites the page"
