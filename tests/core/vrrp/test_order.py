"""The order of the directors."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lvskeeper.core.vrrp.order import Condition, Criterion, Proof, Reach, outranks, successor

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


@given(conditions, conditions, conditions)
def test_it_has_no_cycles(first, second, third):
    assert not (outranks(first, second) and outranks(second, first))
    assert not (outranks(first, second) and outranks(second, third) and outranks(third, first))


@given(st.lists(conditions, min_size=1, max_size=4))
def test_no_director_outranks_the_successor(candidates):
    best = successor(candidates)
    assert (best is None) is not any(candidate.able for candidate in candidates)
    assert best is None or not any(outranks(candidate, best) for candidate in candidates)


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
