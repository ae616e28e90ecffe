"""The exhaustive search passes the real core, and finds the fault in a broken core."""

import pytest

from hadelect.core import member
from hadelect.core.effects import Record
from hadelect.core.frozen import replace
from hadelect.core.state import Decision
from hadelect.core.vocabulary import Millis, Rules
from tests.simulator.explore import POOLS, search
from tests.simulator.world.world import Core
from tests.support.seeds import few_first

DEPTH = 4


def forgets(rules: Rules, found: Record | None, same_boot: bool, now: Millis) -> Decision:
    """Boot with a bug: the member forgets the promise on its disk."""
    decision = member.boot(rules, found, same_boot, now)
    return replace(decision, state=replace(decision.state, promise=None))


@pytest.mark.full
@pytest.mark.parametrize("pool", POOLS)
def test_no_order_of_a_few_events_breaks_an_invariant(pool: str) -> None:
    found = search(pool, DEPTH, seconds=100)
    assert (found.violation, found.depth) == ("", DEPTH)
    assert found.states > 1000


@pytest.mark.ci
@pytest.mark.parametrize("pool", few_first(POOLS, 1))
def test_a_forgotten_promise_is_found_with_the_events_that_lead_to_two_schedulers(
    pool: str,
) -> None:
    found = search(pool, DEPTH, 100, Core(boot=forgets))
    assert found.violation.startswith("two schedulers run: cm1, cm2 after 4 events: start > ")
    assert "votes in term 65" in found.violation


def deaf(rules: Rules, found: Record | None, same_boot: bool, now: Millis) -> Decision:
    decision = member.boot(rules, found, same_boot, now)
    return replace(decision, state=replace(decision.state, embargo_until=Millis(1 << 40)))


def test_a_pool_that_does_not_settle_is_a_finding() -> None:
    found = search("3 members", DEPTH, 100, Core(boot=deaf))
    assert "does not settle" in str(found)
