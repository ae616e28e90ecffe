"""`pause` and `disable` while a machine or the file server is gone, and outdated holders."""

import pytest

from hadelect.core.effects import Answer, Record, Start
from hadelect.core.events import (
    ChangePool,
    ControlleeChanged,
    ForcePool,
    HoldPool,
    PeerRefused,
    Persisted,
    PersistFailed,
    SupervisorReady,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee, Hello, HoldsConfig, OffersConfig, Report
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.vocabulary import (
    CALL_MS,
    LOCK,
    LONGEST_LEASE_MS,
    TERM_STRIDE,
    Arbitration,
    ControlleeState,
    Role,
)
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    REFUSAL,
    REPORT,
    ROUND,
    A,
    B,
    C,
    D,
    Member,
    ack,
    leader_of,
    of_type,
    peer_state,
    rules_of,
    with_peer,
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
)


def leader_without_c(rules=None):
    leader = leader_with_config(rules or rules_of(), B, C)
    for _ in range(LEASE // HEARTBEAT + 2):
        leader.wait(HEARTBEAT)
        ack(leader, B)
    return leader


def answer_in(effects):
    (answer,) = of_type(effects, Answer)
    return answer


# --- --lost and --dry-run ---


@pytest.mark.parametrize("hold", [PAUSE, DISABLE, TIMED_PAUSE])
def test_a_hold_begins_without_a_lost_member(hold):
    leader = leader_without_c()
    assert f"add --lost {C}" in assert_refused(leader, HoldPool(1, hold, "why"))
    leader.feed(HoldPool(2, hold, "why", absent=(C,)))
    assert answer_in(accept_offers(leader, B)).ok
    leader.wait(LONGEST_LEASE_MS)
    assert leader.role() is Role.LEADER


def test_lost_is_refused_for_a_reachable_member_for_a_non_member_and_in_mode_none():
    leader = leader_without_c()
    assert "answers, so it is not lost" in assert_refused(
        leader, HoldPool(1, PAUSE, "why", absent=(B, C))
    )
    assert "is not a member" in assert_refused(leader, HoldPool(1, PAUSE, "why", absent=(D,)))
    leader = leader_without_c(rules_of(arbitration=Arbitration.NONE))
    assert "in mode none" in assert_refused(leader, HoldPool(1, PAUSE, "why", absent=(C,)))
    assert "member remove" in assert_refused(leader, HoldPool(1, PAUSE, "why"))


def test_in_mode_lock_a_hold_without_a_lost_member_needs_the_lock():
    leader = leader_with_config(rules_of(A, Arbitration.LOCK, (A, B)), LOCK)
    assert answer_in(leader.feed(HoldPool(1, PAUSE, "why", absent=(B,), dry_run=True))).ok
    leader.state = with_peer(leader.state, replace(leader.state.peer(LOCK), gone=True))
    assert "mount the file system" in assert_refused(leader, HoldPool(1, PAUSE, "why", absent=(B,)))


def test_a_dry_run_judges_for_the_next_leader_and_changes_nothing():
    leader, on_b = leader_with_config(rules_of(), B, C), replace(DISABLE, holder=B)
    before = leader.state
    assert answer_in(leader.feed(HoldPool(1, on_b, "why", dry_run=True))).ok
    assert leader.state == before
    assert f"leads, not {B}" in assert_refused(leader, HoldPool(1, on_b, "why"))
    ack(leader, B, hears=(A,))
    assert f"{C} does not answer" in assert_refused(leader, HoldPool(1, on_b, "why", dry_run=True))


def test_the_answer_to_a_change_names_a_failed_disk():
    leader = leader_with_hold(DISABLE)
    leader.feed(HoldPool(2, None, "done"))
    answer = answer_in(leader.feed(PersistFailed(9, "No space left on device")))
    assert (answer.unknown, "No space left" in answer.text) == (True, True)
    other = leader_with_config(rules_of(), B, C)
    other.feed(PersistFailed(9, "No space left on device"))
    change = ChangePool(3, (A, B), (), "why", other.state.record.config.id)
    assert "No space" in assert_refused(other, change)


# --- Without a leader ---


def leaderless(mode=Arbitration.LOCK, members=(A, B), me=A):
    record = Record(config=config_of(*members), clean=True)
    member = Member(rules_of(me, mode, members), record)
    member.wait(2 * LONGEST_LEASE_MS)
    return member


def confirm_config(member, name, **said):
    known = member.state.record.config.id
    effects = member.feed(Persisted(member.state.record.serial))
    effects += member.hear(name, HoldsConfig(known))
    return effects + member.hear(name, Report(peer_state(config=known, hears=(A,), **said)))


def disabling_member():
    member = leaderless()
    member.hear(B, Report(peer_state()))
    assert not of_type(member.feed(HoldPool(1, DISABLE, "the server burnt")), Answer)
    return member


def leads_soon(member):
    member.wait(3 * ROUND)  # It checks once in a round whether it may stand, and then asks twice.
    member.feed(Persisted(member.state.record.serial))
    return member.role() is Role.LEADER


def test_disable_needs_no_lock_if_all_members_have_it():
    member = disabling_member()
    assert not leads_soon(member)
    assert answer_in(confirm_config(member, B)).ok
    assert leads_soon(member)


def test_a_disable_without_a_leader_is_undone_if_a_peer_still_has_a_scheduler():
    member = disabling_member()
    dying = Controllee(state=ControlleeState.STOP_FAILED)
    effects = confirm_config(member, B, controllee=dying) + member.wait(2 * LEASE + REPORT)
    assert answer_in(effects).unknown
    assert member.state.record.config.hold is None


def test_a_disable_without_a_leader_is_abandoned_if_a_leader_was_elected_meanwhile():
    member = disabling_member()
    assert "already" in assert_refused(member, HoldPool(2, DISABLE, "again"))
    assert answer_in(member.hear(B, OffersConfig(config_of(A, B, term=6401)))).unknown


def test_a_disable_without_a_leader_can_be_repeated_after_a_crash():
    member = Member(rules_of(A, Arbitration.LOCK, (A, B)), disabling_member().state.record)
    member.hear(B, Report(peer_state()))
    member.feed(HoldPool(2, DISABLE, "again"))
    assert answer_in(confirm_config(member, B)).ok


def test_a_refused_disable_without_the_lock_says_why():
    member, order = leaderless(), HoldPool(1, DISABLE, "why")
    assert "bring the file server back" in assert_refused(member, order)
    assert "--lost is not possible" in assert_refused(member, replace(order, absent=(B,)))
    assert "does not lead" in assert_refused(member, HoldPool(1, PAUSE, "why"))
    member.hear(B, Report(peer_state(Role.PRE)))
    assert "may still follow a leader" in assert_refused(member, order)
    member.hear(B, Report(peer_state()))
    member.feed(PeerRefused(LOCK, "it is not there", lacks_state="/pbs is not mounted"))
    assert "/pbs is not mounted" in assert_refused(member, order)
    member.hear(LOCK, Report(peer_state()))
    assert "a leader can be elected" in assert_refused(member, order)
    assert "no leader yet" in assert_refused(Member(rules_of()), order)


def test_one_half_of_the_voters_may_disable_and_the_other_may_not():
    first, second = (leaderless(Arbitration.MAJORITY, me=me) for me in (A, B))
    assert answer_in(
        first.feed(HoldPool(1, DISABLE, "why", absent=(B,))) + confirm_config(first, B)
    ).ok
    order = HoldPool(1, replace(DISABLE, holder=B), "why", absent=(A,))
    assert f"only the members that reach {A}" in assert_refused(second, order)


def test_a_disable_is_refused_while_the_lost_members_might_have_a_leader():
    order = HoldPool(1, DISABLE, "why", absent=(B, C))
    assert "are a majority" in assert_refused(leaderless(Arbitration.MAJORITY, (A, B, C)), order)
    member = leaderless(Arbitration.MAJORITY)
    member.hear(B, Report(peer_state()))
    member.wait(LONGEST_LEASE_MS - 10_000)
    assert "ask again in 10 s" in assert_refused(member, replace(order, absent=(B,)))


def test_a_holder_starts_nothing_where_the_state_is_not_mounted():
    member = disabling_member()
    confirm_config(member, B)
    assert leads_soon(member)
    member.feed(PeerRefused(LOCK, "it is not there", lacks_state="/pbs is not mounted"))
    ended = ControlleeChanged(member.state.term, ControlleeState.STOPPED, because="exit code 1")
    assert not of_type(member.feed(ended) + member.wait(2 * LEASE), Start)
    assert of_type(member.hear(LOCK, Report(peer_state())) + member.wait(HEARTBEAT), Start)


# --- A hold that has ended ---


def outdated_holder():
    member = Member(rules_of(), Record(config=config_with_hold(DISABLE, A, B, C)), current=False)
    member.wait(LONGEST_LEASE_MS)
    assert leads_soon(member)
    return member


def test_a_holder_that_is_alone_writes_nothing_newer_than_the_end_of_its_hold():
    member, ended = outdated_holder(), config_of(A, B, C, number=5)
    assert "too few members answer" in assert_refused(member, HoldPool(1, None, "why"))
    reordered = ChangePool(2, (A, C, B), (), "why", member.state.record.config.id)
    assert_refused(member, reordered)
    member.hear(B, Hello(member.rules.identity, "1", "its life", Role.PASSIVE, ended))
    assert (member.role(), member.state.record.config) == (Role.PASSIVE, ended)


def test_a_holder_that_is_alone_does_not_finish_an_interrupted_change():
    config = config_with_hold(DISABLE, A, B, C)
    config = replace(config, before=config_with_hold(DISABLE, A, C, B).now)
    member = Member(rules_of(), Record(config=config, clean=True))
    member.wait(CALL_MS)
    assert leads_soon(member)
    assert (member.state.leading.offer, member.state.record.config) == (None, config)


def test_a_holder_that_is_refused_as_a_clone_does_not_lead():
    member = outdated_holder()
    refusal = PeerRefused(
        B, "it hears another", Hello(member.rules.identity, "1", "x", double=True)
    )
    member.feed(refusal)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.STOPPED, asked=True))
    member.feed(SupervisorReady("ab" * 32))
    for _ in range(10):
        member.feed(refusal)
        assert not leads_soon(member)
    member.hear(B, Report(peer_state()))  # The original may still lead for a lease.
    assert not leads_soon(member)
    member.wait(LEASE + ROUND)
    assert leads_soon(member)


@pytest.mark.parametrize(
    ("config", "is_taken"),
    [(config_of(A), False), (config_with_hold(DISABLE, A, B, C), False), (config_of(A, B), True)],
)
def test_a_clone_takes_no_configuration_in_which_it_needs_no_votes(config, is_taken):
    """Otherwise the clone would lead as soon as no member refuses it."""
    clone = Member(rules_of(), Record(config=config_of(A, B, C), clean=True))
    config = replace(config, number=9)
    hello = Hello(rules_of(B).identity, "1", "x", config=config, double=True)
    clone.feed(PeerRefused(B, "it hears another", hello))
    assert (clone.state.record.config == config) is is_taken


@pytest.mark.parametrize("config", [config_of(A), config_with_hold(DISABLE, A, B, C)])
def test_a_member_that_was_once_refused_as_a_clone_does_not_lead_without_votes(config):
    """The refusals may have ended only because B was removed, or the original is cut off."""
    clone = Member(rules_of(), Record(config=config_of(A, B, C), clean=True))
    clone.feed(SupervisorReady("ab" * 32))
    refusal = Hello(rules_of(B).identity, "1", "x", double=True)
    clone.feed(PeerRefused(B, "it hears another", refusal))
    clone.wait(REFUSAL + ROUND)
    clone.hear(B, OffersConfig(replace(config, number=9)))
    assert not leads_soon(clone)
    assert "restart HAD" in unfit_because(rules_of(), clone.state)
    clone.hear(B, OffersConfig(replace(config_of(A, B), number=11)))
    assert not unfit_because(rules_of(), clone.state)


# --- A machine that was removed ---


@pytest.mark.parametrize("mode", Arbitration)
def test_a_removed_machine_goes_on_when_all_members_are_gone(mode):
    member = Member(rules_of(C, mode), Record(config=config_of(A, B), clean=True))
    member.wait(2 * LONGEST_LEASE_MS)
    assert f"type this on {B}" in assert_refused(member, ForcePool(1, (A,), "burnt"))
    if mode is Arbitration.LOCK:
        assert "HAD_LOCK_FILE must answer" in assert_refused(member, ForcePool(1, (A, B), "burnt"))
        member.hear(LOCK, Report(peer_state()))
    assert answer_in(member.feed(ForcePool(1, (A, B), "burnt"))).ok
    assert member.state.record.config.now.members == (C,)


def test_after_force_the_terms_are_above_those_that_it_has_missed():
    member = Member(rules_of(C), Record(config=config_of(A, B), clean=True))
    member.wait(2 * LONGEST_LEASE_MS)
    member.feed(ForcePool(1, (A, B), "burnt"))
    assert leads_soon(member)
    assert member.state.term > 10_000 * TERM_STRIDE


def test_after_force_a_member_without_a_record_does_not_wait_for_the_lost_members():
    member = Member(rules_of(C), None)
    member.hear(A, OffersConfig(config_of(A, B)))
    member.hear(A, Report(peer_state(never_saw_leader=False, known_term=64)))
    member.wait(2 * LONGEST_LEASE_MS)
    member.feed(ForcePool(1, (A, B), "burnt"))
    assert leads_soon(member)


def test_an_expired_pause_is_ended_after_the_change_that_it_was_left_in():
    """The leader first finishes a change of the lease, and must then still end the pause."""
    config = config_with_hold(replace(TIMED_PAUSE, holder=C), A, B, C)
    config = replace(config, before=replace(config.now, lease_ms=2000))
    leader = leader_of(rules_of(), B, found=Record(config=config, clean=True, hold_expired=True))
    leader.wait(HEARTBEAT)
    accept_offers(leader, B)
    assert leader.state.record.config.hold is None
