"""The order of versions, and which lineage contains or continues which."""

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

# Each number says by how much the term grows at a version. With 0, the same leader goes on.
histories = st.lists(st.integers(0, 3), max_size=80)


def v(term: int, sequence: int, digest: str = "") -> Version:
    return Version(Term(term), sequence, digest or f"{term:x}{sequence:x}")


def lineages_of(
    steps: list[int], start: Lineage | None = None, mark: str = "", store: int = 1
) -> list[Lineage]:
    """Return the lineage after each step of this history."""
    lineages: list[Lineage] = []
    lineage, term = start, start.version.term if start else 1
    for number, step in enumerate(steps):
        term += step
        lineage = continued(lineage, Term(term), f"{mark}{number:x}", store)
        lineages.append(lineage)
    return lineages


@given(steps=histories)
def test_a_lineage_contains_all_its_ancestors_and_nothing_later(steps: list[int]) -> None:
    lineages = lineages_of(steps)
    for number, lineage in enumerate(lineages):
        forgotten = sum(lineages[k].version.term != lineage.version.term for k in range(number))
        if forgotten <= ENDS_KEPT:
            assert all(contains(lineage, older) for older in lineages[: number + 1])
        assert not any(contains(lineage, later) for later in lineages[number + 1 :])


@given(steps=histories)
def test_every_version_is_newer_than_those_before(steps: list[int]) -> None:
    places = [lineage.version.place for lineage in lineages_of(steps)]
    assert places == sorted(set(places))


@given(common=histories.filter(bool), mine=histories.filter(bool), theirs=histories.filter(bool))
def test_two_forks_contain_their_common_ancestor_but_not_each_other(
    common: list[int], mine: list[int], theirs: list[int]
) -> None:
    fork = lineages_of(common)[-1]
    # Two leaders never share a term, so one fork gets even terms and the other gets odd terms.
    left = lineages_of([2, *(2 * step for step in mine)], fork)[-1]
    right = lineages_of([1, *(2 * step for step in theirs)], fork)[-1]
    assert not contains(left, right)
    assert not contains(right, left)
    if len(left.ends) < ENDS_KEPT and len(right.ends) < ENDS_KEPT:
        assert contains(left, fork)
        assert contains(right, fork)


def test_a_lineage_remembers_only_its_last_terms() -> None:
    """An older version is taken as not contained, so it is saved and not lost."""
    lineages = lineages_of([1] * 100)
    last = lineages[-1]
    assert len(last.ends) == ENDS_KEPT
    assert contains(last, lineages[-1 - ENDS_KEPT])
    assert not contains(last, lineages[-2 - ENDS_KEPT])


def test_a_tail_that_was_never_replicated_is_not_contained() -> None:
    new = continued(Lineage(v(7, 40)), Term(9), "x", 1)
    assert contains(new, Lineage(v(7, 40)))
    assert contains(new, Lineage(v(7, 39)))
    assert not contains(new, Lineage(v(7, 41)))


def test_two_digests_under_one_version_number_are_a_conflict() -> None:
    lineage = Lineage(v(7, 2, "aa"))
    assert contains(lineage, Lineage(v(7, 2, "aa")))
    assert not contains(lineage, Lineage(v(7, 2, "bb")))
    assert conflicting(lineage.version, v(7, 2, "bb"))
    assert not conflicting(lineage.version, v(7, 2, "aa"))
    assert not conflicting(lineage.version, v(7, 3, "bb"))
    assert not conflicting(None, lineage.version)
    assert not conflicting(lineage.version, None)


def test_the_versions_of_two_stores_in_one_term_do_not_contain_each_other() -> None:
    """A member that has lost its store may use the same numbers again."""
    first, second = lineages_of([0] * 5), lineages_of([0] * 5, mark="x", store=2)
    assert not any(contains(one, other) for one in first for other in second)
    assert not any(contains(one, other) for one in second for other in first)
    heir = continued(second[-1], Term(9), "y", 3)
    assert [contains(heir, one) for one in (first[2], second[2])] == [False, True]


def test_a_new_store_that_continues_a_lineage_in_the_same_term_contains_it() -> None:
    first = lineages_of([0] * 3)
    last = lineages_of([0] * 2, first[-1], store=2)[-1]
    assert last.version.place == (1, 5)
    assert all(contains(last, lineage) for lineage in first)


def test_a_lineage_without_a_store_matches_any_store() -> None:
    """An earlier release names no store."""
    old = Lineage(v(7, 2))
    assert contains(continued(old, Term(7), "x", 5), old)
    assert contains(Lineage(v(7, 3)), Lineage(v(7, 2), store=5))


def test_every_lineage_contains_the_missing_lineage_but_not_the_reverse() -> None:
    assert contains(None, None)
    assert contains(Lineage(v(1, 1)), None)
    assert not contains(None, Lineage(v(1, 1)))


def test_a_lineage_cannot_be_continued_in_a_lower_term() -> None:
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
def test_versions_are_ordered_by_term_and_sequence_but_not_by_digest(
    one: Version | None, other: Version | None, expected: bool
) -> None:
    assert newer(one, other) is expected


def test_newest_skips_missing_versions() -> None:
    assert newest([v(1, 2), None, v(2, 1), v(1, 9)]) == v(2, 1)
    assert newest([None]) is None
    assert newest([]) is None


def test_a_lineage_continues_only_the_versions_from_its_last_break_on() -> None:
    before, after = lineages_of([0, 0])
    broken = as_break(after, BreakCause.EDITED)
    later = lineages_of([0, 1], broken, "later")[-1]
    assert contains(later, before)
    assert not continues(later, before)
    assert break_after(later, before) is BreakCause.EDITED
    assert continues(later, broken)
    assert continues(later, None)
    assert as_break(after, None) == after


def test_a_lineage_does_not_continue_what_it_does_not_contain() -> None:
    first, second = lineages_of([0, 0])
    assert not continues(first, second)


def test_a_cause_of_a_later_release_is_still_a_break() -> None:
    assert [break_cause(one.value) for one in BreakCause] == list(BreakCause)
    assert break_cause("something-new") is BreakCause.UNKNOWN
