"""Which term may start, and when its secret is known: one property over any order of events."""

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.supervisor.controllee_manager import Terms

STEPS = st.lists(
    st.tuples(st.sampled_from(["start", "release", "retitle"]), st.integers(1, 9)), max_size=30
)


@pytest.mark.ci
@given(STEPS)
def test_no_term_starts_after_its_secret_is_known(steps: list[tuple[str, int]]) -> None:
    terms = Terms()
    over = 0
    revealed: list[str] = []
    for what, term in steps:
        if what == "start" and not terms.refusal(term):
            assert term > over
            terms.bind(term)
        elif what == "release" and term >= max(terms.term, over + 1):
            hashed = terms.secret_hash
            revealed.append(terms.release(term))
            assert hashlib.sha256(revealed[-1].encode()).hexdigest() == hashed
            over = max(over, term)
        elif what == "retitle" and not terms.change_term(terms.term or 1, term):
            assert terms.term == term > over
        assert all(terms.refusal(t) for t in range(over + 1))
        assert terms.secret not in revealed
    assert len(set(revealed)) == len(revealed)


def test_another_start_ends_the_earlier_term() -> None:
    terms = Terms()
    terms.bind(5)
    terms.bind(9)
    assert "over" in terms.refusal(5)
    assert not terms.refusal(9)


def test_only_the_current_term_can_change_and_only_to_a_higher_one() -> None:
    terms = Terms()
    assert "not the supervisor's current term" in terms.change_term(1, 2)
    terms.bind(5)
    assert "not the supervisor's current term" in terms.change_term(4, 9)
    assert "not above" in terms.change_term(5, 5)
    assert "not above" in terms.change_term(5, 4)
    hashed = terms.secret_hash
    assert not terms.change_term(5, 9)
    assert (terms.term, terms.secret_hash) == (9, hashed)
    assert terms.refusal(5)
