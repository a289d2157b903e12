"""What does no harm is no problem, and a known cause replaces the usual guess."""

from msgspec.structs import replace
from support.observe.problem_cases import after, with_director, with_server, with_service

from lvskeeper.observe.status.text import state_sync_section
from lvskeeper.observe.views.director import StateSyncView


def test_strict_rp_filter_is_not_blamed_on_the_real_server():
    snapshot = with_server(after(), silent="no reply", forward="NAT", filtered_on="eth1.7")
    outage, cause = with_service(snapshot, silent=True).problems
    assert "`sysctl -w net.ipv4.conf.eth1/7.rp_filter=2`" in outage.remedy
    assert "strict rp_filter of this director drops the server's packets on eth1.7" in cause.text
    assert "route to its clients" not in cause.text


def test_a_conntrackd_that_no_service_needs_is_not_called_silent():
    sync = StateSyncView(
        "eth2", 0.4, running=True, peer=False, active=True, keeps=True, doubts=(), own=0,
        from_peer=0, behind=0, sent=0, received=0, lost=0, refused=0, errors=0, overruns=0, ipvs="",
    )  # fmt: skip
    for is_needed, word in ((True, "silent"), (False, "-")):
        snapshot = with_director(after(), state_sync=replace(sync, needs_conntrackd=is_needed))
        assert state_sync_section(snapshot, 0.0).rows[0][1] == word
