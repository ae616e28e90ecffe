"""The agreed configuration: how the members and the lease change while the pool runs."""

import pytest

from hadelect.core.effects import Answer, Persist, Record, Send
from hadelect.core.election.lease import majority_until
from hadelect.core.events import (
    ForcePool,
    PeerRefused,
    Persisted,
    Shutdown,
    SupervisorReady,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.membership.pool_config import rules_in_force, with_config
from hadelect.core.messages import (
    Hello,
    HoldsConfig,
    OffersConfig,
    ProposesLease,
    Refused,
    Report,
    VoteRequest,
)
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.queries.ranking import failures_left
from hadelect.core.scheduler.start_gate import UNKNOWN_YET
from hadelect.core.texts.sentences import misfit
from hadelect.core.vocabulary import (
    CALL_MS,
    LONGEST_LEASE_MS,
    TERM_STRIDE,
    Arbitration,
    Millis,
    Name,
    Role,
    Term,
    VoteDenial,
)
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    REPORT,
    ROUND,
    SECRETS,
    A,
    B,
    C,
    D,
    Member,
    ack,
    hash_of,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
    say_alive,
    sent,
)
from tests.core.pool_changes import (
    DISABLE,
    accept_offers,
    change_command,
    config_of,
    leader_with_config,
)


def let_change_fail(leader):
    """Let B and C ignore the offer until the leader abandons it, and then accept the old list."""
    effects = ()
    while not leader.state.leading.change.failure:
        effects += leader.wait_for_tick() + ack(leader, B) + ack(leader, C)
    assert not of_type(effects, Answer)  # The next leader could still finish the change.
    return effects + accept_offers(leader, B, C)


def test_a_change_is_done_only_when_its_own_list_is_agreed():
    """The end of an earlier change, which has failed, must not be reported as a success."""
    leader = leader_with_config(rules_of(), B, C)
    leader.feed(change_command(leader, A, B, C, D))
    assert not of_type(let_change_fail(leader), Answer)[0].ok
    leader.feed(change_command(leader, A, B, number=2))
    effects = accept_offers(leader, B, C)
    assert [(answer.id, answer.ok) for answer in of_type(effects, Answer)] == [(2, True)]
    assert leader.state.record.config.now.members == (A, B)


def test_a_member_that_lost_its_record_also_talks_to_the_members_in_its_file():
    """The stored configuration may be outdated, and a member in HAD_LIST may have a newer one."""
    found = Record(started_without_record=True, config=config_of(A, B))
    member = Member(rules_of(), found)
    assert [peer.name for peer in member.state.peers] == [B, C]
    member.hear(C, Report(peer_state()))
    assert member.state.peer(C).peer_state is not None


def test_after_force_a_member_without_a_record_still_hears_the_members_in_its_file():
    member = Member(rules_of(), found=None)
    member.hear(B, Hello(member.rules.identity, "1", "its life", config=config_of(A, B, D)))
    member.wait(2 * LONGEST_LEASE_MS)
    effects = member.feed(ForcePool(1, (B, C, D), "the room burnt"))
    assert of_type(effects, Answer)[0].ok
    member.hear(C, Report(peer_state()))
    assert member.state.peer(C).peer_state is not None


def test_force_is_refused_if_only_witnesses_would_be_left():
    rules = rules_of(C, members=(A, B), witnesses=(C,))
    witness = Member(rules)
    witness.wait(2 * LONGEST_LEASE_MS)
    answer = of_type(witness.feed(ForcePool(1, (A, B), "the room burnt")), Answer)[0]
    assert not answer.ok
    assert "only witnesses would be left" in answer.text


# --- The rules in the docstring of pool_config.py, in their order ---


def test_only_a_newer_configuration_is_taken():
    follower = Member(rules_of(), Record(clean=True, config=config_of(A, B, C, number=3)))
    identity = follower.rules.identity
    for number, known in ((2, 3), (4, 4), (3, 4)):
        offered = config_of(A, B, number=number)
        follower.hear(B, Hello(identity, "1", "its life", config=offered))
        assert follower.state.record.config.number == known
    newer_term = config_of(A, B, C, term=65, number=1)
    effects = follower.hear(B, OffersConfig(newer_term))
    assert of_type(effects, Persist)[0].then == (Send(B, HoldsConfig(newer_term.id)),)


def test_during_a_change_a_majority_of_each_list_is_needed():
    rules = with_config(rules_of(), config_of(A, D, before=config_of(A, B, C).now))
    assert not rules.has_majority((A, D))
    assert not rules.has_majority((A, B, C))
    assert rules.has_majority((A, B, D))


def test_a_change_proceeds_once_majorities_of_both_lists_have_stored_it_and_acked():
    leader = leader_with_config(rules_of(), B, C)
    leader.feed(change_command(leader, A, D, force=True))
    joint = leader.state.leading.offer.config
    for peer in (B, C):
        leader.hear(peer, HoldsConfig(joint.id))
        ack(leader, peer)
    # D, which is half of the new list, has not stored the change.
    assert leader.state.record.config.number == 1
    leader.hear(D, HoldsConfig(joint.id))
    assert leader.state.record.config.number == 1  # D has not acked yet.
    ack(leader, D)
    assert leader.state.record.config == joint


def test_before_a_change_a_leader_offers_what_it_found_in_its_own_term():
    leader = leader_with_config(rules_of(), B, C)
    found = config_of(A, B, C, term=1, number=4)
    record = replace(leader.state.record, config=found)
    leader.state = replace(leader.state, record=record)
    effects = leader.feed(change_command(leader, A, B))
    assert sent(effects, OffersConfig, B) == [OffersConfig(replace(found, term=Term(64)))]


def test_a_candidate_with_an_older_configuration_gets_no_vote():
    voter = Member(rules_of(), Record(clean=True, config=config_of(A, B, C, number=3)))
    for number, term in ((2, 65), (3, 129)):
        seen = (Term(64), number)
        asked = VoteRequest(Term(term), Millis(7), Millis(3000), hash_of(SECRETS[B]), None, seen)
        effects = voter.hear(B, asked)
        refusals = [refused.refusal for refused in sent(effects, Refused, B)]
        assert refusals == ([VoteDenial.OLD_CONFIG] if number < 3 else [])


def test_a_member_that_is_only_in_the_old_list_votes_and_never_leads():
    leaving = with_config(rules_of(C), config_of(A, B, before=config_of(A, B, C).now))
    assert leaving.is_voter
    assert leaving.never_leads
    assert leaving.term_offset(C) == 2
    assert not with_config(rules_of(C), config_of(A, B)).is_voter


def test_mode_none_a_change_waits_for_all_reachable_members():
    leader = leader_with_config(rules_of(arbitration=Arbitration.NONE), B, C)
    leader.feed(change_command(leader, A, B, C, lease_ms=Millis(2000)))
    joint = leader.state.leading.offer.config
    leader.hear(B, HoldsConfig(joint.id))
    assert leader.state.record.config.number == 1
    leader.hear(C, HoldsConfig(joint.id))
    assert leader.state.record.config == joint


def test_mode_none_a_change_of_a_list_that_another_leader_has_changed_is_dropped():
    """The change would bring back a member that the other leader has removed."""
    leader = leader_with_config(rules_of(arbitration=Arbitration.NONE), B, C)
    leader.feed(change_command(leader, A, B, C, D))
    newer = config_of(A, B, term=129, number=3)
    effects = leader.hear(B, Hello(leader.rules.identity, "1", "its life", config=newer))
    assert not of_type(effects, Answer)[0].ok
    accept_offers(leader, B)
    assert leader.state.record.config.now.members == (A, B)


# --- What is refused, and why ---


def test_a_refused_change_says_why():
    leader = leader_with_config(rules_of(), B, C)

    def refusal(asked):
        return of_type(leader.feed(asked), Answer)[0].text

    assert refusal(change_command(leader, A, B, D, dry_run=True)).startswith(
        "would be member list 3: "
    )
    assert "changed meanwhile" in refusal(replace(change_command(leader, A, B), seen=(Term(1), 1)))
    assert refusal(change_command(leader, B, C)) == f"{A} leads: hand over first"
    assert refusal(change_command(leader, A, B, B)) == "a member is named twice"
    with_witness = leader_with_config(rules_of(members=(A, B), witnesses=(C,)), B, C)
    raised = of_type(with_witness.feed(change_command(with_witness, A, B, C)), Answer)[0].text
    assert raised.startswith(f"{C}: a witness has no copy of the state")
    many = [Name(f"cm{number}:1") for number in range(TERM_STRIDE)]
    assert refusal(change_command(leader, A, *many)).startswith(f"at most {TERM_STRIDE} members")
    leader.feed(change_command(leader, A, B))
    assert (
        refusal(change_command(leader, A))
        == f"a change of the pool's settings is under way; it waits for {B} {C}"
    )
    leader.feed(Shutdown("an operator asks"))
    assert refusal(change_command(leader, A)).startswith("the leader is handing over")
    follower = Member(rules_of(), Record(clean=True, config=config_of(A, B, C)))
    assert "does not lead" in of_type(follower.feed(change_command(follower, A)), Answer)[0].text


def test_a_list_of_which_too_few_answer_is_refused_at_once():
    """A new member cannot have answered yet, so it is taken as reachable."""
    leader = leader_with_config(rules_of(), B, C)
    for _ in range(LEASE // HEARTBEAT + 1):
        leader.wait(HEARTBEAT)
        ack(leader, B)
    (answer,) = of_type(leader.feed(change_command(leader, A, C, dry_run=True)), Answer)
    assert answer.text == f"the new list would have no majority: {C} does not answer"
    assert of_type(leader.feed(change_command(leader, A, C, D, dry_run=True)), Answer)[0].ok


def test_a_member_without_a_program_is_no_candidate():
    """The member was started as a witness, and the pool has made it a head node."""
    member = Member(rules_of(members=(A,)), ready=False)
    member.feed(SupervisorReady(hash_of(SECRETS[A]), has_program=False))
    member.wait(LONGEST_LEASE_MS)
    assert member.role() is Role.PASSIVE
    assert "started as a witness" in unfit_because(member.rules, member.state)


def test_a_refused_force_says_why():
    def refusal(member, *lost):
        return of_type(member.feed(ForcePool(1, lost, "the room burnt")), Answer)[0].text

    assert "mode none" in refusal(Member(rules_of(arbitration=Arbitration.NONE)), B)
    member = Member(rules_of())
    assert refusal(member, D).startswith(f"{D}: no other member")
    assert refusal(member, B).startswith(f"{C} does not answer either")
    assert "ask again in" in refusal(member, B, C)
    member.hear(C, Report(peer_state()))
    assert refusal(member, B).startswith("the remaining members are a majority")
    member.follow(B, 65)
    assert refusal(member, B) == f"{B} leads: use `hadelect member remove`"


# --- Whose configuration is trusted ---


def test_the_configuration_of_a_non_member_or_of_another_mode_is_ignored():
    member = Member(rules_of(), Record(clean=True, config=config_of(A, B, C)))
    identity = member.rules.identity
    stranger = Hello(identity, "1", "its life", config=config_of(B, D, term=129))
    member.feed(PeerRefused(D, "", stranger))
    other = replace(identity, arbitration=Arbitration.NONE)
    misfit = Hello(other, "1", "its life", config=config_of(A, B, term=129))
    member.feed(PeerRefused(B, "another mode", misfit))
    assert member.state.record.config == config_of(A, B, C)


def test_a_member_that_a_change_makes_the_primary_asks_for_a_handover():
    rules = replace(rules_of(B), use_primary=True, preempt_delay_ms=0)
    member = Member(rules, Record(clean=True, config=config_of(A, B, C)))
    member.follow(A, 64)
    member.hear(A, OffersConfig(config_of(B, A, C, number=2)))
    member.wait(REPORT)
    assert member.state.ready_since is not None


# --- The lease in a member's configuration file ---


def test_a_start_with_a_changed_file_proposes_its_lease():
    found = Record(clean=True, config=config_of(A, B, C), file_lease_ms=Millis(3000))
    member = Member(replace(rules_of(B), lease_ms=Millis(2000)), found)
    # The member knows no leader yet.
    assert not sent(member.hear(C, ProposesLease(Millis(1000), "")), ProposesLease)
    effects = member.follow(A, 64)
    assert [asked.lease_ms for asked in sent(effects, ProposesLease, A)] == [2000]


def test_mode_none_a_new_lease_goes_into_the_newer_list_of_another_leader():
    leader = leader_with_config(rules_of(arbitration=Arbitration.NONE), B, C)
    leader.hear(B, ProposesLease(Millis(2000), "its file has changed"))
    newer = config_of(A, B, term=129, number=3)
    leader.hear(B, Hello(leader.rules.identity, "1", "its life", config=newer))
    assert leader.state.leading.offer is None  # The newer list is not on disk yet.
    leader.feed(Persisted(leader.state.record.serial))
    accept_offers(leader, B)
    now = leader.state.record.config.now
    assert (now.members, now.lease_ms) == ((A, B), 2000)


def test_a_leader_offers_nothing_before_its_disk_has_the_last_configuration():
    leader = leader_with_config(rules_of(), B, C)
    leader.feed(change_command(leader, A, B))
    joint = leader.state.leading.offer.config
    for peer in (B, C):
        leader.hear(peer, HoldsConfig(joint.id))
        ack(leader, peer)
    assert leader.state.record.config == joint
    assert leader.feed(Tick(leader.now)) == ()
    assert leader.state.leading.offer is None
    leader.feed(Persisted(leader.state.record.serial))
    assert leader.state.leading.offer is not None


def test_a_witness_that_becomes_a_member_does_not_lead_without_the_state():
    rules = replace(rules_of(C, members=(A, B), witnesses=(C,)), replicates=True)
    member = Member(rules)
    member.hear(A, OffersConfig(config_of(A, B, C)))
    assert member.state.replica == UNKNOWN_YET


# --- How a configuration spreads ---


def follower_of(*members, me=A, **changes):
    rules = rules_of(me, **changes)
    return Member(rules, Record(clean=True, config=config_of(*members)))


def test_a_repeated_offer_is_confirmed_again():
    follower = follower_of(A, B, C)
    effects = follower.hear(B, OffersConfig(config_of(A, B, C)))
    assert sent(effects, HoldsConfig, B) == [HoldsConfig((Term(64), 1))]


def test_a_configuration_that_is_not_on_disk_yet_is_not_confirmed():
    follower, word = follower_of(A, B, C), OffersConfig(config_of(A, B, C, number=2))
    follower.hear(B, word)
    assert not sent(follower.hear(B, word), HoldsConfig)


def test_the_same_list_in_a_newer_term_is_not_logged():
    effects = follower_of(A, B, C).hear(B, OffersConfig(config_of(A, B, C, term=65)))
    assert log_text(effects) == ""


def test_a_removed_member_is_unfit_and_owns_no_terms():
    follower = follower_of(A, B, C)
    effects = follower.hear(B, OffersConfig(config_of(B, C, number=3)))
    assert f"received from {B}" in log_text(effects)
    assert unfit_because(with_config(follower.rules, config_of(B, C)), follower.state)
    assert with_config(follower.rules, config_of(B, C)).term_offset(A) == -1


def leader_with_older_config():
    return leader_of(rules_of(), B, C, found=Record(config=config_of(A, B, C, term=1), clean=True))


def test_a_leader_ignores_the_offer_of_an_earlier_leader():
    leader = leader_with_older_config()
    known = leader.state.record.config
    leader.hear(B, Hello(leader.rules.identity, "1", "x", config=config_of(B, C, term=1, number=9)))
    assert leader.state.record.config == known


def test_mode_none_a_leader_that_hears_its_own_offer_waits_for_the_others():
    leader = leader_with_config(rules_of(arbitration=Arbitration.NONE), B, C)
    known = leader.state.record.config
    leader.feed(change_command(leader, A, B))
    offered = leader.state.leading.offer.config
    leader.hear(B, Hello(leader.rules.identity, "1", "x", config=offered))
    assert leader.state.record.config == known


@pytest.mark.parametrize(("ours", "theirs", "role"), [(A, B, Role.PASSIVE), (B, A, Role.LEADER)])
def test_mode_none_one_of_two_lists_with_the_same_number_wins(ours, theirs, role):
    """The leaders on both sides of a split got the same term, and each removed the other."""
    leader = leader_with_config(rules_of(ours, arbitration=Arbitration.NONE), theirs, C)
    mine = config_of(ours, C, term=256, number=9)
    leader.hear(C, Hello(leader.rules.identity, "1", "x", config=mine))
    other = Hello(leader.rules.identity, "1", "y", config=config_of(theirs, C, term=256, number=9))
    leader.feed(PeerRefused(theirs, "it is no member", other))
    assert leader.role() is role


@pytest.mark.parametrize(
    "changes",
    [
        [{"hold": DISABLE}, {"hold": replace(DISABLE, holder=B)}],
        [{"hold": DISABLE}, {}],
        [{"lease_ms": Millis(2000)}, {}],
    ],
    ids=["two disables", "one disable", "two leases"],
)
def test_mode_none_members_agree_on_one_of_two_settings_with_the_same_number(changes):
    config, ends = config_of(A, B, C, term=256, number=9), set()
    one, other = (replace(config, now=replace(config.now, **change)) for change in changes)
    for mine, theirs in ((one, other), (other, one)):
        member = Member(rules_of(arbitration=Arbitration.NONE), Record(clean=True, config=mine))
        member.hear(C, Hello(member.rules.identity, "1", "x", config=theirs))
        ends.add(member.state.record.config)
    assert len(ends) == 1


def test_mode_none_a_leader_that_another_one_has_removed_stops():
    leader = leader_with_config(rules_of(arbitration=Arbitration.NONE), B, C)
    newer = Hello(leader.rules.identity, "1", "x", config=config_of(B, C, term=129))
    leader.feed(PeerRefused(B, "it is no member", newer))
    assert leader.role() is Role.PASSIVE


def test_mode_none_a_member_that_is_added_again_tells_the_others():
    """The leader B may die before C has the new list, and C would then ignore this member."""
    without = config_of(B, C, number=3)
    member = Member(rules_of(arbitration=Arbitration.NONE), Record(clean=True, config=without))
    offer = OffersConfig(config_of(A, B, C, number=4))
    assert Send(C, offer) in member.hear(B, offer)


def test_an_operator_who_waits_is_told_when_the_leader_steps_down():
    leader = leader_with_config(rules_of(), B, C)
    leader.feed(change_command(leader, A, B))
    effects = leader.wait(LEASE)  # Nobody acks any more.
    assert of_type(effects, Answer)[0].unknown


def test_a_candidate_that_receives_a_new_list_withdraws():
    member = Member(rules_of(), Record(clean=True, config=config_of(A, B, C)))
    member.hear(B, Report(peer_state()))
    member.wait_for_role(Role.ELECTION)
    member.hear(B, OffersConfig(config_of(A, B, number=3)))
    assert member.role() is Role.PASSIVE


def test_a_member_trusts_unknown_members_once_its_own_list_was_silent_for_a_lease():
    """All other members may have been replaced while this member was off."""
    member = follower_of(A, B, C)
    newer = Hello(member.rules.identity, "1", "x", config=config_of(A, D, number=7))
    member.feed(PeerRefused(D, "it is no member", newer))
    assert member.state.record.config.number == 1
    member.wait(LEASE)
    member.feed(PeerRefused(D, "it is no member", newer))
    assert member.state.record.config.number == 7


def test_a_member_without_a_configuration_takes_one_that_names_it():
    member = Member(rules_of(members=(A, B)))
    newer = Hello(member.rules.identity, "1", "x", config=config_of(A, D, number=7))
    member.feed(PeerRefused(D, "it is no member", newer))
    assert member.state.record.config.number == 7


def test_a_file_that_is_changed_to_the_agreed_lease_proposes_nothing():
    found = Record(clean=True, config=config_of(A, B, C), file_lease_ms=Millis(2000))
    member = Member(rules_of(), found)
    member.do_what_is_due()
    assert member.state.lease_proposal is None


def test_a_leader_that_is_alone_in_the_old_list_needs_the_acks_of_the_new_one():
    both = with_config(rules_of(), config_of(A, B, before=config_of(A).now))
    assert majority_until(both, ((B, Millis(700)),)) == 700


def test_in_mode_none_every_member_that_is_left_may_lead():
    leader = leader_with_config(rules_of(arbitration=Arbitration.NONE), B, C)
    assert failures_left(leader.rules, leader.state, leader.now) == 2


def test_lists_may_differ_once_one_of_two_members_knows_the_agreed_one():
    ours, theirs = (Hello(rules_of(members=m).identity, "1", "x") for m in ((A, B), (A, B, C)))
    assert "HAD_LIST" in misfit(ours, theirs)
    assert misfit(ours, replace(theirs, config=config_of(A, B, C))) == ""


def test_a_new_lease_that_no_disk_takes_is_given_up():
    leader = leader_with_config(rules_of(), B, C)
    leader.feed(change_command(leader, A, B, C, lease_ms=Millis(2000)))
    assert (
        of_type(let_change_fail(leader), Answer)[0].text == f"not changed: no answer from {B} {C}"
    )


def test_a_lease_from_a_file_that_no_disk_takes_is_given_up_in_the_log():
    leader = leader_with_config(rules_of(), B, C)
    leader.hear(B, ProposesLease(Millis(2000), "its file has changed"))
    effects = let_change_fail(leader)
    assert "not changed" in log_text(effects)
    assert not of_type(effects, Answer)


def test_a_proposal_of_the_lease_in_force_changes_nothing():
    leader = leader_with_config(rules_of(), B, C)
    assert not leader.hear(B, ProposesLease(leader.rules.lease_ms, "its file has changed"))


def backup_of_a_pool_of_one():
    rules = rules_of(members=(A,))
    return Member(rules, Record(config=config_of(A)), current=False)


def test_a_backup_from_before_the_pool_grew_joins_it_under_a_vote_embargo():
    """The restored HAD_LIST names only this member, so it could lead beside the others."""
    member = backup_of_a_pool_of_one()
    member.wait(CALL_MS - 1)
    assert member.role() is Role.PASSIVE
    grown = Hello(rules_of(B).identity, "1", "x", config=config_of(A, B, C, number=7))
    member.feed(PeerRefused(B, "it is no member", grown))
    assert member.state.record.config.number == 7
    asked = VoteRequest(Term(65), Millis(7), Millis(3000), hash_of(SECRETS[B]), None, (Term(64), 7))
    refused = sent(member.hear(B, asked), Refused, B)
    assert [refusal.refusal for refusal in refused] == [VoteDenial.MUTE]


def test_a_pool_of_one_leads_after_a_reboot_when_nobody_calls():
    member = backup_of_a_pool_of_one()
    member.wait(CALL_MS)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


def test_a_pool_of_one_asks_those_in_its_file_before_it_leads():
    """The others may have started with the longer HAD_LIST while this member was off."""
    member = Member(rules_of(), Record(config=config_of(A), clean=True))
    assert [peer.name for peer in member.state.peers] == [B, C]
    member.wait(CALL_MS - ROUND)
    member.hear(B, say_alive(B, 65))
    member.wait(LEASE - ROUND)
    assert member.role() is Role.PASSIVE
    assert unfit_because(rules_in_force(member.rules, member.state), member.state).startswith(
        f"{B} leads"
    )
    # The others have adopted this member's newer list, which does not name their leader.
    member.wait(LEASE)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER
    assert member.state.peers == ()


@pytest.mark.parametrize("answering", [[], [B]])
def test_a_pool_of_one_that_boots_waits_as_long_for_those_in_its_file_as_after_disable(answering):
    """Its record may be a backup from before the others joined."""
    member = Member(rules_of(), Record(config=config_of(A)), current=False)
    for name in answering:
        member.hear(name, Report(peer_state()))
    member.wait(LONGEST_LEASE_MS)
    assert member.role() is Role.PASSIVE
    member.wait(ROUND)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


def test_a_pool_of_one_that_boots_leads_early_if_all_in_its_file_answer():
    member = Member(rules_of(), Record(config=config_of(A)), current=False)
    for name in (B, C):
        member.hear(name, Report(peer_state()))
    member.wait(CALL_MS + ROUND)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


@pytest.mark.parametrize(
    ("sender", "current", "number"), [(B, False, 7), (B, True, 1), (D, False, 1)]
)
def test_a_pool_of_one_that_boots_learns_of_its_removal_from_a_member_in_its_file(
    sender, current, number
):
    member = Member(rules_of(), Record(config=config_of(A), term=Term(64), vote=A), current=current)
    without_us = Hello(rules_of(B).identity, "1", "x", config=config_of(sender, number=7))
    member.feed(PeerRefused(sender, "it is no member", without_us))
    assert member.state.record.config.number == number


def test_a_leader_with_an_outdated_list_yields_to_another_leader():
    """The leader's disk was restored from a backup, and the leader was cut off at its start."""
    leader = leader_with_older_config()
    newer = config_of(A, B, C, term=1, number=7)
    leader.hear(B, Hello(leader.rules.identity, "1", "its life", Role.PASSIVE, newer))
    assert leader.role() is Role.LEADER  # B's list may come from a change that has failed.
    effects = leader.hear(B, Hello(leader.rules.identity, "1", "its life", Role.LEADER, newer))
    assert leader.role() is Role.PASSIVE
    assert "list of members was outdated" in log_text(effects)
    assert leader.state.record.config == newer


@pytest.mark.parametrize("later", [0, 65])
def test_a_leader_steps_down_for_a_newer_configuration_of_its_own_or_a_later_term(later):
    """In mode lock, a member with a restored disk and an older lock may reuse its last term."""
    leader = leader_with_config(rules_of(), B, C)
    leader.hear(B, OffersConfig(config_of(A, B, C, term=leader.state.term + later, number=7)))
    assert leader.role() is Role.PASSIVE


def test_a_leader_that_is_elected_during_a_change_finishes_it_before_the_next_one():
    config = config_of(A, B, number=2, before=config_of(B).now)
    leader = leader_of(rules_of(), B, found=Record(config=config, clean=True))
    leader.hear(B, ProposesLease(Millis(5000), "another file"))
    accept_offers(leader, B)
    assert leader.state.record.config.before is None
    leader.hear(B, ProposesLease(Millis(5000), "another file"))  # Repeated until it is agreed.
    accept_offers(leader, B)
    assert leader.state.record.config.now.lease_ms == 5000


def test_mode_none_a_removed_leader_steps_down_and_talks_to_the_members_in_its_file():
    rules = rules_of(arbitration=Arbitration.NONE)
    leader = leader_of(rules, B, found=Record(config=config_of(A, B), clean=True))
    newer = config_of(B, term=130, number=7)
    leader.hear(C, Hello(rules.identity, "1", "its life", Role.LEADER, newer))
    assert leader.role() is Role.PASSIVE
    assert {peer.name for peer in leader.state.peers} == {B, C}


def test_a_longer_lease_waits_until_those_that_ack_have_it_on_disk():
    """C has stored the lease but does not ack. B acks, but has a slow disk."""
    leader = leader_with_config(rules_of(), B, C)
    leader.wait(HEARTBEAT)
    ack(leader, B)
    leader.hear(B, ProposesLease(Millis(12_000), "another file"))
    offered = leader.state.leading.offer.config
    leader.hear(C, HoldsConfig(offered.id))
    assert leader.state.record.config != offered
    leader.hear(B, HoldsConfig(offered.id))
    assert leader.state.record.config == offered
