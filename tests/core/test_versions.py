"""Versions: order, what contains what, and how a line goes on."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.core.replication.versions import (
    ENDS_KEPT,
    BreakCause,
    Lineage,
    Version,
    as_break,
    break_after,
    break_cause,
    conflicting,
    contains,
    continued,
    continues,
    newer,
    newest,
)
from hadelect.core.vocabulary import Term

# A history: at each step the term grows by this much (0 = the same leader goes on).
histories = st.lists(st.integers(0, 3), max_size=80)


def v(term: int, sequence: int, digest: str = "") -> Version:
    return Version(Term(term), sequence, digest or f"{term:x}{sequence:x}")


def lived(
    steps: list[int], start: Lineage | None = None, mark: str = "", store: int = 1
) -> list[Lineage]:
    """Every line that such a history passes through."""
    lineages: list[Lineage] = []
    lineage, term = start, start.version.term if start else 1
    for number, step in enumerate(steps):
        term += step
        lineage = continued(lineage, Term(term), f"{mark}{number:x}", store)
        lineages.append(lineage)
    return lineages


@given(steps=histories)
def test_a_line_contains_all_it_was_made_from_and_nothing_later(steps: list[int]) -> None:
    """Of any two versions of one history the later contains the earlier, never the reverse."""
    lineages = lived(steps)
    for number, lineage in enumerate(lineages):
        forgotten = sum(lineages[k].version.term != lineage.version.term for k in range(number))
        if forgotten <= ENDS_KEPT:
            assert all(contains(lineage, older) for older in lineages[: number + 1])
        assert not any(contains(lineage, later) for later in lineages[number + 1 :])


@given(steps=histories)
def test_every_version_is_newer_than_those_before(steps: list[int]) -> None:
    """A history only goes up, in the order that the pool compares by."""
    places = [lineage.version.place for lineage in lived(steps)]
    assert places == sorted(set(places))


@given(common=histories.filter(bool), mine=histories.filter(bool), theirs=histories.filter(bool))
def test_of_two_that_forked_none_contains_the_other(
    common: list[int], mine: list[int], theirs: list[int]
) -> None:
    """Two leaders went on from one version: neither end is in the other, what was common is."""
    fork = lived(common)[-1]
    # Terms are unique to one leader: one side takes even distances, the other odd ones.
    left = lived([2, *(2 * step for step in mine)], fork)[-1]
    right = lived([1, *(2 * step for step in theirs)], fork)[-1]
    assert not contains(left, right)
    assert not contains(right, left)
    if len(left.ends) < ENDS_KEPT and len(right.ends) < ENDS_KEPT:
        assert contains(left, fork)
        assert contains(right, fork)


def test_a_line_remembers_the_last_64_terms() -> None:
    """What is older than the oldest term kept counts as not contained: kept aside, not lost."""
    lineages = lived([1] * 100)
    last = lineages[-1]
    assert len(last.ends) == ENDS_KEPT
    assert contains(last, lineages[-1 - ENDS_KEPT])
    assert not contains(last, lineages[-2 - ENDS_KEPT])


def test_a_tail_that_was_never_replicated_is_not_contained() -> None:
    """The old leader had written more than the new one went on from."""
    new = continued(Lineage(v(7, 40)), Term(9), "x", 1)
    assert contains(new, Lineage(v(7, 40)))
    assert contains(new, Lineage(v(7, 39)))
    assert not contains(new, Lineage(v(7, 41)))


def test_at_one_place_only_the_same_digest_is_the_same() -> None:
    """Two contents of one place are a conflict, and none is contained in the other."""
    lineage = Lineage(v(7, 2, "aa"))
    assert contains(lineage, Lineage(v(7, 2, "aa")))
    assert not contains(lineage, Lineage(v(7, 2, "bb")))
    assert conflicting(lineage.version, v(7, 2, "bb"))
    assert not conflicting(lineage.version, v(7, 2, "aa"))
    assert not conflicting(lineage.version, v(7, 3, "bb"))
    assert not conflicting(None, lineage.version)
    assert not conflicting(lineage.version, None)


def test_two_stores_in_one_term() -> None:
    """What one took is not in what the other took, wherever they are: its member lost the first."""
    first, second = lived([0] * 5), lived([0] * 5, mark="x", store=2)
    assert not any(contains(one, other) for one in first for other in second)
    assert not any(contains(one, other) for one in second for other in first)
    heir = continued(second[-1], Term(9), "y", 3)
    assert [contains(heir, one) for one in (first[2], second[2])] == [False, True]


def test_a_store_that_goes_on_after_another() -> None:
    """It was lost in the middle of a leadership: both parts are in the line."""
    first = lived([0] * 3)
    last = lived([0] * 2, first[-1], store=2)[-1]
    assert last.version.place == (1, 5)
    assert all(contains(last, lineage) for lineage in first)


def test_a_line_of_an_earlier_release() -> None:
    """It names no store, and counts as any one's."""
    old = Lineage(v(7, 2))
    assert contains(continued(old, Term(7), "x", 5), old)
    assert contains(Lineage(v(7, 3)), Lineage(v(7, 2), store=5))


def test_nothing_is_contained_in_everything() -> None:
    """A member without any state may take whatever there is; nothing contains something."""
    assert contains(None, None)
    assert contains(Lineage(v(1, 1)), None)
    assert not contains(None, Lineage(v(1, 1)))


def test_no_leader_goes_back() -> None:
    """A line written under a higher term is never continued under a lower one."""
    with pytest.raises(
        ValueError, match=r"version 7\.2 cannot be continued under the lower term 6"
    ):
        continued(Lineage(v(7, 2)), Term(6), "x", 1)


@pytest.mark.parametrize(
    "one, other, expected",
    [
        (None, None, False),
        (None, v(1, 1), False),
        (v(1, 1), None, True),
        (v(1, 2), v(1, 1), True),
        (v(2, 1), v(1, 9), True),
        (v(1, 9), v(2, 1), False),
        (v(1, 1, "aa"), v(1, 1, "bb"), False),
    ],
)
def test_newer(one: Version | None, other: Version | None, expected: bool) -> None:
    """By term, then by sequence; the digest has no order; none is the oldest."""
    assert newer(one, other) is expected


def test_newest_of_many() -> None:
    """The last in the pool's order; None of none."""
    assert newest([v(1, 2), None, v(2, 1), v(1, 9)]) == v(2, 1)
    assert newest([None]) is None
    assert newest([]) is None


def test_a_line_continues_only_the_versions_from_its_last_break_on() -> None:
    before, after = lived([0, 0])
    broken = as_break(after, BreakCause.EDITED)
    later = lived([0, 1], broken, "later")[-1]
    assert contains(later, before)
    assert not continues(later, before)
    assert break_after(later, before) is BreakCause.EDITED
    assert continues(later, broken)
    assert continues(later, None)
    assert as_break(after, None) == after


def test_a_line_does_not_continue_what_it_does_not_contain() -> None:
    first, second = lived([0, 0])
    assert not continues(first, second)


def test_a_cause_of_a_later_release_is_still_a_break() -> None:
    assert [break_cause(one.value) for one in BreakCause] == list(BreakCause)
    assert break_cause("something-new") is BreakCause.UNKNOWN
