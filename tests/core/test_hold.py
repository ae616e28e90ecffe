"""Holds, which are `hadelect pause` and `disable`: only one member, the holder, may lead."""

import pytest

from hadelect.core.effects import Answer, Extend, Record, Run, Start
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    Drain,
    ForeignControllee,
    Handover,
    HoldPool,
    PeerRefused,
    Persisted,
    PersistFailed,
    Restart,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.membership.pool_config import rules_in_force
from hadelect.core.messages import Hello, HoldsConfig, OffersConfig, Report
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.scheduler.lifecycle import RESTARTS_ALONE, backoff_ms
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import Topic
from hadelect.core.vocabulary import (
    CALL_MS,
    LONGEST_LEASE_MS,
    ActionKind,
    Arbitration,
    ControlleeState,
    Outcome,
    Role,
    Term,
)
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    LISTEN_MS,
    MOMENT,
    REPORT,
    ROUND,
    A,
    B,
    C,
    Member,
    ack,
    log_text,
    of_type,
    peer_state,
    rules_of,
    say_alive,
)
from tests.core.pool_changes import (
    DISABLE,
    PAUSE,
    TIMED_PAUSE,
    accept_offers,
    assert_refused,
    config_of,
    config_with_hold,
    leader_with_config,
    leader_with_hold,
    resume,
)


@pytest.mark.parametrize("hold", [PAUSE, DISABLE])
def test_the_holder_leads_though_it_hears_nobody(hold):
    leader = leader_with_hold(hold)
    leader.wait(10 * LONGEST_LEASE_MS)
    assert leader.role() is Role.LEADER
    assert not of_type(leader.wait(LEASE), Answer)


@pytest.mark.parametrize("length", [92, 93, 500])
def test_a_long_reason_keeps_the_operators_name(length):
    member = Member(rules_of())
    member.feed(Drain(1, drained=True, because=f"{'x' * length} (alice)"))
    stored = member.state.record.drained_because
    assert (len(stored), stored[-8:], "…" in stored) == (100, " (alice)", length > 92)


def test_no_other_member_is_a_candidate_during_a_pause():
    other = Member(replace(rules_of(), me=B), Record(config=config_with_hold(PAUSE, A, B, C)))
    other.wait(10 * LONGEST_LEASE_MS)
    assert other.role() is Role.PASSIVE
    rules = rules_in_force(other.rules, other.state)
    assert unfit_because(rules, other.state) == f"paused: {A} keeps the scheduler"
    assert not rules.has_majority((B, C))
    topics = {line.topic for line in explain(rules, other.state, other.now)}
    assert Topic.MAJORITY_MISSING not in topics  # Only the holder may lead.


def test_a_paused_scheduler_is_left_alone_until_the_pause_is_over():
    leader = leader_with_hold(PAUSE)
    ended = ControlleeChanged(leader.state.term, ControlleeState.STOPPED, because="exit code 1")
    effects = leader.feed(ended) + leader.wait(LONGEST_LEASE_MS)
    assert "not started again while paused" in log_text(effects)
    assert not of_type(effects, Start)
    assert leader.role() is Role.LEADER
    topics = {line.topic for line in explain(leader.rules, leader.state, leader.now)}
    assert Topic.LEFT_ALONE in topics
    effects = resume(leader) + leader.do_what_is_due()
    assert of_type(effects, Start)


def test_a_paused_scheduler_may_be_started_by_hand():
    leader = leader_with_hold(PAUSE)
    leader.feed(ControlleeChanged(leader.state.term, ControlleeState.STOPPED, because="killed"))
    effects = leader.feed(Restart(5, "try the new file")) + leader.do_what_is_due()
    assert of_type(effects, Answer)[0].ok
    assert of_type(effects, Start)


def test_a_paused_scheduler_that_cannot_be_started_costs_nobody_the_lead():
    leader = leader_with_hold(PAUSE)
    failed = ControlleeChanged(
        leader.state.term, ControlleeState.STOPPED, because="no such file", exec_failed=True
    )
    effects = leader.feed(failed) + leader.wait(LONGEST_LEASE_MS)
    assert leader.role() is Role.LEADER
    assert not of_type(effects, Start)


def test_a_pause_stops_the_probe_and_its_end_begins_it_again():
    leader = leader_with_config(replace(rules_of(), actions=(ActionKind.CHECK,)), B, C)
    leader.feed(ControlleeChanged(leader.state.term, ControlleeState.RUNNING, pid=7))
    assert of_type(leader.do_what_is_due(), Run)
    leader.feed(HoldPool(1, PAUSE, "an operator asks"))
    accept_offers(leader, B, C)
    assert not of_type(leader.wait(LONGEST_LEASE_MS), Run)
    assert of_type(resume(leader) + leader.do_what_is_due(), Run)


def test_a_disable_and_its_end_leave_the_probe_as_it_is():
    leader = leader_with_hold(DISABLE, actions=(ActionKind.CHECK,))
    grace_until = leader.state.check.grace_until
    leader.wait(MOMENT)
    resume(leader)
    assert leader.state.check.grace_until == grace_until


def test_a_scheduler_that_starts_in_a_pause_is_not_probed():
    leader = leader_with_hold(PAUSE, actions=(ActionKind.CHECK,))
    term = leader.state.term
    leader.feed(ControlleeChanged(term, ControlleeState.STOPPED, because="killed"))
    leader.feed(Restart(5, "again"))
    effects = leader.feed(ControlleeChanged(term, ControlleeState.RUNNING, pid=8))
    assert not of_type(effects + leader.wait(LONGEST_LEASE_MS), Run)


def test_without_high_availability_the_scheduler_is_restarted_for_ever():
    leader = leader_with_hold(DISABLE, restart_limit=1)
    term = leader.state.term
    for _ in range(3):
        ended = ControlleeChanged(term, ControlleeState.STOPPED, because="exit code 1")
        effects = leader.feed(ended)
        effects += leader.wait(backoff_ms(RESTARTS_ALONE))
        assert of_type(effects, Start)
    assert leader.role() is Role.LEADER


def test_a_failed_pre_start_is_repeated_while_the_pool_is_disabled():
    rules = replace(rules_of(), actions=(ActionKind.PRE_START,))
    member = Member(rules, Record(config=config_with_hold(DISABLE, A, B, C)))
    effects = member.wait(LISTEN_MS + ROUND) + member.feed(Persisted(member.state.record.serial))
    asked = of_type(effects, Run)[0]
    member.feed(ActionFinished(asked.id, Outcome.FAILED, "not yet"))
    assert member.role() is Role.LEADER
    assert of_type(member.wait(backoff_ms(RESTARTS_ALONE)), Run)


def test_the_holder_that_restarts_leads_once_all_others_know_nothing_newer():
    member = Member(rules_of(), Record(config=config_with_hold(PAUSE, A, B, C), clean=True))
    member.hear(B, Report(peer_state()))
    assert member.role() is Role.PASSIVE
    member.hear(C, Report(peer_state()))
    member.do_what_is_due()
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


def test_the_holder_that_restarts_alone_leads_after_it_has_listened():
    member = Member(rules_of(), Record(config=config_with_hold(DISABLE, A, B, C), clean=True))
    member.wait(CALL_MS - 1)
    assert member.role() is Role.PASSIVE
    member.wait(1 + ROUND)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


def test_the_holder_that_boots_alone_waits_for_the_longest_possible_lease():
    member = Member(rules_of(), Record(config=config_with_hold(DISABLE, A, B, C)), current=False)
    member.hear(B, Report(peer_state()))
    member.wait(LONGEST_LEASE_MS)
    assert member.role() is Role.PASSIVE
    member.wait(ROUND)  # It checks once in a round whether it may stand.
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


@pytest.mark.parametrize("order", [Handover(3, B, "why"), Drain(3, drained=True, because="why")])
def test_the_holder_cannot_give_its_place_away(order):
    leader = leader_with_hold(PAUSE)
    answer = of_type(leader.feed(order), Answer)[0]
    assert not answer.ok
    assert answer.text == f"paused: {A} keeps the scheduler; first run `hadelect resume`"


def test_a_refused_pause_or_resume_says_why():
    leader = leader_with_config(rules_of(), B, C)
    assert "neither paused nor" in assert_refused(leader, HoldPool(1, None, "why"))
    assert "neither paused nor" in assert_refused(leader, HoldPool(1, None, "why", lost=B))
    leader.feed(HoldPool(1, PAUSE, "why"))
    assert "a change of the pool's settings is under way" in assert_refused(
        leader, HoldPool(2, PAUSE, "why")
    )
    accept_offers(leader, B, C)
    assert "already" in assert_refused(leader, HoldPool(3, DISABLE, "why"))
    assert "type `hadelect resume`" in assert_refused(leader, HoldPool(3, None, "why", lost=B))
    standby = Member(rules_of())
    assert "does not lead" in assert_refused(standby, HoldPool(1, PAUSE, "why"))
    leader = leader_with_config(rules_of(), B, C)
    leader.feed(Handover(4, B, "why"))
    assert "the leader is handing over" in assert_refused(leader, HoldPool(5, PAUSE, "why"))


def test_a_pause_does_not_end_beside_a_scheduler_that_was_started_by_hand():
    leader = leader_with_hold(PAUSE)
    leader.feed(ControlleeChanged(leader.state.term, ControlleeState.STOPPED, because="killed"))
    leader.feed(ForeignControllee("somebody runs slurmctld, pid 9"))
    assert "stop that process first" in assert_refused(leader, HoldPool(2, None, "done"))


def test_others_go_on_without_a_holder_that_is_lost():
    other = Member(replace(rules_of(), me=B), Record(config=config_with_hold(PAUSE, A, B, C)))
    assert "may still run the scheduler: ask again in 15 s" in assert_refused(
        other, HoldPool(1, None, "why", lost=A)
    )
    assert f"{A} keeps the scheduler, not {C}" in assert_refused(
        other, HoldPool(1, None, "why", lost=C)
    )
    other.hear(A, Report(peer_state()))
    assert "it is not lost" in assert_refused(other, HoldPool(1, None, "why", lost=A))
    other.wait(2 * LONGEST_LEASE_MS)
    assert "too few members answer" in assert_refused(other, HoldPool(1, None, "why", lost=A))
    other.hear(C, Report(peer_state(term=64, leader=A)))
    assert f"other members report that {A} leads" in assert_refused(
        other, HoldPool(1, None, "why", lost=A)
    )
    other.wait(LEASE + 1)
    other.hear(C, Report(peer_state()))
    effects = other.feed(HoldPool(1, None, "its board has burnt", lost=A))
    assert of_type(effects, Answer)[0].ok
    assert other.state.record.config.now.hold is None
    assert other.state.record.config.id > (Term(64), 3)


def test_a_lost_holder_that_returns_and_learns_that_its_hold_has_ended_does_not_lead():
    member = Member(rules_of(), Record(config=config_with_hold(PAUSE, A, B, C)), current=False)
    member.hear(B, OffersConfig(config_of(A, B, C, term=65, number=4)))
    member.feed(Persisted(member.state.record.serial))
    member.wait(2 * LISTEN_MS)
    assert member.role() is not Role.LEADER


def test_the_end_of_a_hold_that_was_changing_members_keeps_both_lists():
    config = config_with_hold(PAUSE, A, B)
    config = replace(config, before=replace(config_of(A, B, C).now, hold=PAUSE))
    other = Member(replace(rules_of(), me=B), Record(config=config))
    other.wait(2 * LONGEST_LEASE_MS)
    other.hear(C, Report(peer_state()))
    other.feed(HoldPool(1, None, "burnt", lost=A))
    assert other.state.record.config.before == config_of(A, B, C).now


def test_a_restart_that_waits_when_the_pause_begins_waits_for_its_end():
    leader = leader_with_config(rules_of(), B, C)
    term = leader.state.term
    for _ in range(2):
        leader.feed(ControlleeChanged(term, ControlleeState.RUNNING, pid=7))
        leader.feed(ControlleeChanged(term, ControlleeState.STOPPED, because="exit code 1"))
        leader.feed(Tick(leader.now))
    leader.feed(HoldPool(1, PAUSE, "why"))
    accept_offers(leader, B, C)
    assert not of_type(leader.wait(LONGEST_LEASE_MS), Start)
    assert of_type(resume(leader) + leader.do_what_is_due(), Start)


def test_an_acknowledged_alive_ends_no_hold():
    leader = leader_with_hold(PAUSE)
    leader.wait(HEARTBEAT)
    ack(leader, B)
    assert leader.state.record.config.now.hold.because == PAUSE.because


def test_a_scheduler_starts_again_though_another_member_ends_the_pause():
    """In mode none, the other side of a split was not paused, and has the newer configuration."""
    leader = leader_with_hold(PAUSE, identity=rules_of(arbitration=Arbitration.NONE).identity)
    leader.feed(ControlleeChanged(leader.state.term, ControlleeState.STOPPED, because="killed"))
    effects = leader.hear(B, OffersConfig(config_of(A, B, C, term=129)))
    assert of_type(effects + leader.do_what_is_due(), Start)


def test_a_scheduler_starts_again_though_a_refused_hello_ends_the_pause():
    leader = leader_with_hold(PAUSE, identity=rules_of(arbitration=Arbitration.NONE).identity)
    leader.feed(ControlleeChanged(leader.state.term, ControlleeState.STOPPED, because="killed"))
    hello = Hello(leader.rules.identity, "1", "its life", Role.PASSIVE, config_of(A, B, term=129))
    assert of_type(leader.feed(PeerRefused(C, "", hello)) + leader.do_what_is_due(), Start)


def test_a_paused_holder_that_boots_asks_a_majority():
    """An operator may have declared the holder lost while its machine was off."""
    member = Member(rules_of(), Record(config=config_with_hold(PAUSE, A, B, C)), current=False)
    member.wait(10 * LONGEST_LEASE_MS)
    assert member.role() is Role.PASSIVE
    member.hear(B, Report(peer_state()))
    member.wait(ROUND)  # It checks once in a round whether it may stand.
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


def test_an_incompatible_member_does_not_block_the_holder_in_mode_none():
    """Without a hold, nobody is elected beside an incompatible member that might lead."""
    rules = rules_of(arbitration=Arbitration.NONE)
    member = Member(rules, Record(config=config_with_hold(DISABLE, A, B, C), clean=True))
    other = Hello(replace(rules.identity, controllee="SCHEDD"), "1", "its life", Role.LEADER)
    member.feed(PeerRefused(C, "it has another scheduler", other))
    member.hear(B, Report(peer_state()))
    member.wait(LISTEN_MS + ROUND)
    assert member.role() is not Role.PASSIVE


def test_in_mode_lock_a_holder_is_given_up_only_if_the_lock_answers():
    other = Member(rules_of(B, Arbitration.LOCK), Record(config=config_with_hold(PAUSE, A, B, C)))
    other.wait(2 * LONGEST_LEASE_MS)
    assert "HAD_LOCK_FILE must answer" in assert_refused(other, HoldPool(1, None, "why", lost=A))


def test_a_holder_whose_disk_is_full_does_not_begin_to_end_its_hold():
    leader = leader_with_hold(DISABLE)
    leader.feed(PersistFailed(leader.state.record.serial, "No space left on device"))
    assert "No space left" in assert_refused(leader, HoldPool(2, None, "done"))


# --- All voters ---


@pytest.mark.parametrize("hold", [PAUSE, DISABLE, TIMED_PAUSE])
def test_a_hold_begins_only_when_all_voters_have_it(hold):
    leader = leader_with_config(rules_of(), B, C)
    effects = leader.feed(HoldPool(1, hold, "why"))
    while not of_type(effects, Answer):
        effects = leader.wait(HEARTBEAT) + ack(leader, B)
        effects += leader.hear(B, HoldsConfig(leader.state.leading.offer.config.id))
        assert leader.state.record.config.hold is None
    assert of_type(effects, Answer)[0].text.startswith(f"not changed: no answer from {C}")
    accept_offers(leader, B)
    assert f"{C} does not answer: start it" in assert_refused(leader, HoldPool(2, hold, "why"))


# --- A time limit ---


PAUSE_MS = 60_000  # The time limit of TIMED_PAUSE.
STANDBYS_PAUSE_MS = PAUSE_MS + PAUSE_MS // 5


def paused_standby(record=None, *, current=True):
    """Return a standby that knows of a pause of one minute."""
    record = record or Record(config=config_with_hold(TIMED_PAUSE, A, B, C))
    return Member(rules_of(me=B), record, current=current)


def is_held(member):
    return rules_in_force(member.rules, member.state).hold is not None


def test_a_holder_that_is_cut_off_kills_its_scheduler_before_the_pause_expires():
    leader = leader_with_hold(TIMED_PAUSE)
    end = leader.state.record.config.hold.asked_at + PAUSE_MS
    last = max(extend.deadline for extend in of_type(leader.wait(PAUSE_MS + 4 * LEASE), Extend))
    assert end - 1000 <= last <= end - leader.rules.margin_ms
    assert leader.role() is not Role.LEADER


def test_others_wait_a_fifth_longer_than_the_holder():
    other = paused_standby()
    other.wait(STANDBYS_PAUSE_MS - 1)
    assert is_held(other)
    assert "the pause is over" in log_text(other.wait(REPORT + ROUND))
    assert other.role() is Role.ELECTION
    assert not is_held(paused_standby(other.state.record, current=False))


def test_a_standby_does_not_end_an_expired_pause_while_the_holder_leads():
    """The holder may have a reason to wait, such as a scheduler that was started by hand."""
    other = paused_standby()
    for _ in range((STANDBYS_PAUSE_MS + 3 * LEASE) // REPORT):
        other.hear(A, say_alive(A, 64))
        other.wait(REPORT)
    assert is_held(other)


def test_a_voter_waits_anew_after_a_reboot_and_not_after_a_restart():
    record = paused_standby().state.record
    nearly_over = replace(record, held_until=record.held_until - 70_000)
    assert paused_standby(nearly_over).state.record.held_until == nearly_over.held_until
    assert paused_standby(nearly_over, current=False).state.record.held_until == record.held_until


def test_a_second_equal_pause_gets_its_full_time():
    leader = leader_with_hold(TIMED_PAUSE)
    other = paused_standby(Record(config=leader.state.record.config))
    leader.wait(PAUSE_MS // 2)
    other.wait(PAUSE_MS // 2)
    resume(leader)
    leader.feed(HoldPool(3, TIMED_PAUSE, "again"))
    other.hear(A, OffersConfig(leader.state.leading.offer.config))
    assert other.state.record.held_until == other.now + STANDBYS_PAUSE_MS


def test_a_holder_that_has_booted_has_no_time_left_and_needs_votes():
    record = leader_with_hold(TIMED_PAUSE).state.record
    assert Member(rules_of(), record).state.record.held_until == record.held_until
    booted = Member(rules_of(), record, current=False)
    assert booted.state.record.held_until == 0
    booted.wait(PAUSE_MS // 2)
    booted.feed(Persisted(booted.state.record.serial))
    assert booted.role() is Role.ELECTION


def test_a_holder_that_ends_a_timed_pause_needs_votes_before_the_others_are_free():
    leader = leader_with_hold(TIMED_PAUSE)
    leader.feed(HoldPool(2, None, "done"))
    ending = leader.state.leading.offer.config
    assert is_held(paused_standby(Record(config=ending)))
    leader.hear(B, HoldsConfig(ending.id))
    ack(leader, B)
    assert leader.state.record.config == ending
    leader.wait(LEASE + 1)
    assert leader.role() is not Role.LEADER


def test_the_next_leader_ends_a_pause_that_has_run_out():
    leader = leader_with_config(rules_of(), B, C)
    config = config_with_hold(replace(TIMED_PAUSE, holder=C), A, B, C)
    leader.state = replace(
        leader.state, record=replace(leader.state.record, config=config, hold_expired=True)
    )
    leader.wait(2 * HEARTBEAT)  # The second heartbeat finds the change already begun.
    accept_offers(leader, B)
    assert leader.state.record.config.hold is None
    assert not leader.state.record.hold_expired
