"""A new pool takes the only state that is not empty."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.events import LeaderUpdate
from hadelect.core.replication.first_state import of_states
from hadelect.core.replication.versions import NO_MARK, ONLY_NAMES, TOO_LARGE, StateMark
from tests.core.replication import policy_pool
from tests.core.replication.policy_pool import ADVERT_MS, STARTUP_MS, A, B, C, PolicyPool
from tests.core.replication.scenarios import FIRST, ask_for_permit


def new_pool(*files, running=(A, B, C)) -> PolicyPool:
    pool = PolicyPool()
    for name, numbers in zip((A, B, C), files, strict=True):
        pool.disks[name].live = frozenset(numbers)
    pool.start(*running)
    pool.wait(STARTUP_MS + ADVERT_MS)
    return pool


def test_an_empty_head_node_leaves_the_start_to_the_one_with_files() -> None:
    pool = new_pool([], [9], [])
    assert [pool.daemons[name].replica.ready for name in (A, B, C)] == [False, True, False]
    ok, because = ask_for_permit(pool, A, 1)
    assert not ok
    assert "its state is on cm2" in because


@pytest.mark.parametrize("is_denied", [True, False])
def test_a_start_that_had_has_only_supposed_is_forgotten(is_denied) -> None:
    """The HAD of B hears of A's election before it hears that A has started nothing."""
    pool = new_pool([], [9], [])
    pool.daemons[B].feed(LeaderUpdate(A, FIRST, mark=StateMark(FIRST)))
    pool.wait(ADVERT_MS)
    for name in (B, C) if is_denied else ():
        pool.daemons[name].feed(LeaderUpdate(A, FIRST, mark=NO_MARK))
    pool.wait(ADVERT_MS)
    assert pool.daemons[B].replica.ready == is_denied


def test_a_supposed_start_stays_while_a_head_node_cannot_deny_it() -> None:
    pool = new_pool([], [9], [], running=(A, B))
    for mark in (StateMark(FIRST), NO_MARK):
        pool.daemons[B].feed(LeaderUpdate(A, FIRST, mark=mark))
    assert pool.daemons[B].state.terms.last_start == FIRST


@pytest.mark.parametrize(("name", "state_id"), [(A, ""), (B, "ab" * 8)], ids=["own", "marked"])
def test_a_real_start_stays_when_had_forgets_its_mark(name, state_id) -> None:
    """The head nodes were reinstalled, and the only voter with the mark is then removed."""
    pool = new_pool([], [], [])
    for mark in (StateMark(FIRST, 0, state_id), NO_MARK):
        pool.daemons[name].feed(LeaderUpdate(None, FIRST, mark=mark))
    assert pool.daemons[name].state.terms.last_start == FIRST


def test_mere_names_are_a_state_only_where_no_head_node_has_more() -> None:
    names = {A: "", B: f"{ONLY_NAMES}ab"}
    assert list(of_states(names)) == [B]
    assert list(of_states(names | {C: "cd"})) == [C]


def test_equal_files_on_several_head_nodes_need_no_operator() -> None:
    assert ask_for_permit(new_pool([9], [9], []), A, 1)[0]


@pytest.mark.parametrize("second", [[], [9]])
def test_large_states_need_an_operator_if_there_are_several(monkeypatch, second) -> None:
    monkeypatch.setattr(policy_pool, "digest_of", lambda _: TOO_LARGE)
    ok, because = ask_for_permit(new_pool([9], second, []), A, 1)
    assert (ok, "cm1, cm2 are too large to compare" in because) == (not second, bool(second))


def test_different_files_wait_for_an_adoption() -> None:
    pool = new_pool([8], [9], [])
    ok, because = ask_for_permit(pool, A, 1)
    assert not ok
    assert "the files on cm1, cm2 differ" in because


def test_a_new_pool_waits_for_every_head_node_unless_an_operator_consents() -> None:
    pool = new_pool([], [], [9], running=(A, B))
    ok, because = ask_for_permit(pool, A, 1)
    assert not ok
    assert "waits for the replication daemon on cm3" in because
    pool.lead_alone(A, FIRST)


def test_a_negotiator_waits_for_nobody() -> None:
    pool = new_pool([], [], [9], running=(A,))
    pool.daemons[A].rules = replace(pool.daemons[A].rules, is_negotiator=True)
    assert ask_for_permit(pool, A, 1)[0]
