"""Which copies a backup deletes."""

from math import inf

import pytest

from lvskeeper.core.fullnat.renewal import Sighting
from lvskeeper.core.fullnat.stale_copies import Finding, Marks, StaleSearch
from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import DestKey, Forward, Protocol

CLIENT, SERVICE, SERVER, OTHER = (DestKey(bytes((10, 0, 0, n)), 80) for n in (1, 2, 3, 4))
OPEN = OpenConnection(Protocol.TCP, CLIENT, SERVICE, SERVER, Forward.NAT, 0)
COPY = Sighting(OPEN, is_copy=True, has_ended=False, expires_at=9000)
REFRESHED, LATER = (
    COPY._replace(expires_at=9040),
    COPY._replace(connection=OPEN._replace(client=OTHER)),
)
PULL = Finding(needs_pull=True)


def search(*readings, entries=10, is_confirmed=True):
    """Return the findings by time; the search must be over after the last reading."""
    made, now, findings = StaleSearch(), 0, {}
    for copies in readings:
        findings[now] = made.on_copies(
            copies, now, refresh_interval=40, entries=entries, is_confirmed=is_confirmed
        )
        now = made.due_at
    assert now == inf
    return findings


@pytest.mark.parametrize(("entries", "seconds"), [(10, 65), (80_000, 90)])
def test_a_copy_is_stale_if_neither_a_refresh_nor_a_pull_replaces_it(entries, seconds):
    findings = search(
        [COPY],
        [COPY._replace(expires_at=9001), LATER],
        [COPY, LATER._replace(expires_at=9040)],
        entries=entries,
    )
    assert findings == {0: Finding(), 50: PULL, seconds: Finding([OPEN], needs_pull=True)}


def test_a_backup_without_stale_copies_asks_for_nothing():
    assert search([COPY], [REFRESHED]) == {0: Finding(), 50: Finding()}


def test_a_master_may_refresh_rarely():
    assert search([COPY], [COPY], [REFRESHED]) == {0: Finding(), 50: PULL, 65: Finding()}


def test_an_ended_connection_keeps_its_port_for_the_servers_time_wait():
    assert search([COPY._replace(has_ended=True)]) == {0: Finding()}


@pytest.mark.parametrize(
    "polls", [(0, 0, 1, 1500, 20), (0, 900, 900, 900, 900)], ids=["quiet", "busy"]
)
def test_marks_are_read_only_after_a_transfer(polls):
    many = {OPEN._replace(client=CLIENT._replace(port=port)): 9000 for port in range(2000)}
    marks, answers = Marks(many), []
    for arrived in polls:
        marks.on_poll(arrived, is_confirmed=True)
        answers.append(marks.is_due)
    assert answers == [False, False, False, False, True]


@pytest.mark.parametrize(
    ("copies", "may_split", "stale"),
    [
        ([COPY], False, [OPEN]),
        ([REFRESHED], False, []),
        ([COPY], True, []),
        ([COPY, LATER], True, [OPEN]),
    ],
)
def test_a_marked_copy_is_stale_if_the_peer_serves_its_address(copies, may_split, stale):
    assert after_transfer(is_confirmed=True).stale(copies, may_split=may_split) == stale


def after_transfer(*, is_confirmed):
    marks = Marks({OPEN: 9000})
    for arrived in (1, 0):
        marks.on_poll(arrived, is_confirmed=is_confirmed)
    return marks


def test_nothing_is_stale_if_the_master_may_not_have_got_the_pull():
    marks = after_transfer(is_confirmed=False)
    assert marks.stale([COPY], may_split=False) == []
    assert marks.stale([COPY, LATER], may_split=False) == [OPEN]
    assert search([COPY], [COPY, LATER], [COPY, LATER])[65] == Finding()
    assert search([COPY], [COPY], [COPY], is_confirmed=False)[65] == Finding()


def test_only_an_open_copy_counts_as_vanished():
    marks = Marks({OPEN: 9000, LATER.connection: -inf})
    assert (marks.vanished([]), marks.vanished([REFRESHED])) == ([OPEN], [])
