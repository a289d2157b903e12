"""What `status` says of a replica, and of no primary or two."""

from support.observe.problem_cases import (
    ROLE,
    after,
    follows,
    is_demoted,
    link_fails,
    script_fails,
    with_peer,
)

from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.text import render_head


def kinds(snapshot):
    return {problem.kind for problem in snapshot.problems}


def test_a_replica_beside_a_master_has_no_problem():
    replica = after(is_demoted, follows, text=ROLE)
    assert render_head(replica, 0).startswith("lb1: REPLICA;")
    assert not kinds(replica)


def test_a_database_that_does_not_answer_is_a_risk_beside_a_master():
    assert kinds(after(script_fails, follows, text=ROLE)) == {Kind.INSTANCE_FAULT}


def test_a_replica_without_its_link_does_not_claim_that_there_is_no_primary():
    assert kinds(after(is_demoted, link_fails, text=ROLE)) == {Kind.INSTANCE_FAULT}


def test_a_joined_master_turns_silence_into_missing_adverts():
    alone = after(is_demoted, lambda it: it.wait(60), text=ROLE)
    assert kinds(alone) == {Kind.NO_PRIMARY}
    assert kinds(with_peer(alone, "MASTER", failures=())) == {Kind.MASTER_UNKNOWN}


def test_a_master_knows_a_joined_replica_and_a_second_primary():
    master = after(text=ROLE)
    head = render_head(with_peer(master, "FAULT", failures=(), is_replica=True), 0)
    assert "no problem\npeer lb2: REPLICA of one; takes over when its database is promoted" in head
    second = with_peer(master, "BACKUP", failures=(), second_primary_for=9.0)
    assert kinds(second) == {Kind.TWO_PRIMARIES}
