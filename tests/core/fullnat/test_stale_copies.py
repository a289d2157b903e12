"""Which copies a backup deletes."""

from math import inf

import pytest

from lvskeeper.core.fullnat.renewal import Sighting
from lvskeeper.core.fullnat.stale_copies import Finding, StaleSearch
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


def search(*readings, entries=10):
    """Return the findings by time; the search must be over after the last reading."""
    made, now, findings = StaleSearch(), 0, {}
    for copies in readings:
        findings[now] = made.on_copies(copies, now, refresh_interval=40, entries=entries)
        now = made.due_at
    assert now == inf
    return findings


@pytest.mark.parametrize(("entries", "seconds"), [(10, 65), (80_000, 90)])
def test_a_copy_is_stale_if_neither_a_refresh_nor_a_pull_replaces_it(entries, seconds):
    findings = search(
        [COPY], [COPY._replace(expires_at=9001), LATER], [COPY, LATER], entries=entries
    )
    assert findings == {0: Finding(), 50: PULL, seconds: Finding([OPEN], needs_pull=True)}


def test_a_backup_without_stale_copies_asks_for_nothing():
    assert search([COPY], [REFRESHED]) == {0: Finding(), 50: Finding()}


def test_a_master_may_refresh_rarely():
    assert search([COPY], [COPY], [REFRESHED]) == {0: Finding(), 50: PULL, 65: Finding()}


def test_an_ended_connection_keeps_its_port_for_the_servers_time_wait():
    assert search([COPY._replace(has_ended=True)]) == {0: Finding()}
