"""How a member notices a silent leader, asks for pre-votes and votes, and wins or withdraws."""

import pytest

from hadelect.core.effects import Effect, Persist, Record, SendDatagram, Start
from hadelect.core.election.candidate import OVERTAKEN_MS
from hadelect.core.events import (
    ControlleeChanged,
    DeathNotice,
    Persisted,
    PersistFailed,
    ReplicaChanged,
    SupervisorReady,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    AliveAck,
    Goodbye,
    Leader,
    PreVote,
    PreVoteReply,
    Probe,
    ProbeReply,
    Refused,
    Report,
    Resign,
    Vote,
    VoteRequest,
    Withdraw,
)
from hadelect.core.queries.blockers import blocker
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.queries.leases import active_promise, leader_lives
from hadelect.core.queries.peers import reached
from hadelect.core.replication.versions import Replica
from hadelect.core.state import Phase
from hadelect.core.vocabulary import (
    CALL_MS,
    Arbitration,
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Role,
    Term,
    VoteDenial,
)
from tests.core.member import (
    GREETING,
    HEARTBEAT,
    LEASE,
    LISTEN_MS,
    MANY_LEASES,
    MARGIN,
    MOMENT,
    PROBE_GAP,
    PROBING,
    PROMISE,
    REPORT,
    ROUND,
    SECRETS,
    STAGGER,
    WITHOUT_LOCK,
    A,
    B,
    C,
    Member,
    hash_of,
    leader_of,
    log_text,
    of_type,
    peer_state,
    proof_of,
    rules_of,
    sent,
    with_peer,
)

NONE = Arbitration.NONE


def follower(arbitration: Arbitration = Arbitration.MAJORITY, me: Name = B) -> Member:
    """Return a member that follows A and reaches the others."""
    member = Member(rules_of(me, arbitration))
    for peer in (B, C):
        if peer != me:
            member.hear(peer, Report(peer_state()))
    member.follow(A, 64)
    member.feed(Persisted(member.state.record.serial))
    return member


def candidate_after_silence(arbitration: Arbitration = Arbitration.MAJORITY) -> Member:
    """Return B while it asks for pre-votes, because A is silent. B still reaches C."""
    member = follower(arbitration)
    member.wait(LEASE - MOMENT)
    member.hear(C, Report(peer_state()))
    member.wait_for_role(Role.ELECTION)
    assert member.state.candidacy is not None
    return member


def answer_pre_vote(
    member: Member, sender: Name, refusal: VoteDenial | None = None
) -> tuple[object, ...]:
    candidacy = member.state.candidacy
    assert candidacy is not None
    return member.hear(sender, PreVoteReply(candidacy.since, refusal, peer_state()))


def request_votes(member: Member) -> VoteRequest:
    """Let C grant the pre-vote, and return the vote request that follows."""
    return sent(answer_pre_vote(member, C), VoteRequest)[0]  # type: ignore[arg-type]


def test_a_member_waits_for_a_lease_after_its_start_before_it_is_a_candidate() -> None:
    """Another member may lead already."""
    member = Member(rules_of(A))
    assert not sent(member.wait(LISTEN_MS - 1), PreVote)
    assert member.role() is Role.PASSIVE
    member.wait(1)
    assert member.role() is Role.ELECTION


def test_a_pool_of_one_leads_at_once_except_at_its_first_start() -> None:
    """At the first start, a larger pool may have this member in its list."""
    new = Member(rules_of(members=(A,)), found=None)
    new.wait(CALL_MS - 1)
    assert new.role() is Role.PASSIVE
    member = Member(rules_of(members=(A,)))
    member.do_what_is_due()
    assert member.role() is Role.ELECTION
    assert of_type(member.feed(Persisted(member.state.record.serial)), Start)
    member.wait(2 * MANY_LEASES)
    assert member.role() is Role.LEADER


def test_a_silent_leader_is_probed_three_times_before_the_pre_vote() -> None:
    member = follower()
    assert not of_type(member.wait(LEASE - PROBING - 1), SendDatagram)
    probes = [one.message for one in of_type(member.wait(PROBING), SendDatagram) if one.to == A]
    assert probes == [Probe(Term(64), Millis(at)) for at in (2850, 2900, 2950)]
    member.hear(C, Report(peer_state()))
    assert not sent(member.wait(PROMISE - LEASE), PreVote)
    effects = member.wait(1)
    assert sent(effects, PreVote)[0].silent is not None
    assert "no heartbeat from cm1:51450 for 3.0 s" in log_text(effects)


def test_a_leader_that_answers_a_probe_is_left_alone() -> None:
    """Perhaps only the leader's stream has stalled.

    An answer must match a recent probe, and is valid only once.
    """
    member = follower()
    member.wait(LEASE - PROBE_GAP + 10)  # The last probe has just been sent.
    for sender, sent_at, leads in ((C, 2900, 64), (A, 2809, 64), (A, 2951, 64), (A, 2900, 0)):
        member.hear(sender, ProbeReply(Millis(sent_at), Term(leads)))
        assert member.state.patience_until == 3000
    answer = ProbeReply(Millis(2900), Term(64))
    member.hear(A, answer)
    member.wait(PROBE_GAP // 5)  # The probe is still recent.
    assert member.hear(A, answer) == ()
    assert member.state.patience_until == 2960 + 3000


def test_a_silent_leader_that_is_back_does_not_object() -> None:
    for silent, refusal in ((A, None), (C, VoteDenial.HIGHER_PRIORITY)):
        member = Member(rules_of(A))
        asked = PreVote(Millis(1), Leadership(Term(64), silent), None, peer_state())
        member.hear(C, Report(peer_state()))
        assert sent(member.hear(B, asked), PreVoteReply)[0].refusal is refusal


def test_a_voter_whose_promise_has_not_ended_is_soon_asked_again() -> None:
    """C's promise to the silent leader outlasts ours. The wait doubles, up to a whole round."""
    member = follower()
    member.wait(LEASE - 1)
    member.hear(C, Report(peer_state()))
    asked = sent(member.wait(PROMISE - LEASE + 1), PreVote, C)
    for wait in (20, 40, 80, 160, 320, ROUND, ROUND):
        member.hear(C, PreVoteReply(asked[0].round, VoteDenial.PROMISED, peer_state()))
        assert not sent(member.wait(wait - 1), PreVote)
        asked = sent(member.wait(1), PreVote, C)


def test_a_peer_that_reaches_the_leader_ends_the_candidacy() -> None:
    member = candidate_after_silence()
    said = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(100))
    assert member.state.candidacy is not None
    member.hear(C, PreVoteReply(member.state.candidacy.since, VoteDenial.LEADER_ALIVE, said))
    assert member.role() is Role.PASSIVE
    assert member.state.patience_until == member.now + 2900


def test_a_candidate_learns_of_a_new_leader_from_a_refused_pre_vote() -> None:
    member = candidate_after_silence()
    said = peer_state(Role.LEADER, term=Term(130), leader=C)
    member.hear(C, PreVoteReply(member.state.candidacy.since, VoteDenial.LEADER_ALIVE, said))
    assert (member.state.leader, member.state.term) == (C, 130)
    assert f"no more reports of the leader {C}, which only" in log_text(member.wait(LEASE + ROUND))


def test_a_leader_that_a_peer_heard_a_lease_ago_is_not_waited_for() -> None:
    member = candidate_after_silence()
    said = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(3000))
    member.hear(C, PreVoteReply(member.state.candidacy.since, VoteDenial.LEADER_ALIVE, said))
    assert member.role() is Role.PASSIVE
    assert sent(member.wait(ROUND), PreVote, C)


def test_a_pre_vote_that_overtook_the_resignation_is_repeated_after_20_ms() -> None:
    """The peer has refused only because the leader's Resign has not reached it yet."""
    member = follower()
    member.hear(A, Resign(replace(proof_of(A, 64), secret=""), B, "the supervisor died"))
    assert member.state.candidacy is not None
    said = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(100))
    member.hear(C, PreVoteReply(member.state.candidacy.since, VoteDenial.LEADER_ALIVE, said))
    assert member.role() is Role.ELECTION
    assert not sent(member.wait(OVERTAKEN_MS - 1), PreVote)
    assert sent(member.wait(1), PreVote, C)
    member.hear(C, PreVoteReply(member.state.candidacy.since, None, peer_state()))
    assert member.state.candidacy.phase is Phase.VOTE


def test_no_election_begins_while_a_peer_reports_that_it_reaches_the_leader() -> None:
    member = follower(me=C)
    for _ in range(20):
        member.wait(REPORT)
        said = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(200))
        member.hear(B, Report(said))
        assert member.role() is Role.PASSIVE
    member.wait(LEASE + STAGGER)
    assert member.role() is Role.ELECTION


def test_reports_of_a_dead_leader_do_not_delay_the_election() -> None:
    """Otherwise two members could tell each other for ever that the leader is alive."""
    member = follower(me=C)
    for _ in range(5):
        member.wait(REPORT - MOMENT)
        heard = member.now - member.state.heard_at
        member.hear(B, Report(peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(heard))))
    assert member.role() is Role.ELECTION


def test_a_candidate_starts_only_when_its_own_vote_is_on_disk() -> None:
    member = candidate_after_silence()
    claim = request_votes(member)
    assert claim.term == 65
    assert not of_type(member.hear(C, Vote(claim.term, claim.sent_at)), Start)
    (start,) = of_type(member.feed(Persisted(member.state.record.serial)), Start)
    assert start.deadline == claim.sent_at + LEASE - MARGIN
    assert member.role() is Role.LEADER
    assert member.feed(Persisted(member.state.record.serial)) == ()


def test_a_vote_with_another_term_or_send_time_is_ignored() -> None:
    member = candidate_after_silence()
    claim = request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Vote(claim.term, Millis(claim.sent_at - 1)))
    member.hear(C, Vote(Term(1), claim.sent_at))
    assert member.role() is Role.ELECTION
    member.hear(C, Vote(claim.term, claim.sent_at))
    assert member.role() is Role.LEADER
    assert member.hear(C, Vote(claim.term, claim.sent_at)) == ()
    assert member.hear(C, Refused(claim.term, VoteDenial.MUTE, peer_state())) == ()


def test_a_candidate_withdraws_if_the_votes_arrive_after_its_deadline() -> None:
    """The lease begins when the vote request is sent, and the candidate may have been frozen."""
    member = candidate_after_silence()
    claim = request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    member.now = Millis(claim.sent_at + LEASE - MARGIN)
    effects = member.hear(C, Vote(claim.term, claim.sent_at))
    assert not of_type(effects, Start)
    assert sent(effects, Withdraw, A)
    assert member.role() is Role.PASSIVE


def test_a_candidate_whose_term_is_too_old_asks_for_a_higher_one_at_once() -> None:
    member = candidate_after_silence()
    claim = request_votes(member)
    said = peer_state(known_term=Term(700))
    (again,) = sent(member.hear(C, Refused(claim.term, VoteDenial.OLD_TERM, said)), VoteRequest, C)
    assert again.term == 705


def test_a_candidate_that_a_majority_refuses_withdraws_and_tries_again() -> None:
    member = candidate_after_silence()
    claim = request_votes(member)
    member.hear(C, Refused(claim.term, VoteDenial.MUTE, peer_state()))
    assert member.role() is Role.ELECTION
    effects = member.hear(A, Refused(claim.term, VoteDenial.MUTE, peer_state()))
    assert sent(effects, Withdraw, C)
    assert member.role() is Role.PASSIVE
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Report(peer_state()))
    member.wait(ROUND)
    assert member.role() is Role.ELECTION


def test_an_unanswered_vote_request_is_repeated_for_a_lease_and_then_withdrawn() -> None:
    """A voter's slow disk may only delay its vote."""
    member = candidate_after_silence()
    claim = request_votes(member)
    effects = member.wait(LEASE - 1)
    claims = sent(effects, VoteRequest, C)
    assert {again.term for again in claims} == {claim.term}
    assert len({again.sent_at for again in claims}) == len(claims) == 5
    assert len(of_type(effects, Persist)) == 0
    assert sent(member.wait(ROUND), Withdraw, C)


def test_a_candidate_with_a_working_disk_waits_three_leases_for_reachable_voters() -> None:
    """The voters' disks may be slow."""
    member = candidate_after_silence()
    request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    begun = member.now
    effects: tuple[Effect, ...] = ()
    while not sent(effects, Withdraw, C):
        member.hear(C, Report(peer_state()))
        effects = member.wait(MOMENT)
    assert 3 * LEASE <= member.now - begun <= 3 * LEASE + ROUND


def test_a_peers_report_from_over_a_lease_ago_does_not_make_the_leader_alive() -> None:
    member = candidate_after_silence()
    said = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(3500))
    assert member.state.candidacy
    member.hear(C, PreVoteReply(member.state.candidacy.since, VoteDenial.LEADER_ALIVE, said))
    assert member.role() is Role.PASSIVE
    assert not leader_lives(member.state, member.now)
    member.wait(ROUND)
    assert member.role() is Role.ELECTION


def test_a_candidate_that_reaches_too_few_voters_withdraws_early() -> None:
    """The candidate cannot win, and the voters should be free for another candidate."""
    member = candidate_after_silence()
    request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    assert sent(member.wait(LEASE + ROUND), Withdraw, C)


def test_a_repeated_vote_request_needs_a_new_vote_and_gives_a_later_deadline() -> None:
    member = candidate_after_silence()
    claim = request_votes(member)
    member.wait(ROUND + MOMENT)
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Vote(claim.term, claim.sent_at))
    assert member.role() is Role.ELECTION
    assert member.state.candidacy is not None
    effects = member.hear(C, Vote(claim.term, member.state.candidacy.since))
    assert of_type(effects, Start)[0].deadline == claim.sent_at + ROUND + LEASE - MARGIN


def test_an_isolated_candidate_repeats_its_pre_vote_without_logging() -> None:
    member = follower()
    member.wait(PROMISE)
    assert member.role() is Role.ELECTION
    effects = member.wait(2 * MANY_LEASES)
    assert sent(effects, PreVote)
    assert log_text(effects) == ""


def test_a_candidate_whose_disk_fails_withdraws() -> None:
    member = candidate_after_silence()
    request_votes(member)
    effects = member.feed(PersistFailed(member.state.record.serial, "Read-only file system"))
    assert sent(effects, Withdraw)
    assert member.role() is Role.PASSIVE
    effects = member.wait(MANY_LEASES)
    assert not sent(effects, PreVote)
    assert member.feed(PersistFailed(member.state.record.serial, "again")) == ()


def test_a_new_pool_elects_as_soon_as_all_are_there() -> None:
    """Nobody has ever led, so there is no leader to wait for and no promise to honour."""
    member = Member(rules_of(A), found=None)
    member.hear(B, Report(peer_state(Role.PRE)))
    member.hear(C, Report(peer_state()))
    assert not sent(member.wait(2 * GREETING), PreVote)
    member.hear(B, Report(peer_state()))
    assert sent(member.do_what_is_due(), PreVote, B)
    voter = Member(rules_of(C), found=None)
    voter.hear(A, Report(peer_state()))
    voter.hear(B, Report(peer_state()))
    # Until then, the voter waits for members that its HAD_LIST does not name.
    voter.now = GREETING
    asked = PreVote(Millis(1), None, None, peer_state(Role.ELECTION))
    assert sent(voter.hear(A, asked), PreVoteReply)[0].refusal is None


def test_a_member_with_a_higher_priority_objects_once_and_becomes_a_candidate() -> None:
    member = Member(rules_of(A))
    for peer in (B, C):
        member.hear(peer, Report(peer_state(never_saw_leader=False)))
    member.wait(LISTEN_MS - 1)
    question = PreVote(Millis(1), None, None, peer_state(never_saw_leader=False))
    effects = member.hear(B, question)
    assert sent(effects, PreVoteReply)[0].refusal is VoteDenial.HIGHER_PRIORITY
    assert sent(effects, PreVote, C)
    assert member.role() is Role.ELECTION
    assert sent(member.hear(B, question), PreVoteReply)[0].refusal is None


def test_a_candidate_with_a_higher_priority_objects_without_a_second_pre_vote() -> None:
    member = Member(rules_of(A))
    member.wait(LISTEN_MS)
    assert member.role() is Role.ELECTION
    effects = member.hear(B, PreVote(Millis(1), None, None, peer_state()))
    assert sent(effects, PreVoteReply)[0].refusal is VoteDenial.HIGHER_PRIORITY
    assert not sent(effects, PreVote)


def test_a_candidate_asks_again_one_round_after_an_objection() -> None:
    member = candidate_after_silence(NONE)
    answer_pre_vote(member, C, VoteDenial.HIGHER_PRIORITY)
    assert member.role() is Role.ELECTION
    effects = member.wait(ROUND)
    assert sent(effects, PreVote)
    assert sent(answer_pre_vote(member, C), VoteRequest)  # type: ignore[arg-type]


def test_a_candidate_yields_only_to_a_candidate_with_a_higher_priority() -> None:
    member = candidate_after_silence()
    mine = request_votes(member)
    junior = VoteRequest(Term(66), Millis(1), Millis(3000), hash_of(SECRETS[C]), None)
    assert sent(member.hear(C, junior), Refused)[0].refusal is VoteDenial.PROMISED
    senior = VoteRequest(Term(128), Millis(1), Millis(3000), hash_of(SECRETS[A]), None)
    effects = member.hear(A, senior)
    assert sent(effects, Withdraw, C)[0].term == mine.term
    assert sent(effects, Vote, A)


@pytest.mark.parametrize("arbitration", WITHOUT_LOCK)
def test_a_voter_that_is_bound_to_another_candidate_is_asked_again_soon(
    arbitration: Arbitration,
) -> None:
    """A rival with a lower priority withdraws within milliseconds."""
    member = candidate_after_silence(arbitration)
    claim = request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Refused(claim.term, VoteDenial.PROMISED, peer_state()))
    assert not sent(member.wait(OVERTAKEN_MS - 1), VoteRequest)
    effects = member.wait(1)
    assert (sent(effects, VoteRequest, C), sent(effects, VoteRequest, A)) == ([claim], [])
    member.hear(C, Refused(claim.term, VoteDenial.PROMISED, peer_state()))
    # The request is repeated after 60, 140 and 300 ms.
    assert sent(member.wait(ROUND - OVERTAKEN_MS - 1), VoteRequest, C) == [claim] * 3
    member.hear(C, Vote(claim.term, claim.sent_at))
    assert member.role() is Role.LEADER


def test_after_a_split_vote_a_candidate_also_waits_for_unreachable_higher_priorities() -> None:
    """Otherwise two candidates could ask again at the same moments for ever."""
    member = candidate_after_silence()
    claim = request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Refused(claim.term, VoteDenial.PROMISED, peer_state()))
    member.wait(ROUND)
    assert member.role() is Role.PASSIVE
    member.wait(ROUND + STAGGER - 1)
    assert member.role() is Role.PASSIVE
    member.wait(1)
    assert member.role() is Role.ELECTION


def test_the_second_standby_becomes_a_candidate_150_ms_after_the_first_would() -> None:
    member = follower(me=C)
    member.wait(LEASE - MOMENT)
    member.hear(B, Report(peer_state()))
    member.wait(MOMENT + STAGGER - 1)
    assert member.role() is Role.PASSIVE
    member.wait(1)
    assert member.role() is Role.ELECTION


@pytest.mark.parametrize(
    "said", [peer_state(fit=False), peer_state(drained=True), peer_state(Role.PRE), None]
)
def test_a_standby_does_not_wait_for_a_higher_priority_that_cannot_lead(said: object) -> None:
    member = follower(me=C)
    if said is None:
        member.state = with_peer(member.state, type(member.state.peers[0])(B))
        member.wait(LEASE - MOMENT)
    else:
        member.wait(LEASE - MOMENT)
        member.hear(B, Report(said))  # type: ignore[arg-type]
    member.wait(PROMISE - member.now)
    assert member.role() is Role.ELECTION


def test_after_a_death_notice_the_first_standby_asks_for_votes_without_a_pre_vote() -> None:
    member = follower()
    effects = member.feed(DeathNotice(proof_of(A, 64)))
    (claim,) = sent(effects, VoteRequest, C)
    assert claim.proof == proof_of(A, 64)
    assert of_type(effects, Persist)[0].record.vote == B
    assert member.feed(DeathNotice(proof_of(A, 64))) == ()
    second = follower(me=C)
    second.feed(DeathNotice(proof_of(A, 64)))
    assert second.role() is Role.PASSIVE
    second.wait(STAGGER)
    assert second.role() is Role.ELECTION


def test_a_death_notice_that_is_not_about_the_present_leader_is_ignored() -> None:
    member = follower()
    assert member.feed(DeathNotice(proof_of(B, 64))) == ()
    member.hear(C, Leader(Term(2), Millis(3000), hash_of(SECRETS[C])))
    member.feed(DeathNotice(proof_of(C, 2)))
    assert member.state.leader == A


def test_mode_none_waits_for_the_answer_of_every_reachable_member() -> None:
    """A member that cannot vote must answer, but its refusal does not stop the candidate."""
    member = candidate_after_silence(NONE)
    assert sent(answer_pre_vote(member, C, VoteDenial.MUTE), VoteRequest)  # type: ignore[arg-type]
    assert member.state.candidacy is not None
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.ELECTION
    candidacy = member.state.candidacy
    member.hear(C, Refused(candidacy.term, VoteDenial.NO_STORE, peer_state()))
    assert member.role() is Role.LEADER


def test_mode_none_one_voter_with_a_live_leader_ends_the_candidacy() -> None:
    member = candidate_after_silence(NONE)
    claim = request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Refused(claim.term, VoteDenial.LEADER_ALIVE, peer_state()))
    assert member.role() is Role.PASSIVE


def test_mode_none_a_pre_vote_is_repeated_until_the_peer_was_silent_for_a_lease() -> None:
    member = candidate_after_silence(NONE)
    asked = member.wait(member.state.peer(C).heard_at + LEASE - 1 - member.now)
    assert len(sent(asked, PreVote, C)) == 5
    assert not sent(asked, VoteRequest)
    assert sent(member.wait(ROUND), VoteRequest, C)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER


def test_mode_none_a_vote_request_is_repeated_until_the_peer_was_silent_for_a_lease() -> None:
    member = candidate_after_silence(NONE)
    first = request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Report(peer_state()))
    again = sent(member.wait(LEASE - 1), VoteRequest, C)
    assert len(again) == 5
    assert {claim.term for claim in again} == {first.term}
    assert member.role() is Role.ELECTION
    member.wait(ROUND)
    assert member.role() is Role.LEADER


def test_mode_none_a_peer_that_reports_but_never_answers_cannot_block_the_election() -> None:
    member = candidate_after_silence(NONE)
    effects = ()
    for _ in range(2 * (LEASE // ROUND + 2)):
        member.hear(C, Report(peer_state()))
        effects += member.wait(ROUND // 2)  # type: ignore[assignment]
        member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER
    assert len(sent(effects, PreVote, C)) == 5


def test_mode_none_a_returned_leader_delays_the_pre_vote_by_only_one_round() -> None:
    member = candidate_after_silence(NONE)
    member.hear(A, Report(peer_state()))
    assert not sent(answer_pre_vote(member, C), VoteRequest)  # type: ignore[arg-type]
    assert sent(member.wait(ROUND), VoteRequest, C)


@pytest.mark.parametrize(
    ("replicates", "was_cut_off", "waits"),
    [(True, True, True), (True, False, False), (False, True, False)],
)
def test_a_standby_that_was_cut_off_waits_for_the_old_leaders_state(replicates, was_cut_off, waits):
    member = Member(replace(rules_of(B), replicates=replicates))
    member.feed(ReplicaChanged(Replica(ready=True)))
    member.hear(C, Report(peer_state()))
    member.follow(A, 64)
    member.feed(Persisted(member.state.record.serial))
    member.wait(2 * REPORT)
    if not was_cut_off:
        member.hear(C, Report(peer_state()))
    member.wait(PROMISE + MOMENT - member.now)
    assert bool(sent(answer_pre_vote(member, C), VoteRequest)) != waits
    if waits:
        member.wait(LEASE // 3)  # The old leader has this long to come back.
        assert sent(answer_pre_vote(member, C), VoteRequest)


def test_a_member_waits_longer_for_the_leader_by_its_own_stall_up_to_one_lease() -> None:
    member = follower()
    member.wait(HEARTBEAT - MOMENT)
    member.stall(LEASE * 2 // 3)
    assert member.state.patience_until == 3000 + member.state.stalled_ms
    assert 1000 < member.state.stalled_ms < 2000
    member.stall(3 * LEASE)
    assert member.state.stalled_ms == 3000
    member.stall(3 * LEASE)
    assert member.state.stalled_ms == 3000


def test_after_a_stall_of_a_lease_mode_none_listens_for_a_lease() -> None:
    """The others may have elected a leader meanwhile."""
    member = follower(NONE)
    effects = member.stall(3 * LEASE)
    assert member.state.patience_until == member.now + 3000
    assert not of_type(effects, SendDatagram)
    assert not sent(effects, PreVote)


def test_mode_none_a_candidate_that_was_frozen_for_a_lease_withdraws() -> None:
    """The frozen candidate could not receive answers, so the peers' silence proves nothing."""
    member = candidate_after_silence(NONE)
    effects = member.stall(3 * LEASE)
    assert member.state.role is Role.PASSIVE
    assert "this HAD did not run for" in log_text(effects)
    assert not sent(effects, VoteRequest)


def test_a_member_without_a_record_becomes_a_candidate_after_its_vote_embargo() -> None:
    member = Member(rules_of(A), found=None)
    for peer in (B, C):
        member.hear(peer, Report(peer_state()))
    effects = member.wait(LISTEN_MS)
    assert sent(effects, PreVote)


def test_a_member_becomes_a_candidate_only_when_its_promise_has_ended() -> None:
    member = Member(rules_of(B))
    member.hear(C, Report(peer_state()))
    member.wait(LEASE - MOMENT)
    member.follow(A, 64)
    member.hear(A, ProbeReply(Millis(1), Term(0)))
    member.hear(C, Report(peer_state()))
    member.feed(DeathNotice(proof_of(C, 2)))
    member.wait(LEASE - 1)
    assert member.role() is Role.PASSIVE
    member.wait(PROMISE - LEASE + 1)
    assert member.role() is Role.ELECTION


def test_the_first_member_wins_term_64_at_a_cold_start() -> None:
    member = leader_of(rules_of(A), B, C)
    assert member.state.term == 64


def test_a_candidates_own_vote_is_counted_once_although_it_is_written_twice() -> None:
    member = candidate_after_silence()
    request_votes(member)
    member.feed(Persisted(member.state.record.serial))
    member.feed(Persisted(member.state.record.serial))
    assert member.state.candidacy is not None
    assert member.state.candidacy.grants == (B,)


def test_a_candidate_whose_disk_fails_during_the_pre_vote_asks_for_no_votes() -> None:
    member = candidate_after_silence()
    member.feed(PersistFailed(member.state.record.serial, "Read-only file system"))
    assert member.role() is Role.ELECTION
    effects = answer_pre_vote(member, C)
    assert not sent(effects, VoteRequest)  # type: ignore[arg-type]
    assert member.role() is Role.PASSIVE


def test_a_follower_ignores_a_report_of_another_leader() -> None:
    member = follower(me=C)
    member.wait(REPORT)
    member.hear(B, Report(peer_state(term=Term(65), leader=B, leader_heard_ms=Millis(0))))
    assert (member.state.leader, member.state.term) == (A, 64)


def test_a_scheduler_that_cannot_be_killed_ends_the_candidacy() -> None:
    member = candidate_after_silence()
    member.feed(ControlleeChanged(Term(2), ControlleeState.STOP_FAILED, because="state D"))
    assert member.role() is Role.PASSIVE
    member.wait(MANY_LEASES)
    assert member.role() is Role.PASSIVE
    assert "stop_failed" in unfit_because(member.rules, member.state)


def test_a_death_notice_during_the_start_spares_the_wait_for_the_lease() -> None:
    member = Member(rules_of(B), ready=False)
    member.follow(A, 64)
    member.feed(DeathNotice(proof_of(A, 64)))
    assert member.role() is Role.PRE
    member.feed(SupervisorReady(hash_of(SECRETS[B])))
    member.wait(STAGGER)
    assert member.role() is Role.ELECTION


def test_mode_none_a_members_own_stall_does_not_make_its_peers_unreachable() -> None:
    """All virtual machines of a host may freeze together. The first to wake must not win alone."""
    member = follower(NONE)
    member.wait(LEASE - MOMENT)
    member.hear(C, Report(peer_state()))
    before = member.now
    member.stall(2 * LEASE)
    assert C in reached(member.rules, member.state, member.now)
    assert member.now - before == 2 * LEASE


def test_mode_none_nobody_waits_for_a_member_that_said_goodbye() -> None:
    member = follower(NONE)
    member.hear(C, Report(peer_state()))
    member.hear(A, Goodbye("early"))
    member.follow(A, 64)
    effects = member.hear(A, Resign(proof_of(A, 64), B, "clean stop"))
    claim = sent(effects, VoteRequest, C)[0]
    member.feed(Persisted(member.state.record.serial))
    member.hear(C, Vote(claim.term, claim.sent_at))
    assert member.role() is Role.ELECTION
    member.hear(A, Goodbye("clean stop"))
    assert member.role() is Role.LEADER


def test_the_log_says_that_only_other_members_could_reach_the_silent_leader() -> None:
    member = Member(rules_of(C))
    member.wait(HEARTBEAT - MOMENT)
    member.hear(B, Report(peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(0))))
    assert member.state.leader == A
    effects = member.wait(LEASE + ROUND)
    assert "which only other members could reach" in log_text(effects)


def test_a_member_says_why_it_cannot_be_a_candidate_while_it_or_its_scheduler_stops() -> None:
    member = leader_of(rules_of(), B, C)
    member.wait(LEASE)
    assert "supervisor" in blocker(member.rules, member.state, member.now)
    member.feed(SupervisorReady(hash_of("thawed")))
    assert "may still be running" in blocker(member.rules, member.state, member.now)
    ending = Member(rules_of(B))
    ending.state = replace(ending.state, ending=True)
    assert blocker(ending.rules, ending.state, ending.now) == "shutting down"


def test_a_member_does_not_wait_for_a_leadership_that_is_proven_to_be_over() -> None:
    member = follower()
    member.state = replace(member.state, released=(Leadership(Term(64), A),))
    assert active_promise(member.state, member.now) is None
    member.do_what_is_due()
    assert member.role() is Role.ELECTION


def test_a_member_without_a_record_that_reaches_nobody_is_no_candidate() -> None:
    """The member does not know which terms the others have used."""
    member = Member(rules_of(A), found=None)
    member.wait(MANY_LEASES)
    assert member.role() is Role.PASSIVE
    assert "learned" in blocker(member.rules, member.state, member.now)
    assert member.hear(B, AliveAck(Term(64), Millis(1), Millis(3000), peer_state())) == ()


def test_a_late_answer_makes_the_rounds_longer() -> None:
    """The answer takes 600 ms. With rounds of 500 ms, no answer would ever be in time."""
    member = candidate_after_silence()
    candidacy = member.state.candidacy
    assert candidacy
    first = member.now
    asked = candidacy.since
    member.wait(asked + ROUND + MOMENT - first)
    member.hear(C, PreVoteReply(asked, None, peer_state()))
    assert member.state.candidacy
    assert member.state.candidacy.since == asked + ROUND
    assert not sent(member.wait(ROUND), PreVote)
    assert sent(answer_pre_vote(member, C), VoteRequest)  # type: ignore[arg-type]
    assert member.hear(C, PreVoteReply(asked, None, peer_state())) == ()


def test_an_answer_that_took_over_half_a_lease_does_not_make_the_rounds_longer() -> None:
    member = candidate_after_silence()
    member.hear(C, PreVoteReply(Millis(member.now - 1501), None, peer_state()))
    assert sent(member.wait(ROUND), PreVote)


def test_an_objection_delays_a_candidate_with_a_majority_by_only_one_round() -> None:
    """Otherwise a member that objects and cannot win would block all elections."""
    member = candidate_after_silence()
    candidacy = member.state.candidacy
    assert candidacy is not None
    effects = member.hear(
        A, PreVoteReply(candidacy.since, VoteDenial.HIGHER_PRIORITY, peer_state())
    )
    effects += answer_pre_vote(member, C)  # type: ignore[operator]
    assert not sent(effects, VoteRequest)
    assert sent(member.wait(ROUND), VoteRequest)


def test_a_voter_under_a_vote_embargo_is_asked_again_soon() -> None:
    """At a cold start, the first member should win even if it asks before the others may vote."""
    member = candidate_after_silence()
    answer_pre_vote(member, C, VoteDenial.MUTE)
    assert len(sent(member.wait(STAGGER), PreVote, C)) == 1


def test_a_member_becomes_a_candidate_when_its_stored_vote_embargo_ends() -> None:
    embargo_ms = 9111
    member = Member(rules_of(A), found=Record(clean=True, embargo_until=Millis(embargo_ms)))
    member.wait(embargo_ms - 1)
    assert "may not vote yet" in blocker(member.rules, member.state, member.now)
    assert member.role() is Role.PASSIVE
    member.wait(1)
    assert member.role() is Role.ELECTION


def test_mode_none_a_resignation_that_is_read_after_a_freeze_starts_no_early_election() -> None:
    """The message is old, and the others may have elected a leader since."""
    for inbox_first in (True, False):
        member = Member(rules_of(B, NONE))
        member.follow(A, 64)
        member.hear(C, Report(peer_state()))
        assert member.state.record.longest_lease_ms == 3000
        member.rules = replace(member.rules, lease_ms=Millis(1000))
        resigned = Resign(proof_of(A, 64), None, "an upgrade")
        if inbox_first:
            member.now = Millis(3 * LEASE)
            member.hear(A, resigned)
            assert member.role() is Role.PASSIVE
            member.feed(Tick(Millis(333)))
        else:
            member.stall(3 * LEASE)
            member.hear(A, resigned)
        assert C in blocker(member.rules, member.state, member.now)
        member.wait(LEASE - MOMENT)  # The stored lease counts, not the shorter one.
        assert member.role() is Role.PASSIVE
        member.wait(MOMENT + ROUND)
        assert member.role() is Role.ELECTION


def test_mode_none_a_freeze_does_not_use_up_the_wait_after_the_start() -> None:
    """Otherwise the member would wake up, reach nobody yet, and win alone."""
    member = Member(rules_of(B, NONE))
    member.wait(LEASE // 3)
    member.stall(5 * LEASE)
    member.wait(LEASE * 2 // 3 - MOMENT)
    assert member.role() is Role.PASSIVE
    assert "just started" in blocker(member.rules, member.state, member.now)
    member.wait(LEASE)
    assert member.role() is Role.ELECTION


def test_a_stall_does_not_move_the_time_of_a_peers_last_message_into_the_future() -> None:
    """After a stall, the queued messages arrive before the overdue Tick."""
    member = follower(NONE)
    member.now = Millis(MANY_LEASES)
    member.follow(A, 64)
    member.feed(Tick(Millis(1000)))
    assert member.state.peer(A).heard_at == member.now
