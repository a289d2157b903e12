"""What doctor says of state sync, from a running daemon's view of it."""

from msgspec.structs import replace
from support.observe.problem_cases import after, with_director

from lvskeeper.doctor.daemon import running
from lvskeeper.doctor.findings import Grade, carried
from lvskeeper.observe.views.director import StateSyncView

HEALTHY = StateSyncView(
    link="eth2 10.255.0.1 to 10.255.0.2", age=0.4, running=True, peer=True, active=True,
    keeps=True, doubts=(), own=8123, from_peer=12, behind=3, sent=90_210, received=4711,
    lost=2, refused=0, errors=0, overruns=0, ipvs="master",
)  # fmt: skip


def test_a_pair_that_would_keep_connections_is_well() -> None:
    finding = carried(HEALTHY)
    assert finding.verdict is Grade.OK
    assert "8123 own connections, 12 received from the peer" in finding.text


def test_a_pair_that_would_cut_connections_is_reported_with_the_reasons() -> None:
    doubts = ("nothing comes from the peer's conntrackd", "messages failed")
    (finding,) = running(
        with_director(after(), state_sync=replace(HEALTHY, keeps=False, doubts=doubts))
    )
    assert finding.verdict is Grade.WARNING
    assert "; ".join(doubts) in finding.text
    assert "lvskeeper status sync -o wide" in finding.command


def test_what_is_not_known_yet_is_not_taken_for_well() -> None:
    finding = carried(replace(HEALTHY, keeps=None))
    assert finding.verdict is Grade.WARNING
    assert "not known yet" in finding.text
