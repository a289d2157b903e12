"""Another machine claims a virtual address: when the master answers, and when it logs that."""

from itertools import pairwise
from math import inf

from lvskeeper.core.vrrp.announce import Place
from lvskeeper.core.vrrp.claims import (
    ANSWERS,
    CLAIM_TIMEOUT,
    ECHO,
    FIRST_ANSWER_DELAY,
    MAX_ANSWER_INTERVAL,
    MAX_CLAIMANTS,
    MIN_ANSWER_INTERVAL,
    Claims,
    LastAdvert,
    Reaction,
    Rival,
)
from lvskeeper.units import parse_address

PLACE = Place("eth0", parse_address("192.0.2.100"))
OTHER = Place("eth0", parse_address("192.0.2.101"))
MAC, SECOND = b"\x02\0\0\0\0\x01", b"\x02\0\0\0\0\x02"


def test_a_claim_is_answered_soon_and_reported_once() -> None:
    claims = Claims()
    assert claims.on_claim(PLACE, MAC, 100.0) == Reaction(announce=False, report=True)
    assert claims.deadline() == 100.0 + FIRST_ANSWER_DELAY
    assert claims.on_claim(OTHER, MAC, 100.1) == Reaction(announce=False, report=True)
    assert claims.on_timer(100.0 + FIRST_ANSWER_DELAY) == [PLACE]
    assert claims.on_timer(100.1 + FIRST_ANSWER_DELAY) == [OTHER]
    assert claims.deadline() == inf
    assert claims.on_claim(PLACE, MAC, 110.0) == Reaction(announce=False, report=False)
    assert claims.on_claim(PLACE, SECOND, 120.0) == Reaction(announce=True, report=True)


def test_a_new_master_that_announces_before_its_advert_is_not_answered() -> None:
    claims = Claims()
    claims.on_claim(PLACE, MAC, 100.0)
    assert claims.on_timer(100.1) == []
    claims.forget(PLACE)  # the advert came: another machine is master
    assert claims.deadline() == inf


def test_the_master_has_the_last_word_after_a_row_of_claims() -> None:
    claims = Claims()
    claims.on_claim(PLACE, MAC, 100.0)
    assert claims.on_timer(100.2) == [PLACE]
    for number in range(1, 5):
        assert not claims.on_claim(PLACE, MAC, 100.2 + number / 1000).announce
    assert claims.deadline() == 100.2 + MIN_ANSWER_INTERVAL
    assert claims.on_timer(100.6) == []
    assert claims.on_timer(100.7) == [PLACE]
    assert claims.deadline() == inf


def test_a_machine_that_replies_to_each_answer_has_the_last_word() -> None:
    claims = Claims()
    answers = []
    claims.on_claim(PLACE, MAC, 100.0)
    while (due := claims.deadline()) < inf:
        assert claims.on_timer(due) == [PLACE]
        answers.append(due)
        claims.on_claim(PLACE, MAC, due + 0.1)
    pauses = [after - before for before, after in pairwise(answers)]
    assert pauses == [MIN_ANSWER_INTERVAL] * (ANSWERS - 1) + [MAX_ANSWER_INTERVAL]
    again = answers[-1] + CLAIM_TIMEOUT + 1
    assert claims.on_claim(PLACE, MAC, again) == Reaction(announce=False, report=True)
    assert claims.deadline() == again + FIRST_ANSWER_DELAY


def test_a_machine_that_claims_after_each_advert_is_answered_only_when_it_stops() -> None:
    claims = Claims()
    for sent in range(100, 110):
        assert claims.on_timer(sent) == []
        assert not claims.on_claim(PLACE, MAC, sent + 0.01, LastAdvert(sent, 1.0)).announce
        assert claims.rivals() == ({PLACE: Rival(MAC, 100)} if sent >= 102 else {})
    assert claims.deadline() == 109 + 3 + ECHO
    assert claims.on_timer(claims.deadline()) == [PLACE]
    assert claims.rivals() == {}


def test_a_single_claim_after_an_advert_is_answered_after_the_next_one() -> None:
    claims = Claims()
    claims.on_claim(PLACE, MAC, 100.1, LastAdvert(100.0, 1.0))
    claims.on_claim(PLACE, SECOND, 101.1, LastAdvert(101.0, 1.0))
    claims.on_claim(OTHER, MAC, 101.5, LastAdvert(101.0, 1.0))
    assert claims.on_timer(101.0 + ECHO) == [PLACE]
    assert claims.deadline() == 101.5 + FIRST_ANSWER_DELAY


def test_what_is_given_up_is_defended_no_longer() -> None:
    claims = Claims()
    claims.on_claim(PLACE, MAC, 100.0)
    claims.on_claim(PLACE, MAC, 100.1)
    claims.forget(PLACE)
    assert claims.deadline() == inf
    assert claims.on_timer(101.0) == []


def test_forged_claims_take_no_memory() -> None:
    claims = Claims()
    for number in range(1000):
        claims.on_claim(PLACE, number.to_bytes(6, "big"), 100.0)
    assert len(claims._claimants) == MAX_CLAIMANTS
