"""When a backup may delete copies, and which."""

import pytest

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import DestKey, Forward, Protocol
from lvskeeper.core.sync.bypass.renewal import Sighting
from lvskeeper.core.sync.ownership.missed_ends import MAX_PULLS, EndSearch, Phase, still_marked
from lvskeeper.core.sync.transfer.conntrackd import Figures

CLIENT, SERVICE, SERVER, OTHER = (DestKey(bytes((10, 0, 0, n)), 80) for n in (1, 2, 3, 4))
OPEN = OpenConnection(Protocol.TCP, CLIENT, SERVICE, SERVER, Forward.NAT, 0)
COPY = Sighting(OPEN, is_copy=True, has_ended=False, expires_at=9000)


def poll(search, *beacons, now=0, **figures):
    """Return the number of pulls."""
    return sum(search.on_poll(beacon, Figures(**figures), now, has_peer=True) for beacon in beacons)


@pytest.fixture
def marked():
    """A search that has had the beacon 7 several times before its marks were complete."""
    search = EndSearch()
    assert (poll(search, None, 7, 7, 7), search.phase) == (0, Phase.MARK)
    search.on_marked({})
    assert poll(search, 7) == 1
    return search


@pytest.mark.parametrize("deleted", [0, 1])
def test_two_more_arrivals_prove_a_transfer(marked, deleted):
    assert (poll(marked, None, 7, None, None), marked.phase) == (1, Phase.AWAIT_PROOF)
    assert (poll(marked, 7), marked.phase) == (0, Phase.DELETE)
    marked.on_deleted(deleted)
    assert (poll(marked, None, 7), marked.phase) == (deleted, Phase.DONE)
    assert not marked.delays_readiness(0)


def test_a_new_beacon_starts_the_proof_again(marked):
    assert (poll(marked, 7, 8, 8), marked.phase) == (3, Phase.AWAIT_PROOF)
    assert (poll(marked, 8), marked.phase) == (0, Phase.DELETE)


@pytest.mark.parametrize("fault", ["lost", "failed", "malformed"])
def test_a_missing_message_starts_the_proof_again(marked, fault):
    poll(marked, 7)
    assert (poll(marked, 7, 7, 7, **{fault: 1}), marked.phase) == (3, Phase.AWAIT_PROOF)
    assert (poll(marked, 7, **{fault: 1}), marked.phase) == (0, Phase.DELETE)


def test_a_lossy_link_gets_few_requests_and_delays_no_move_for_long(marked):
    assert 1 + sum(poll(marked, 7, lost=count) for count in range(50)) == MAX_PULLS
    assert [marked.delays_readiness(now) for now in (29, 30)] == [True, False]
    assert (poll(marked, None, now=600), marked.phase) == (0, Phase.DONE)


def test_a_master_without_a_beacon_causes_only_a_short_wait():
    search = EndSearch()
    search.on_poll(None, Figures(), 0, has_peer=False)
    assert poll(search, None, now=100) + poll(search, None, now=104, injected=10**6) == 0
    assert search.phase is Phase.AWAIT_BEACON
    assert [search.delays_readiness(now) for now in (104, 105)] == [True, False]


@pytest.mark.parametrize(("expiry", "stale"), [(8999, [OPEN]), (8990, []), (9010, [])])
def test_only_a_copy_that_has_kept_its_mark_is_stale(expiry, stale):
    later = COPY._replace(connection=OPEN._replace(client=OTHER))
    assert still_marked([COPY._replace(expires_at=expiry), later], {OPEN: 9000}) == stale
