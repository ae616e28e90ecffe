"""The agreed configuration: lists and lease change while the pool runs."""

import pytest

from hadelect.core.effects import Answer, Persist, Record, Send
from hadelect.core.election.lease import majority_until
from hadelect.core.events import (
    ChangePool,
    ForcePool,
    PeerRefused,
    Persisted,
    Reloaded,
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
    LONGEST_LEASE_MS,
    TERM_STRIDE,
    Arbitration,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Term,
    VoteDenial,
)
from tests.core.member import (
    SECRETS,
    A,
    B,
    C,
    D,
    Member,
    ack,
    hash_of,
    leader_of,
    of,
    peer_state,
    reasons,
    rules_of,
    say_alive,
    sent,
)

EVERYBODY = (A, B, C, D)


def agree(member, *peers):
    """These peers take what the leader offers, until it offers nothing more."""
    told = ()
    while (leading := member.state.leading) and leading.offer:
        for peer in peers:
            told += member.hear(peer, HoldsConfig(leading.offer.config.id))
            told += ack(member, peer)
        told += member.feed(Persisted(member.state.record.serial))
    return told


def agreed(rules, *voters):
    """A leader whose pool has agreed on the list in the files."""
    member = leader_of(rules, *voters)
    agree(member, *voters)
    return member


def config_of(*members, term=64, number=1, before=None):
    settings = PoolSettings(members, (), tuple(map(EVERYBODY.index, members)), Millis(3000))
    return PoolConfig(Term(term), number, settings, before)


def order(member, *members, number=1, **options):
    seen = member.state.record.config.id
    return ChangePool(number, members, (), "an operator asks", seen, **options)


def take_back(leader):
    """B and C ack, but take no offer, until the leader gives up; they take its old value again."""
    told = ()
    while not leader.state.leading.change.failure:
        told += leader.wait(200) + ack(leader, B) + ack(leader, C)
    assert not of(told, Answer)  # The next leader could still finish it.
    return told + agree(leader, B, C)


def test_a_change_is_done_only_when_its_own_list_is_agreed():
    """The end of an earlier one, which failed, is no success."""
    leader = agreed(rules_of(), B, C)
    leader.feed(order(leader, A, B, C, D))
    assert not of(take_back(leader), Answer)[0].ok
    leader.feed(order(leader, A, B, number=2))
    told = agree(leader, B, C)
    assert [(answer.id, answer.ok) for answer in of(told, Answer)] == [(2, True)]
    assert leader.state.record.config.now.members == (A, B)


def test_a_member_without_memory_knows_who_its_file_names():
    """Its disk may hold an old value: those in the file may know better."""
    found = Record(started_without_record=True, config=config_of(A, B))
    member = Member(rules_of(), found)
    assert [peer.name for peer in member.state.peers] == [B, C]
    member.hear(C, Report(peer_state()))
    assert member.state.peer(C).peer_state is not None


def test_who_goes_on_without_the_lost_still_hears_its_file():
    member = Member(rules_of(), found=None)
    member.hear(B, Hello(member.rules.identity, "1", "its life", config=config_of(A, B, D)))
    member.wait(2 * LONGEST_LEASE_MS)
    told = member.feed(ForcePool(1, (B, C, D), "the room burnt"))
    assert of(told, Answer)[0].ok
    member.hear(C, Report(peer_state()))
    assert member.state.peer(C).peer_state is not None


def test_witnesses_alone_are_no_pool():
    rules = rules_of(C, members=(A, B), witnesses=(C,))
    witness = Member(rules)
    witness.wait(2 * LONGEST_LEASE_MS)
    answer = of(witness.feed(ForcePool(1, (A, B), "the room burnt")), Answer)[0]
    assert not answer.ok
    assert "only witnesses would be left" in answer.text


# --- The rules in the head of pool_config.py, one after the other ---


def test_only_a_newer_value_is_taken():
    follower = Member(rules_of(), Record(clean=True, config=config_of(A, B, C, number=3)))
    identity = follower.rules.identity
    for number, known in ((2, 3), (4, 4), (3, 4)):
        offered = config_of(A, B, number=number)
        follower.hear(B, Hello(identity, "1", "its life", config=offered))
        assert follower.state.record.config.number == known
    newer_term = config_of(A, B, C, term=65, number=1)
    told = follower.hear(B, OffersConfig(newer_term))
    assert of(told, Persist)[0].then == (Send(B, HoldsConfig(newer_term.id)),)


def test_while_both_lists_hold_a_majority_of_each_is_needed():
    rules = with_config(rules_of(), config_of(A, D, before=config_of(A, B, C).now))
    assert not rules.has_majority((A, D))
    assert not rules.has_majority((A, B, C))
    assert rules.has_majority((A, B, D))


def test_a_leader_goes_on_once_both_lists_have_the_value_and_have_promised():
    leader = agreed(rules_of(), B, C)
    leader.feed(order(leader, A, D, force=True))
    joint = leader.state.leading.offer.config
    for peer in (B, C):
        leader.hear(peer, HoldsConfig(joint.id))
        ack(leader, peer)
    assert leader.state.record.config.number == 1  # Half of the new list lacks it.
    leader.hear(D, HoldsConfig(joint.id))
    assert leader.state.record.config.number == 1  # Its new voter has promised nothing.
    ack(leader, D)
    assert leader.state.record.config == joint


def test_before_a_change_a_leader_offers_what_it_found_in_its_own_term():
    leader = agreed(rules_of(), B, C)
    found = config_of(A, B, C, term=1, number=4)
    record = replace(leader.state.record, config=found)
    leader.state = replace(leader.state, record=record)
    told = leader.feed(order(leader, A, B))
    assert sent(told, OffersConfig, B) == [OffersConfig(replace(found, term=Term(64)))]


def test_a_candidate_with_an_older_value_gets_no_vote():
    voter = Member(rules_of(), Record(clean=True, config=config_of(A, B, C, number=3)))
    for number, term in ((2, 65), (3, 129)):
        seen = (Term(64), number)
        asked = VoteRequest(Term(term), Millis(7), Millis(3000), hash_of(SECRETS[B]), None, seen)
        told = voter.hear(B, asked)
        refusals = [refused.refusal for refused in sent(told, Refused, B)]
        assert refusals == ([VoteDenial.OLD_CONFIG] if number < 3 else [])


def test_who_is_only_in_the_old_list_votes_and_never_leads():
    leaving = with_config(rules_of(C), config_of(A, B, before=config_of(A, B, C).now))
    assert leaving.is_voter
    assert leaving.never_leads
    assert leaving.term_offset(C) == 2
    assert not with_config(rules_of(C), config_of(A, B)).is_voter


def test_mode_none_waits_for_all_that_it_reaches():
    leader = agreed(rules_of(arbitration=Arbitration.NONE), B, C)
    leader.feed(order(leader, A, B, C, lease_ms=Millis(2000)))
    joint = leader.state.leading.offer.config
    leader.hear(B, HoldsConfig(joint.id))
    assert leader.state.record.config.number == 1
    leader.hear(C, HoldsConfig(joint.id))
    assert leader.state.record.config == joint


def test_mode_none_a_change_of_a_list_that_another_leader_has_changed_is_dropped():
    """It would bring back whom the other one has removed."""
    leader = agreed(rules_of(arbitration=Arbitration.NONE), B, C)
    leader.feed(order(leader, A, B, C, D))
    newer = config_of(A, B, term=129, number=3)
    told = leader.hear(B, Hello(leader.rules.identity, "1", "its life", config=newer))
    assert not of(told, Answer)[0].ok
    agree(leader, B)
    assert leader.state.record.config.now.members == (A, B)


def test_no_lease_is_agreed_on_while_a_member_of_the_first_release_is_there():
    """It could neither lead nor read the record of a pool that has changed."""
    leader = agreed(rules_of(), B, C)
    identity = leader.rules.identity
    leader.hear(C, Hello(identity, "0.1.0", "its life", agrees=False))
    wished = replace(leader.rules, lease_ms=Millis(2000))
    leader.feed(Reloaded(wished, "reload"))
    leader.rules = wished
    leader.hear(B, ProposesLease(Millis(2000), "its file has changed"))
    assert leader.state.leading.offer is None
    leader.hear(C, Hello(identity, "0.2.0", "its next life"))
    agree(leader, B, C)
    assert leader.state.record.config.now.lease_ms == 2000


def test_a_dead_member_of_the_first_release_can_be_removed():
    leader = agreed(rules_of(), B, C)
    leader.hear(C, Hello(leader.rules.identity, "0.1.0", "its life", agrees=False))
    told = leader.feed(order(leader, A, B))
    assert of(told, Answer)[0].text == f"{C} runs hadelect 0.1.0: upgrade it first"
    for _ in range(20):
        leader.wait(200)
        ack(leader, B)
    assert of(leader.feed(order(leader, A, B, C, D)), Answer)  # It would stay.
    leader.feed(order(leader, A, B))
    agree(leader, B)
    assert leader.state.record.config.now.members == (A, B)


# --- What is refused, and why ---


def test_why_a_change_is_refused():
    leader = agreed(rules_of(), B, C)

    def refusal(asked):
        return of(leader.feed(asked), Answer)[0].text

    assert refusal(order(leader, A, B, D, dry_run=True)).startswith("would be member list 3: ")
    assert "changed meanwhile" in refusal(replace(order(leader, A, B), seen=(Term(1), 1)))
    assert refusal(order(leader, B, C)) == f"{A} leads: hand over first"
    assert refusal(order(leader, A, B, B)) == "a member is named twice"
    with_witness = agreed(rules_of(members=(A, B), witnesses=(C,)), B, C)
    raised = of(with_witness.feed(order(with_witness, A, B, C)), Answer)[0].text
    assert raised.startswith(f"{C}: a witness has no copy of the state")
    many = [Name(f"cm{number}:1") for number in range(TERM_STRIDE)]
    assert refusal(order(leader, A, *many)).startswith(f"at most {TERM_STRIDE} members")
    leader.feed(order(leader, A, B))
    assert (
        refusal(order(leader, A))
        == f"a change of the pool's settings is under way; it waits for {B} {C}"
    )
    leader.feed(Shutdown("an operator asks"))
    assert refusal(order(leader, A)).startswith("the leader is handing over")
    follower = Member(rules_of(), Record(clean=True, config=config_of(A, B, C)))
    assert "does not lead" in of(follower.feed(order(follower, A)), Answer)[0].text


def test_a_list_of_which_too_few_answer_is_refused_at_once():
    """Also in a dry run. A new member is not heard yet: it counts."""
    leader = agreed(rules_of(), B, C)
    for _ in range(20):
        leader.wait(200)
        ack(leader, B)
    (answer,) = of(leader.feed(order(leader, A, C, dry_run=True)), Answer)
    assert answer.text == f"the new list would have no majority: {C} does not answer"
    assert of(leader.feed(order(leader, A, C, D, dry_run=True)), Answer)[0].ok


def test_a_member_without_a_program_does_not_stand():
    """It was started as a witness, and the pool has made it a member."""
    member = Member(rules_of(members=(A,)), ready=False)
    member.feed(SupervisorReady(hash_of(SECRETS[A]), has_program=False))
    member.wait(LONGEST_LEASE_MS)
    assert member.role() is Role.PASSIVE
    assert "started as a witness" in unfit_because(member.rules, member.state)


def test_why_nobody_is_given_up():
    def refusal(member, *lost):
        return of(member.feed(ForcePool(1, lost, "the room burnt")), Answer)[0].text

    assert "mode none" in refusal(Member(rules_of(arbitration=Arbitration.NONE)), B)
    member = Member(rules_of())
    assert refusal(member, D).startswith(f"{D}: no other member")
    assert refusal(member, B).startswith(f"{C} does not answer either")
    assert "ask again in" in refusal(member, B, C)
    member.hear(C, Report(peer_state()))
    assert refusal(member, B).startswith("the remaining members are a majority")
    member.follow(B, 65)
    assert refusal(member, B) == f"{B} leads: use `hadelect member remove`"


# --- Whose word counts ---


def test_a_stranger_and_another_mode_are_not_believed():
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
    member.wait(1000)
    assert member.state.ask_at is not None


# --- The lease of a file ---


def test_a_start_with_a_changed_file_proposes_its_lease():
    found = Record(clean=True, config=config_of(A, B, C), file_lease_ms=Millis(3000))
    member = Member(replace(rules_of(B), lease_ms=Millis(2000)), found)
    assert not sent(member.hear(C, ProposesLease(Millis(1000), "")), ProposesLease)  # No leader.
    told = member.follow(A, 64)
    assert [asked.lease_ms for asked in sent(told, ProposesLease, A)] == [2000]


def test_mode_none_a_new_lease_goes_into_the_newer_list_of_another_leader():
    leader = agreed(rules_of(arbitration=Arbitration.NONE), B, C)
    leader.hear(B, ProposesLease(Millis(2000), "its file has changed"))
    newer = config_of(A, B, term=129, number=3)
    leader.hear(B, Hello(leader.rules.identity, "1", "its life", config=newer))
    assert leader.state.leading.offer is None  # The disk has yet to take it.
    leader.feed(Persisted(leader.state.record.serial))
    agree(leader, B)
    now = leader.state.record.config.now
    assert (now.members, now.lease_ms) == ((A, B), 2000)


def test_a_leader_offers_nothing_before_its_disk_has_the_last_value():
    leader = agreed(rules_of(), B, C)
    leader.feed(order(leader, A, B))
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


# --- Who hears what from whom ---


def follower_of(*members, me=A, **changes):
    rules = rules_of(me, **changes)
    return Member(rules, Record(clean=True, config=config_of(*members)))


def test_who_has_the_value_says_so_again():
    follower = follower_of(A, B, C)
    told = follower.hear(B, OffersConfig(config_of(A, B, C)))
    assert sent(told, HoldsConfig, B) == [HoldsConfig((Term(64), 1))]


def test_a_value_that_is_not_on_disk_yet_is_not_confirmed():
    follower, word = follower_of(A, B, C), OffersConfig(config_of(A, B, C, number=2))
    follower.hear(B, word)
    assert not sent(follower.hear(B, word), HoldsConfig)


def test_a_newer_number_of_the_same_list_is_no_news():
    told = follower_of(A, B, C).hear(B, OffersConfig(config_of(A, B, C, term=65)))
    assert reasons(told) == ""


def test_who_is_removed_follows_nobody_and_never_stands():
    follower = follower_of(A, B, C)
    told = follower.hear(B, OffersConfig(config_of(B, C, number=3)))
    assert f"received from {B}" in reasons(told)
    assert unfit_because(with_config(follower.rules, config_of(B, C)), follower.state)
    assert with_config(follower.rules, config_of(B, C)).term_offset(A) == -1


def elected_later():
    """A leader whose list is of an earlier term, 1."""
    return leader_of(rules_of(), B, C, found=Record(config=config_of(A, B, C, term=1), clean=True))


def test_a_leader_takes_no_offer_of_an_earlier_one():
    """It makes that offer older by one of its own."""
    leader = elected_later()
    known = leader.state.record.config
    leader.hear(B, Hello(leader.rules.identity, "1", "x", config=config_of(B, C, term=1, number=9)))
    assert leader.state.record.config == known


def test_mode_none_a_leader_that_hears_its_own_offer_waits_for_the_others():
    leader = agreed(rules_of(arbitration=Arbitration.NONE), B, C)
    known = leader.state.record.config
    leader.feed(order(leader, A, B))
    offered = leader.state.leading.offer.config
    leader.hear(B, Hello(leader.rules.identity, "1", "x", config=offered))
    assert leader.state.record.config == known


@pytest.mark.parametrize(("ours", "theirs", "role"), [(A, B, Role.PASSIVE), (B, A, Role.LEADER)])
def test_mode_none_one_of_two_lists_with_the_same_number_wins(ours, theirs, role):
    """Seed 205451: both sides of a split gave one seat to their leaders, and removed the other."""
    leader = agreed(rules_of(ours, arbitration=Arbitration.NONE), theirs, C)
    mine = config_of(ours, C, term=256, number=9)
    leader.hear(C, Hello(leader.rules.identity, "1", "x", config=mine))
    other = Hello(leader.rules.identity, "1", "y", config=config_of(theirs, C, term=256, number=9))
    leader.feed(PeerRefused(theirs, "it is no member", other))
    assert leader.role() is role


def test_mode_none_a_leader_that_another_one_has_removed_stops():
    leader = agreed(rules_of(arbitration=Arbitration.NONE), B, C)
    newer = Hello(leader.rules.identity, "1", "x", config=config_of(B, C, term=129))
    leader.feed(PeerRefused(B, "it is no member", newer))
    assert leader.role() is Role.PASSIVE


def test_an_operator_who_waits_is_told_when_the_leader_steps_down():
    leader = agreed(rules_of(), B, C)
    leader.feed(order(leader, A, B))
    told = leader.wait(5000)  # Nobody acks any more.
    assert of(told, Answer)[0].unknown


def test_a_candidate_that_hears_of_another_list_stands_again_by_that_one():
    member = Member(rules_of(), Record(clean=True, config=config_of(A, B, C)))
    member.hear(B, Report(peer_state()))
    while member.role() is not Role.ELECTION:
        member.wait(100)
    member.hear(B, OffersConfig(config_of(A, B, number=3)))
    assert member.role() is Role.PASSIVE


def test_who_was_off_while_all_others_were_replaced_believes_the_new_ones():
    """Once nobody of its own list has answered for a while."""
    member = follower_of(A, B, C)
    newer = Hello(member.rules.identity, "1", "x", config=config_of(A, D, number=7))
    member.feed(PeerRefused(D, "it is no member", newer))
    assert member.state.record.config.number == 1
    member.wait(3000)
    member.feed(PeerRefused(D, "it is no member", newer))
    assert member.state.record.config.number == 7


def test_who_knows_no_list_believes_the_pool_that_names_it():
    member = Member(rules_of(members=(A, B)))
    newer = Hello(member.rules.identity, "1", "x", config=config_of(A, D, number=7))
    member.feed(PeerRefused(D, "it is no member", newer))
    assert member.state.record.config.number == 7


def test_a_file_that_names_the_agreed_lease_wishes_nothing():
    found = Record(clean=True, config=config_of(A, B, C), file_lease_ms=Millis(2000))
    member = Member(rules_of(), found)
    member.wait(100)
    assert member.state.lease_proposal is None


def test_who_needs_nobody_in_one_list_still_needs_the_other():
    both = with_config(rules_of(), config_of(A, B, before=config_of(A).now))
    assert majority_until(both, ((B, Millis(700)),)) == 700


def test_in_mode_none_every_member_that_is_left_may_lead():
    leader = agreed(rules_of(arbitration=Arbitration.NONE), B, C)
    assert failures_left(leader.rules, leader.state, leader.now) == 2


def test_lists_may_differ_once_one_of_two_members_knows_the_agreed_one():
    ours, theirs = (Hello(rules_of(members=m).identity, "1", "x") for m in ((A, B), (A, B, C)))
    assert "HAD_LIST" in misfit(ours, theirs)
    assert misfit(ours, replace(theirs, config=config_of(A, B, C))) == ""


def test_a_new_lease_that_no_disk_takes_is_given_up():
    leader = agreed(rules_of(), B, C)
    leader.feed(order(leader, A, B, C, lease_ms=Millis(2000)))
    assert of(take_back(leader), Answer)[0].text == f"not changed: no answer from {B} {C}"


def test_a_lease_from_a_file_that_no_disk_takes_is_given_up_in_the_log():
    leader = agreed(rules_of(), B, C)
    leader.hear(B, ProposesLease(Millis(2000), "its file has changed"))
    told = take_back(leader)
    assert "not changed" in reasons(told)
    assert not of(told, Answer)


def test_a_proposal_of_the_lease_in_force_changes_nothing():
    leader = agreed(rules_of(), B, C)
    assert not leader.hear(B, ProposesLease(leader.rules.lease_ms, "its file has changed"))


def backup_of_a_pool_of_one():
    rules = rules_of(members=(A,))
    return Member(rules, Record(config=config_of(A)), current=False)


def test_a_backup_from_before_the_pool_grew_joins_it_and_is_mute():
    """Its file still names it alone: it would lead beside the others."""
    member = backup_of_a_pool_of_one()
    member.wait(2000)
    assert member.role() is Role.PASSIVE
    grown = Hello(rules_of(B).identity, "1", "x", config=config_of(A, B, C, number=7))
    member.feed(PeerRefused(B, "it is no member", grown))
    assert member.state.record.config.number == 7
    asked = VoteRequest(Term(65), Millis(7), Millis(3000), hash_of(SECRETS[B]), None, (Term(64), 7))
    refused = sent(member.hear(B, asked), Refused, B)
    assert [refusal.refusal for refusal in refused] == [VoteDenial.MUTE]


def test_a_pool_of_one_leads_after_a_reboot_when_nobody_calls():
    member = backup_of_a_pool_of_one()
    member.wait(4000)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


def test_a_pool_of_one_asks_those_in_its_file_before_it_leads():
    """They may have begun with the new file while it was off."""
    member = Member(rules_of(), Record(config=config_of(A), clean=True))
    assert [peer.name for peer in member.state.peers] == [B, C]
    member.wait(2500)
    member.hear(B, say_alive(B, 65))
    member.wait(2500)
    assert member.role() is Role.PASSIVE
    assert unfit_because(rules_in_force(member.rules, member.state), member.state).startswith(
        f"{B} leads"
    )
    member.wait(3000)  # The others have taken its newer list: their leader has lost its place.
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER
    assert member.state.peers == ()


def test_a_leader_with_an_outdated_list_yields_to_another_leader():
    """Its disk is a backup, and it was cut off when it started."""
    leader = elected_later()
    newer = config_of(A, B, C, term=1, number=7)
    leader.hear(B, Hello(leader.rules.identity, "1", "its life", Role.PASSIVE, newer))
    assert leader.role() is Role.LEADER  # It may be an offer that came to nothing.
    told = leader.hear(B, Hello(leader.rules.identity, "1", "its life", Role.LEADER, newer))
    assert leader.role() is Role.PASSIVE
    assert "list of members was outdated" in reasons(told)
    assert leader.state.record.config == newer


@pytest.mark.parametrize("later", [0, 65])
def test_a_value_of_our_or_a_later_term_is_no_offer_of_an_earlier_leader(later):
    """Mode lock: with a restored disk and an older lock, a member may lead its last term again."""
    leader = agreed(rules_of(), B, C)
    leader.hear(B, OffersConfig(config_of(A, B, C, term=leader.state.term + later, number=7)))
    assert leader.role() is Role.PASSIVE


def test_a_leader_that_is_new_itself_ends_the_change_before_the_next_one():
    """It was elected in the middle: nobody has to wait for its own answer."""
    config = config_of(A, B, number=2, before=config_of(B).now)
    leader = leader_of(rules_of(), B, found=Record(config=config, clean=True))
    leader.hear(B, ProposesLease(Millis(5000), "another file"))
    agree(leader, B)
    assert leader.state.record.config.before is None
    leader.hear(B, ProposesLease(Millis(5000), "another file"))  # Repeated until it is agreed.
    agree(leader, B)
    assert leader.state.record.config.now.lease_ms == 5000


def test_a_leader_that_hears_of_its_removal_from_a_member_of_its_file():
    """Mode none: it talks to that member from the same moment on."""
    rules = rules_of(arbitration=Arbitration.NONE)
    leader = leader_of(rules, B, found=Record(config=config_of(A, B), clean=True))
    newer = config_of(B, term=130, number=7)
    leader.hear(C, Hello(rules.identity, "1", "its life", Role.LEADER, newer))
    assert leader.role() is Role.PASSIVE
    assert {peer.name for peer in leader.state.peers} == {B, C}


def test_a_longer_lease_waits_until_those_that_ack_have_it_on_disk():
    """C has it and is mute, B acks and its disk is slow: nobody could ack the new lease."""
    leader = agreed(rules_of(), B, C)
    leader.wait(500)
    ack(leader, B)
    leader.hear(B, ProposesLease(Millis(12_000), "another file"))
    offered = leader.state.leading.offer.config
    leader.hear(C, HoldsConfig(offered.id))
    assert leader.state.record.config != offered
    leader.hear(B, HoldsConfig(offered.id))
    assert leader.state.record.config == offered
