"""Whether a peer can serve more: only checks on both directors decide, never their timing."""

from hypothesis import given
from hypothesis import strategies as st

from lvskeeper.core.health.comparison import (
    FIRST_CHECKS_TIMEOUT,
    PEER_TIMEOUT,
    Comparison,
    Decision,
)
from lvskeeper.core.health.evidence import Evidence, is_served, last_checked
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.health.spec import CheckKind, CheckSpec, Phase, ProbeResult, QuorumSpec
from lvskeeper.units import parse_address

HEALTHY = Evidence(served=True, since=0.0, checked=100.0)
LOST = Evidence(served=False, since=50.0, checked=49.0)


def decide(own: dict, *peers: dict, master: bool = True) -> list[Decision]:
    comparison = Comparison()
    for number, peer in enumerate(peers):
        comparison.on_report(number, peer, 100.0)
    return list(comparison.decide(own, 100.0, master=master).values())


def test_a_loss_counts_only_while_a_peer_serves() -> None:
    assert decide({"a": HEALTHY}, {"a": LOST}) == [Decision.SERVED]
    assert decide({"a": HEALTHY}) == [Decision.SERVED_ALONE]
    assert decide({"a": LOST}) == [Decision.NO_PEER]
    assert decide({"a": LOST}, {"a": LOST}) == decide({"a": LOST}, {}) == [Decision.NO_DIRECTOR]
    assert decide({"a": LOST}, {"a": LOST}, {"a": HEALTHY}) == [Decision.PEER_BETTER]


def test_a_peer_that_has_not_noticed_a_shared_failure_does_not_count_and_checks_at_once() -> None:
    stale = HEALTHY._replace(checked=45.0)
    assert decide({"a": LOST}, {"a": stale}) == [Decision.WAITING]
    peer = Comparison()
    peer.on_report(0, {"a": LOST}, 50.0)
    assert peer.to_check({"a": stale}) == {"a"}
    assert peer.to_check({"a": HEALTHY}) == set()


def test_a_peer_that_notices_a_shared_recovery_first_does_not_count() -> None:
    assert decide({"a": LOST}, {"a": HEALTHY._replace(since=99.0)}) == [Decision.WAITING]


def test_it_counts_also_after_the_peer_has_fallen_silent() -> None:
    comparison = Comparison()
    comparison.on_report(0, {"a": HEALTHY}, 100.0)
    comparison.decide({"a": LOST}, 100.0, master=True)
    restarted = {"a": HEALTHY._replace(since=100.5, checked=100.6)}
    comparison.on_report(0, restarted, 101.0)
    assert comparison.decide({"a": LOST}, 101.0, master=False) == {"a": Decision.PEER_BETTER}
    later = 101.1 + PEER_TIMEOUT
    found = [
        comparison.decide({"a": own}, later, master=False) for own in (LOST, LOST, HEALTHY, LOST)
    ]
    assert [decisions["a"] for decisions in found] == [
        Decision.PEER_SILENT, Decision.PEER_SILENT, Decision.SERVED_ALONE, Decision.NO_PEER,
    ]  # fmt: skip


def test_a_director_that_starts_waits_for_its_first_checks_but_a_master_does_not() -> None:
    untested = {"a": Evidence(served=True, since=99.9 - FIRST_CHECKS_TIMEOUT, checked=None)}
    assert decide(untested, {"a": HEALTHY}, master=False) == [Decision.PEER_BETTER]
    assert decide(untested, {"a": HEALTHY}, master=True) == [Decision.SERVED]
    assert decide(untested, {"a": LOST}, master=False) == [Decision.SERVED]


@given(st.lists(st.lists(st.booleans(), min_size=3, max_size=3), min_size=2, max_size=4))
def test_one_director_always_remains(table: list[list[bool]]) -> None:
    every = [{str(n): HEALTHY if up else LOST for n, up in enumerate(row)} for row in table]
    for own, row in zip(every, table, strict=True):
        found = decide(own, *(other for other in every if other is not own))
        if sum(row) == max(map(sum, table)):
            assert Decision.PEER_BETTER not in found
        else:
            assert Decision.PEER_BETTER in found


def test_evidence_is_as_old_as_the_checks_that_the_quorum_needs() -> None:
    check = CheckSpec(CheckKind.TCP, parse_address("192.0.2.1"), 80, retry=0)
    pool = Pool([Server(key, 1, (check,)) for key in "abc"], QuorumSpec(2), 0.0)
    pool.start()

    def probe(key: str, phase: Phase, began: float) -> float | None:
        (checker,) = pool.servers[key].checkers
        checker.on_start(began)
        pool.on_result(key, checker, ProbeResult(phase, elapsed=0.5), began + 0.5)
        return last_checked([pool], began + 0.5)

    assert probe("a", Phase.DONE, 1.0) is None
    assert probe("b", Phase.DONE, 2.0) == 1.0
    assert probe("c", Phase.DONE, 3.0) == 2.0
    assert probe("a", Phase.CONNECT, 4.0) == 2.0
    assert probe("b", Phase.CONNECT, 5.0) == 4.0
    assert not pool.is_served
    assert probe("a", Phase.CONNECT, 6.0) == 5.0


def test_a_director_whose_shortage_stops_all_checks_cannot_serve() -> None:
    check = CheckSpec(CheckKind.TCP, parse_address("192.0.2.1"), 80, retry=1)
    pool = Pool([Server(key, 1, (check,)) for key in "ab"], QuorumSpec(1), 0.0)
    pool.start()

    def probe(key: str, now: float, *, shortage: bool = True) -> bool:
        (checker,) = pool.servers[key].checkers
        checker.on_start(now)
        pool.on_result(key, checker, ProbeResult(Phase.INTERNAL, shortage=shortage), now)
        return is_served(pool)

    found = [probe(key, now) for now, key in enumerate("abab", 1)]
    assert found == [True, True, True, False]
    assert pool.is_served
    assert last_checked([pool], 5.0) == 3.0
    assert probe("a", 6.0, shortage=False), "a wrong `bindto` stops no client"
