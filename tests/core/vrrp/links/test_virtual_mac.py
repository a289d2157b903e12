"""When a master with a virtual MAC address may send copies of its adverts."""

from math import inf

import pytest

from lvskeeper.core.vrrp.links.comparison import Rival
from lvskeeper.core.vrrp.links.heartbeat import Detail, UnitReport
from lvskeeper.core.vrrp.links.peers import Peer, Reported
from lvskeeper.core.vrrp.links.virtual_mac import VirtualMacTest
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.types import InstanceKey

MASTER_DOWN = 3.0


def results(peer, served=lambda _: -inf):
    """Return the result for each second in which the *peer* is backup, doubts, or is master.

    With "f" it doubts and receives the frames; with "c" it doubts and its link is cut.
    """
    test, found = VirtualMacTest(()), ""
    for now, state in enumerate(peer):
        report = UnitReport((1,), state == "m", able=True, impaired=False, unused=0, age=0.0)
        detail = Detail((0,), Condition(), doubts=state in "dfc", has_mac_frames=state == "f")
        rival = Rival(Peer(2, 21, 0.0), Reported(report, detail, now))
        test.follow([rival], MASTER_DOWN, now, is_cut=state == "c")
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


def test_frames_that_reach_a_peer_are_evidence_while_they_do():
    assert results("bdfffddf") == "+++++--+"


def test_a_link_that_passes_nothing_says_nothing_about_the_address():
    assert results("bdcccd") == "+++++-"


def test_a_peer_reports_a_group_only_if_the_frames_of_all_members_arrive():
    front, back = InstanceKey("eth0", 4, 1), InstanceKey("eth1", 4, 2)
    test = VirtualMacTest((front, back))
    test.on_frame(front, 1.0)
    assert not test.receives_all(1.0)
    test.on_frame(back, 1.5)
    assert (test.receives_all(1.5), test.receives_all(2.0)) == (True, False)
