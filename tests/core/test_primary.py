"""The primary returns when the manual says, and every member names its wait."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from hadelect.core.events import ReadinessChanged
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, AskHandover, Report
from hadelect.core.state import Fitness, PrimaryReturns
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import Topic
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    A,
    B,
    C,
    D,
    Member,
    leader_of,
    peer_state,
    rules_of,
    say_alive,
    sent,
)

DELAY = 4 * LEASE
COOLDOWN = 10 * LEASE


def with_primary(me):
    return replace(rules_of(me), use_primary=True, preempt_delay_ms=DELAY)


def beats_until_it_asks(primary, beats):
    """Send up to so many heartbeats. Return after how many the primary has asked, or None."""
    for count in range(1, beats + 1):
        if sent(primary.follow(B, 65) + primary.wait(HEARTBEAT), AskHandover):
            return count
    return None


def short_silence(primary):
    primary.wait(LEASE // 2)


def long_silence(primary):
    primary.wait(DELAY)


def frozen_daemon(primary):
    primary.now += DELAY


def unheard_by_the_leader(primary):
    primary.hear(B, say_alive(B, 65, hears=(C,)))


def unready_for_a_moment(primary):
    primary.feed(ReadinessChanged("its collector is empty"))
    primary.feed(ReadinessChanged(""))


BREAKS = (short_silence, long_silence, frozen_daemon, unheard_by_the_leader, unready_for_a_moment)
SPELLS = st.tuples(st.integers(1, DELAY // HEARTBEAT - 1), st.sampled_from(BREAKS))


@pytest.mark.ci
@given(st.lists(SPELLS, max_size=3))
@example([(3, long_silence)])
def test_the_primary_asks_exactly_one_delay_after_its_last_break(spells):
    primary = Member(with_primary(A))
    for beats, interrupt in spells:
        assert beats_until_it_asks(primary, beats) is None
        interrupt(primary)
    assert beats_until_it_asks(primary, 2 * DELAY // HEARTBEAT) == DELAY // HEARTBEAT


def test_one_lost_heartbeat_is_no_break():
    primary = Member(with_primary(A))
    primary.follow(B, 65)
    primary.wait(2 * HEARTBEAT)
    assert beats_until_it_asks(primary, DELAY // HEARTBEAT) == DELAY // HEARTBEAT - 2


def test_the_primary_asks_again_as_soon_as_its_cooldown_ends():
    primary = Member(replace(with_primary(A), preempt_delay_ms=0))
    primary.follow(B, 65)
    primary.hear(B, say_alive(B, 65, primary_wait_ms=HEARTBEAT))
    assert sent(primary.wait(HEARTBEAT - 1), AskHandover)
    assert sent(primary.wait(1), AskHandover)


def waits_in_explain(member):
    lines = explain(member.rules, member.state, member.now)
    return [
        (line.topic, dict(line.facts)["left_seconds"] * 1000)
        for line in lines
        if line.topic.name.startswith("PRIMARY")
    ]


def test_the_delay_follows_the_primarys_own_cooldown():
    primary = Member(with_primary(A))
    primary.state = replace(primary.state, fitness=Fitness(controllee="it ended", until=COOLDOWN))
    primary.follow(B, 65)
    assert waits_in_explain(primary) == [(Topic.PRIMARY_RECOVERS, COOLDOWN + DELAY)]
    assert (
        beats_until_it_asks(primary, 2 * COOLDOWN // HEARTBEAT) == (COOLDOWN + DELAY) // HEARTBEAT
    )


@pytest.mark.parametrize("me", [A, C])
@pytest.mark.parametrize(
    ("cooldown", "named"),
    [(LEASE, (Topic.PRIMARY_DELAY, DELAY)), (COOLDOWN, (Topic.PRIMARY_COOLDOWN, COOLDOWN))],
)
def test_each_standby_names_the_longer_wait(me, cooldown, named):
    member = Member(with_primary(me))
    member.follow(B, 65)
    member.hear(B, say_alive(B, 65, primary_wait_ms=cooldown))
    member.hear(A, Report(peer_state(primary_wait_ms=DELAY)))
    assert waits_in_explain(member) == [named]


def test_the_leader_names_the_cooldown_and_sends_it_in_its_heartbeats():
    leader = leader_of(with_primary(B), C)
    leader.state = replace(leader.state, primary=PrimaryReturns(waits_until=leader.now + COOLDOWN))
    assert waits_in_explain(leader) == [(Topic.PRIMARY_COOLDOWN, COOLDOWN)]
    (alive,) = sent(leader.wait(HEARTBEAT), Alive, C)
    assert alive.peer_state.primary_wait_ms == COOLDOWN - HEARTBEAT


@pytest.mark.parametrize(("hears", "is_obeyed"), [((B,), False), ((B, C), True)])
def test_the_leader_obeys_only_a_primary_that_hears_a_majority(hears, is_obeyed):
    leader = leader_of(replace(rules_of(B, members=(A, B, C, D)), use_primary=True), C, D)
    leader.hear(A, Report(peer_state(hears=hears)))
    leader.hear(A, AskHandover(leader.state.term, "the primary is back"))
    assert (leader.state.leaving is not None) == is_obeyed
