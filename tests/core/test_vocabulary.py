"""Arithmetic of terms and promises."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.core.queries.ranking import outranks
from hadelect.core.vocabulary import (
    TERM_STRIDE,
    Leadership,
    Millis,
    Name,
    Term,
    next_term,
    promise_length,
)
from tests.core.member import A, B, D, rules_of


@pytest.mark.parametrize(
    "above, position, expected",
    [(0, 0, 64), (0, 1, 1), (0, 2, 2), (64, 0, 128), (64, 1, 65), (65, 1, 129), (66, 1, 129)],
)
def test_the_next_term_is_the_lowest_higher_one_that_belongs_to_the_member(
    above: int, position: int, expected: int
) -> None:
    """A term belongs to the member whose position is the term's remainder by 64."""
    assert next_term(Term(above), position) == expected


@given(
    above=st.integers(0, 2**50),
    one=st.integers(0, TERM_STRIDE - 1),
    other=st.integers(0, TERM_STRIDE - 1),
)
def test_no_two_members_can_take_the_same_term(above: int, one: int, other: int) -> None:
    mine, theirs = next_term(Term(above), one), next_term(Term(above), other)
    assert (mine == theirs) == (one == other)
    assert above < mine <= above + TERM_STRIDE


@pytest.mark.parametrize(
    "lease, promise", [(3000, 3030), (1000, 1020), (500, 520), (10_000, 10_100), (2001, 2022)]
)
def test_a_promise_is_one_per_cent_and_at_least_20_ms_longer_than_the_lease(
    lease: int, promise: int
) -> None:
    assert promise_length(Millis(lease)) == promise


@given(lease=st.integers(200, 600_000), fast=st.floats(0.995, 1.005), slow=st.floats(0.995, 1.005))
def test_a_promise_covers_the_lease_if_the_clocks_drift_by_half_a_per_cent(
    lease: int, fast: float, slow: float
) -> None:
    promise_in_true_ms = promise_length(Millis(lease)) / fast
    authority_in_true_ms = lease / slow
    assert promise_in_true_ms >= authority_in_true_ms * (1.01 * 0.995 / 1.005) - 1
    if slow >= fast:
        assert promise_in_true_ms > authority_in_true_ms


@pytest.mark.parametrize(
    "one, other, stays",
    [
        (Leadership(Term(64), A), Leadership(Term(65), B), True),
        (Leadership(Term(129), B), Leadership(Term(64), A), False),
        (Leadership(Term(1), B), Leadership(Term(2), D), True),
        (Leadership(Term(5), D), Leadership(Term(6), Name("x")), False),
        (Leadership(Term(6), D), Leadership(Term(5), Name("x")), True),
        (Leadership(Term(5), D), Leadership(Term(5), Name("x")), True),
    ],
)
def test_two_leaders_are_ranked_by_priority_then_by_term_and_then_by_name(
    one: Leadership, other: Leadership, stays: bool
) -> None:
    assert outranks(rules_of(), one, other) is stays
