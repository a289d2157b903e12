"""When a master with a virtual MAC address may send copies of its adverts."""

from math import inf

import pytest

from lvskeeper.core.vrrp.links.comparison import Rival
from lvskeeper.core.vrrp.links.heartbeat import Detail, UnitReport
from lvskeeper.core.vrrp.links.peers import Peer, Reported
from lvskeeper.core.vrrp.links.virtual_mac import VirtualMacTest
from lvskeeper.core.vrrp.order import Condition

MASTER_DOWN = 3.0


def results(peer, served=lambda _: -inf):
    """Return the result for each second in which the *peer* is backup, doubts, or is master."""
    test, found = VirtualMacTest(), ""
    for now, state in enumerate(peer):
        report = UnitReport((1,), state == "m", able=True, impaired=False, failed=0, age=0.0)
        reported = Reported(report, Detail((0,), Condition(), doubts=state == "d"), now)
        test.follow([Rival(Peer(2, 21, 0.0), reported)], MASTER_DOWN, now)
        found += "+" if test.passes(served(now), now) else "-"
    return found


@pytest.mark.parametrize(
    ("peer", "expected"),
    [
        ("bbmm", "++++"),
        ("bddbbmmmmmmmmm", "++------------"),
        ("bddmbbbbbbb", "++--------+"),
    ],
)
def test_without_clients_it_sends_none_until_the_adverts_hold_the_peer(peer, expected):
    assert results(peer) == expected


def test_only_a_client_after_the_doubt_is_evidence():
    assert results("bdddd", lambda now: now) == "+++++"
    assert results("bdddd", lambda _: 0.5) == "++---"
