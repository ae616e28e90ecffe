"""No sequence of events makes the core raise an exception, break an invariant or spin."""

from typing import Any

import pytest
from hypothesis import given, settings

from hadelect.core.effects import EndLeadership, Record, Start
from hadelect.core.events import Event, Reloaded, Shutdown, SupervisorReady, Tick
from hadelect.core.frozen import replace
from hadelect.core.member import boot, step, wake_at
from hadelect.core.queries.leases import active_promise
from hadelect.core.state import State
from hadelect.core.texts.explain import explain, explain_peer
from hadelect.core.texts.sentences import explained
from hadelect.core.vocabulary import Arbitration, Millis, Role, Rules
from tests.core.invariants import broken
from tests.core.member import SECRETS, A, hash_of
from tests.core.strategies import FOUND, RULES, STEPS_AND_RELOADS, made_possible


def play_and_assert_invariants(
    rules: Rules, found: Record | None, steps: list[tuple[Event | dict[str, Any], int]]
) -> None:
    decision = boot(rules, found, same_boot=True, now=Millis(0))
    state, now = decision.state, Millis(0)
    for event, wait in steps:
        until = Millis(now + wait)
        for _ in range(1000):
            due = max(wake_at(rules, state), now + 1)
            if due > until:
                break
            now = Millis(due)
            decision = step(rules, state, Tick(now), now)
            state = assert_valid_step(rules, state, decision.state, decision.effects)
        else:
            raise AssertionError("busy loop: the member asked for 1000 ticks in a row")
        now = until
        next_event = (
            Reloaded(replace(rules, **event), "")
            if isinstance(event, dict)
            else made_possible(event, state)
        )
        decision = step(rules, state, next_event, now)
        state = assert_valid_step(rules, state, decision.state, decision.effects)
        rules = next_event.rules if isinstance(event, dict) else rules


def assert_valid_step(rules: Rules, old: Any, new: Any, effects: tuple[Any, ...]) -> Any:
    """Assert the invariants and the rules for a step, and return the new state."""
    assert broken(rules, new) == ()
    assert new.record.serial >= old.record.serial
    assert new.record.term >= old.record.term
    for effect in effects:
        if isinstance(effect, Start):
            assert effect.deadline > new.now
            assert new.role is Role.LEADER
            assert new.gate.run is None  # No start while a request to replication is pending.
    if old.leading and not new.leading and not old.leading.closed:
        asked = any(isinstance(effect, EndLeadership) for effect in effects)
        assert asked or new.controllee.state.value == "stopped"
    if old.leading and new.leading:
        assert new.leading.authority_until >= old.leading.authority_until
        assert new.leading.deadline >= old.leading.deadline
    held, after = active_promise(old, new.now), active_promise(new, new.now)
    if held and after and after.leader != held.leader:
        assert after.term > held.term or rules.identity.arbitration is Arbitration.NONE
    if held and after and (after.leader, after.term) == (held.leader, held.term):
        assert after.until >= held.until
    hash(new)
    assert_explainable(rules, new)
    return new


def assert_explainable(rules: Rules, state: State) -> None:
    explanation = explain(rules, state, state.now)
    for peer in rules.peers:
        explanation += explain_peer(rules, state, peer, state.now)
    assert all(explained(line) for line in explanation)


@pytest.mark.ci
@settings(max_examples=300, deadline=None)
@given(rules=RULES, found=FOUND, steps=STEPS_AND_RELOADS)
def test_no_sequence_of_events_breaks_an_invariant(
    rules: Rules, found: Record | None, steps: list[tuple[Event, int]]
) -> None:
    ready = (SupervisorReady(hash_of(SECRETS[A])), 0)
    play_and_assert_invariants(rules, found, [ready, *steps])


@pytest.mark.ci
@settings(max_examples=60, deadline=None)
@given(rules=RULES, steps=STEPS_AND_RELOADS)
def test_no_sequence_of_events_after_sigterm_breaks_an_invariant(
    rules: Rules, steps: list[tuple[Event, int]]
) -> None:
    ready = (SupervisorReady(hash_of(SECRETS[A])), 4000)
    play_and_assert_invariants(rules, Record(clean=True), [ready, (Shutdown("SIGTERM"), 0), *steps])
