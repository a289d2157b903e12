"""The order of the directors."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lvskeeper.core.vrrp.order import Condition, Criterion, Proof, Reach, outranks, successor

AWAY = Condition(handed_over=True)
few = st.integers(0, 1)
conditions = st.builds(
    Condition,
    source=st.binary(min_size=4, max_size=4),
    priority=st.sampled_from([1, 2, 100, 255]),
    master=st.booleans(),
    able=st.booleans(),
    reach=st.builds(Reach, few, few),
    impaired=st.booleans(),
    lowered=st.sampled_from([0, 2, 60]),
    proof=st.sampled_from(Proof),
    leaving=st.booleans(),
    waits=st.booleans(),
    handed_over=st.booleans(),
)


def test_a_wait_or_a_handover_never_favours_a_director_with_a_failure():
    well = Condition(priority=100, master=True)
    for kept in (Condition(waits=True), Condition(handed_over=True), Condition(proof=Proof.NONE)):
        assert outranks(well, kept)
        assert not outranks(replace(well, lowered=2), kept)
        assert outranks(replace(well, lowered=2), replace(kept, lowered=2))
        assert outranks(kept, replace(well, impaired=True)) is Criterion.IMPAIRED


def test_priorities_and_weights_are_left_to_vrrp():
    first, second = Condition(priority=255), Condition(priority=1, lowered=60, master=True)
    assert (outranks(first, second), outranks(second, first)) == (None, None)


@pytest.mark.parametrize(
    ("better", "worse", "criterion"),
    [
        (Condition(reach=Reach(1, 1)), Condition(able=False), Criterion.ABLE),
        (Condition(reach=Reach(0, 2)), Condition(reach=Reach(1, 1)), Criterion.GATEWAY),
        (Condition(impaired=True), Condition(reach=Reach(0, 1)), Criterion.LINKS),
        (Condition(proof=Proof.NONE), Condition(has_fallen=True), Criterion.IMPAIRED),
        (Condition(master=True, leaving=True), Condition(proof=Proof.NONE), Criterion.PROOF),
        (Condition(waits=True), Condition(master=True, leaving=True), Criterion.LEAVING),
        (AWAY, Condition(waits=True), Criterion.WAITS),
        (Condition(), replace(AWAY, master=True), Criterion.HANDED_OVER),
        (replace(AWAY, master=True), AWAY, Criterion.SETTLED),
    ],
)
def test_each_line_of_the_manual_counts_before_the_next(better, worse, criterion):
    assert (outranks(better, worse), outranks(worse, better)) == (criterion, None)


def test_a_master_and_a_backup_are_equal_once_a_wait_or_the_leaving_is_over():
    master, backup = Condition(master=True, waits=True), Condition(leaving=True)
    assert (outranks(master, backup), outranks(backup, master)) == (None, None)


def test_adverts_prove_that_a_director_serves_whatever_it_has_published_before():
    for old in (Condition(able=False), Condition(waits=True), Condition(is_refused=True)):
        assert outranks(AWAY, old)
        assert outranks(replace(old, advertises=True), AWAY)


def test_a_handover_does_not_count_between_two_impaired_directors():
    for failed in (Condition(impaired=True), Condition(has_fallen=True)):
        assert not outranks(failed, replace(AWAY, impaired=True))


def test_a_handover_outlasts_an_accepted_failure_but_no_new_failure():
    assert outranks(Condition(lowered=60, is_excused=True), AWAY)
    assert not outranks(Condition(lowered=2, has_new_failure=True), replace(AWAY, lowered=60))


def test_a_wait_a_handover_and_a_doubt_each_keep_a_director_back():
    for kept in (Condition(waits=True), AWAY, Condition(proof=Proof.TRAFFIC)):
        assert kept.is_kept_back
    assert not Condition().is_kept_back


def test_a_healthy_third_takes_the_place_of_a_director_that_is_handed_over():
    first, second = replace(AWAY, priority=150), Condition(priority=120, lowered=10)
    assert successor([first, second]) == first
    assert successor([first, second, Condition(priority=110)]).priority == 110
    assert successor([Condition(able=False)]) is None


def test_it_is_transitive():
    random, chains = Random(112), Counter()
    values = dict.fromkeys(Condition.__struct_fields__, (False, True)) | {
        "source": (b"aaaa", b"bbbb"),
        "priority": (0, 1, 100, 255),
        "reach": (Reach(), Reach(0, 1), Reach(0, 2), Reach(1, 1)),
        "lowered": (0, 2, 60),
        "proof": tuple(Proof),
    }

    def varied(base):
        """Change only some fields, so that the later criteria decide too."""
        names = random.sample(sorted(values), 5)
        return replace(base, **{name: random.choice(values[name]) for name in names})

    for _ in range(100):
        base = varied(Condition())
        directors = [varied(base) for _ in range(15)]
        beaten = {it: {other for other in directors if outranks(it, other)} for it in directors}
        for first, seconds in beaten.items():
            for second in seconds:
                assert beaten[second] <= seconds, (first, second)
                chains[outranks(first, second)] += len(beaten[second])
    assert min(chains[criterion] for criterion in Criterion if criterion is not Criterion.ABLE) > 50


@given(conditions, conditions, conditions)
def test_it_has_no_cycles(first, second, third):
    assert not (outranks(first, second) and outranks(second, first))
    assert not (outranks(first, second) and outranks(second, third) and outranks(third, first))


@given(st.lists(conditions, min_size=1, max_size=4))
def test_no_director_outranks_the_successor(candidates):
    best = successor(candidates)
    assert (best is None) is not any(candidate.able for candidate in candidates)
    assert best is None or not any(outranks(candidate, best) for candidate in candidates)
